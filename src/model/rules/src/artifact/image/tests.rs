//! Tests which image a name means to which team, and what servers may pull for it.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    image::ImageAction,
    registry::{PackageHost, Registries, Registry, RegistryAction},
    team::{Owned, Ownership, Team},
};
use swell_values::{
    digest::Digest,
    image::{Image, Layer},
    testing::name,
};

use super::{
    pin::without_entry_point,
    pulls::{Availability, NotPulled, availability},
    quota::TEAM_BYTES_MAX,
};
use crate::testing::{FILE, World};

/// A cluster in which the pipeline `pay` belongs to the team `pay`, and `shop` to the default team.
fn world() -> World {
    let (mut world, _) = World::with_fleet(1, FILE);
    let sources = ["private.example/pay".to_owned()].into();
    world.put(&Team { sources, ..Team::new(name("pay")) });
    world.put(&Ownership { owned: Owned::Pipeline(name("pay")), team: Some(name("pay")) });
    world
}

fn registry(host: &str, is_for_all_teams: bool) -> Registry {
    Registry { host: host.to_owned(), is_for_all_teams, ..Registry::default() }
}

fn set(registry: Registry) -> RegistryAction {
    RegistryAction::Set(Box::new(registry))
}

fn image(byte: u8) -> Box<Image> {
    Box::new(Image { digest: Digest([byte; 32]), ..Image::default() })
}

fn import(world: &mut World, text: &str, byte: u8) {
    world.ok(ImageAction::Import { name: name(text), image: image(byte) });
}

fn pulled(pipeline: &str, text: &str, byte: u8) -> RegistryAction {
    RegistryAction::RecordPull { pipeline: name(pipeline), name: name(text), image: image(byte) }
}

fn ask(world: &World, pipeline: &str, text: &str) -> Availability {
    availability(&world.tables, &name(pipeline), &name(text)).unwrap()
}

fn stored(byte: u8) -> Availability {
    Availability::Stored(image(byte))
}

fn is_rejected(world: &mut World, action: RegistryAction) -> bool {
    let command = world.command(action);
    world.propose(command).is_err()
}

#[test]
fn every_spelling_finds_replaces_and_removes_the_same_image() {
    let mut world = world();
    let spellings = ["os", "os:latest", "docker.io/library/os", "index.docker.io/os:latest"];
    for (byte, imported) in (1..).zip(spellings) {
        import(&mut world, imported, byte);
        for asked in spellings {
            assert_eq!(ask(&world, "shop", asked), stored(byte), "{imported} as {asked}");
        }
    }

    world.ok(ImageAction::Remove { name: name("library/os") });
    let no_registry = NotPulled::NoRegistry("docker.io".to_owned());
    assert_eq!(ask(&world, "shop", "os"), Availability::Missing(no_registry));
}

#[test]
fn image_of_a_team_and_its_namesake_on_docker_hub_never_stand_in_for_each_other() {
    let mut world = world();
    world.ok(set(registry("docker.io", true)));
    world.ok(pulled("shop", "pay/base", 1));
    let own = Availability::Missing(NotPulled::OwnName(name("pay")));
    assert_eq!(ask(&world, "pay", "pay/base"), own);

    import(&mut world, "pay/base:latest", 2);
    assert_eq!(ask(&world, "pay", "pay/base"), stored(2));
    assert_eq!(ask(&world, "pay", "docker.io/pay/base"), stored(1));
    assert_eq!(ask(&world, "shop", "pay/base:latest"), stored(1));
}

#[test]
fn pull_for_a_build_never_moves_a_name() {
    let mut world = world();
    world.ok(set(registry("docker.io", true)));
    import(&mut world, "docker.io/library/os:1", 1);
    world.ok(pulled("pay", "os:1", 2));
    assert_eq!(ask(&world, "shop", "os:1"), stored(1));
}

#[test]
fn private_registry_and_its_images_are_only_for_teams_with_that_source() {
    let mut world = world();
    let base = "private.example/pay/base:1";
    world.ok(set(registry("private.example", false)));
    assert!(is_rejected(&mut world, pulled("shop", base, 1)));
    assert!(is_rejected(&mut world, pulled("pay", "private.example/payroll/base", 1)));
    world.ok(pulled("pay", base, 1));

    for byte in [1, 2] {
        let digest = Digest([byte; 32]).to_string();
        for asked in [base, digest.as_str()] {
            assert_eq!(ask(&world, "pay", asked), stored(byte));
            assert!(matches!(ask(&world, "shop", asked), Availability::Missing(_)), "{asked}");
        }
        // A refresh changes nothing about that.
        import(&mut world, base, 2);
    }

    let imported = "private.example/pay/other";
    import(&mut world, imported, 3);
    assert_eq!(ask(&world, "pay", imported), stored(3));
    assert!(matches!(ask(&world, "shop", imported), Availability::Missing(_)));
}

#[test]
fn team_that_loses_a_source_loses_its_images_by_name_and_by_digest() {
    let base = "private.example/pay/base:1";
    for was_open in [false, true] {
        let mut world = world();
        world.ok(set(registry("private.example", was_open)));
        world.ok(pulled("pay", base, 1));
        world.ok(set(registry("private.example", false)));
        import(&mut world, base, 2);

        let former = Digest([1; 32]).to_string();
        assert_eq!(ask(&world, "pay", &former), stored(1));
        world.put(&Team::new(name("pay")));
        for asked in [base, former.as_str(), Digest([2; 32]).to_string().as_str()] {
            assert!(matches!(ask(&world, "pay", asked), Availability::Missing(_)), "{asked}");
        }
    }
}

#[test]
fn team_at_its_quota_gets_no_pull_until_an_administrator_removes_or_provides_an_image() {
    let mut world = world();
    world.ok(set(registry("docker.io", true)));
    let half = |byte: u8, layer: u8| {
        let size = TEAM_BYTES_MAX.0 / 2;
        let layers = vec![Layer { digest: Digest([layer; 32]), size, ..Layer::default() }];
        Box::new(Image { layers, ..*image(byte) })
    };
    // The first two share their layer.
    for (text, image) in [("os:1", half(1, 1)), ("os:2", half(2, 1)), ("os:3", half(3, 3))] {
        world.ok(RegistryAction::RecordPull { pipeline: name("pay"), name: name(text), image });
    }
    assert_eq!(ask(&world, "pay", "os:4"), Availability::Missing(NotPulled::Quota(name("pay"))));
    assert!(is_rejected(&mut world, pulled("pay", "os:4", 4)));
    assert!(matches!(ask(&world, "pay", "os:3"), Availability::Stored(_)));
    assert!(matches!(ask(&world, "shop", "os:4"), Availability::Pullable(_)));

    let mut provided = world.clone();
    provided.ok(ImageAction::Import { name: name("os:3"), image: half(3, 3) });
    provided.ok(pulled("pay", "os:4", 4));
    world.ok(ImageAction::Remove { name: name("os:3") });
    world.ok(pulled("pay", "os:4", 4));
}

#[test]
fn args_of_a_service_or_task_need_an_image_whose_entry_point_is_known() {
    let service = "[service.app]\nimage = 'os'\n";
    for more in ["args = ['work']", "[task.job]\nargs = ['work']"] {
        let file = PipelineFile::parse(&format!("{service}{more}")).unwrap();
        let mut world = world();
        for entry_words in [None, Some(1)] {
            let command = vec!["entry".to_owned(), "serve".to_owned()];
            let image = Box::new(Image { command, entry_words, ..*image(1) });
            world.ok(ImageAction::Import { name: name("os"), image });
            let refused = without_entry_point(&world.tables, &name("shop"), &file).unwrap();
            assert_eq!(refused.is_some(), entry_words.is_none(), "{more}");
        }
    }
}

#[test]
fn mirrors_come_first_and_do_not_open_a_private_registry() {
    let mut world = world();
    let hub = |mirrors: &[&str]| {
        let mirrors = mirrors.iter().map(ToString::to_string).collect();
        set(Registry { mirrors, ..registry("docker.io", true) })
    };
    world.ok(set(Registry { login: Some(name("login")), ..registry("private.example", false) }));
    assert!(is_rejected(&mut world, hub(&["private.example"])));
    world.ok(hub(&["private.example/hub", "open.example"]));

    let Availability::Pullable(plan) = ask(&world, "shop", "os") else { panic!("no plan") };
    let place = |(registry, path): &(Registry, String)| {
        format!("{}/{path} {}", registry.host, registry.login.is_some())
    };
    assert_eq!(
        plan.places.iter().map(place).collect::<Vec<_>>(),
        [
            "private.example/hub/library/os true",
            "open.example/library/os false",
            "docker.io/library/os false"
        ]
    );
}

#[test]
fn registry_of_a_file_is_adopted_only_once() {
    let mut world = world();
    let adopt = RegistryAction::Adopt(Box::new(registry("old.example", false)));
    world.ok(adopt.clone());
    world.ok(RegistryAction::Remove { host: "old.example".to_owned() });
    world.ok(adopt);
    assert!(Registries::load(&world.tables).unwrap().allowed.is_empty());
}

#[test]
fn malformed_host_and_variable_with_a_login_are_rejected() {
    let mut world = world();
    for host in ["nexus", "https://a.example", "a.example/x", "u:p@a.example", "a.example:0"] {
        assert!(is_rejected(&mut world, set(registry(host, true))), "{host}");
    }
    for (variable, value) in [("INDEX", "https://u:p@a.example/x"), ("A B", "x"), ("A", "x\n")] {
        let env = [(variable.to_owned(), value.to_owned())].into();
        let action = RegistryAction::SetPackageHost { host: PackageHost::Public, env };
        assert!(is_rejected(&mut world, action), "{variable}");
    }
}
