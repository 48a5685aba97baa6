//! Tests, driven through commands, of who gets which version of a secret.

mod branches;
mod ownership;
mod passwords;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::{AttemptEnd, BuildAction, BuildFailure, Cause, Phase},
    command::Command,
    event::EventKind,
    fleet::{EnvironmentAction, FleetAction},
    pipeline::{PipelineAction, PipelineEdit, SkipReason, Source},
    rejection::RuleError,
    rollout::{
        Purpose::{Deploy, Rollback},
        RolloutAction,
    },
    secret::{
        Content, NewVersion, Purpose, Scope, SealedValue, Secret, SecretAction, VaultReference,
    },
    tables::{ReadTables, Scan, key},
};
use swell_values::{
    ids::ReleaseId,
    principal::{Principal, Role},
    secret::SecretValue,
    subject::Subject,
    testing::name,
};

use super::{access::*, apply::VERSIONS_MAX};
use crate::testing::{FILE, World, agent_grant, artifact, commit};

fn fleet() -> (World, PipelineFile) {
    World::with_fleet(2, &FILE.replace("[service.web]", "[service.web]\nsecrets = { DB = \"db\" }"))
}

fn shop() -> Scope {
    Scope { pipelines: [name("shop")].into(), services: true, ..Scope::default() }
}

fn set(environment: Option<&str>, scope: Scope) -> SecretAction {
    let version = Some(NewVersion { content: Content::Sealed(vec![1]), is_text: true });
    SecretAction::Set {
        id: name("db"),
        environment: environment.map(name),
        version,
        scope: Some(Box::new(scope)),
        why: None,
    }
}

fn revoke(version: u32) -> SecretAction {
    SecretAction::Revoke { id: name("db"), version, why: None }
}

fn reconfigure(release: &ReleaseId, file: PipelineFile) -> RolloutAction {
    RolloutAction::Reconfigure {
        environment: name("production"),
        release: release.clone(),
        file: Box::new(file),
        why: None,
        options: Default::default(),
    }
}

fn rotate() -> EnvironmentAction {
    EnvironmentAction::RotateSecret {
        name: name("production"),
        pipeline: name("shop"),
        secret: name("db"),
        why: None,
    }
}

/// Completes the deploy that waits, and returns its release.
fn deploy_next(world: &mut World) -> ReleaseId {
    let id = world.deployment().next.unwrap();
    world.begin(id);
    world.complete(id);
    world.rollout(id).head.release
}

fn given(world: &World, release: &ReleaseId) -> Option<u32> {
    let granted =
        for_target(&world.tables, &agent_grant("web-1"), &name("production"), release).unwrap();
    granted.map(|granted| granted[0].version.number)
}

fn refusal<T: std::fmt::Debug>(result: Result<T, RuleError>) -> String {
    result.unwrap_err().to_string()
}

#[test]
fn target_gets_only_the_secrets_of_the_services_that_are_placed_on_it() {
    let (mut world, mut file) = fleet();
    world.ok(set(None, shop()));
    for service in file.service.values_mut() {
        service.select.insert("role".into(), "web".into());
    }
    let label = |target| FleetAction::Relabel {
        name: name(target),
        labels: [("role".to_owned(), Some("web".to_owned()))].into(),
        allow_outage: false,
    };
    world.ok(label("web-0"));
    let release = world.deployed(1, &file);
    let granted = for_target(&world.tables, &agent_grant("web-1"), &name("production"), &release);
    assert!(granted.unwrap().unwrap().is_empty());

    world.ok(label("web-1"));
    assert_eq!(given(&world, &release), Some(1));
}

#[test]
fn release_keeps_its_version_until_that_is_revoked() {
    let (mut world, file) = fleet();
    world.ok(set(None, shop()));
    let first = world.deployed(1, &file);
    world.ok(set(None, shop()));
    assert_eq!(given(&world, &first), Some(1));
    assert!(usages(&world.tables, &world.get(key("db"))).unwrap()[0].is_outdated);
    let Subject::Rollout(rotation) = world.ok(rotate()).outcome.subject else {
        panic!("no rollout")
    };
    let second = world.rollout(rotation).release.clone();
    assert_eq!(given(&world, &second), None, "it is assigned to nobody yet");
    world.begin(rotation);
    world.complete(rotation);
    assert_eq!((given(&world, &first), given(&world, &second)), (None, Some(2)));
    assert!(!usages(&world.tables, &world.get(key("db"))).unwrap()[0].is_outdated);
    assert_eq!(
        for_target(&world.tables, &agent_grant("stranger"), &name("production"), &second).unwrap(),
        None
    );

    let mut unrevoked = world.clone();
    unrevoked.start(&first, Rollback).unwrap();
    assert_eq!(given(&unrevoked, &first), Some(1));

    assert_eq!(
        [world.refused(revoke(2)), world.refused(revoke(3))],
        ["current_version", "no_such_version"]
    );
    let replaced =
        |world: &World| replacements(&world.tables, &first, &name("production")).unwrap();
    assert!(replaced(&world).is_empty());
    world.ok(revoke(1));
    assert_eq!(replaced(&world), [Replacement { name: name("db"), revoked: 1, current: 2 }]);
    world.start(&first, Rollback).unwrap();
    assert_eq!(given(&world, &first), Some(2));
    assert!(
        world
            .applied
            .iter()
            .flat_map(|applied| &applied.events)
            .any(|event| event.kind == EventKind::RolloutSecretReplaced)
    );
    assert_eq!(world.tables.scan::<SealedValue>(&Scan::all(), 9).unwrap().len(), 1);
}

#[test]
fn rollout_is_refused_without_its_secret_and_takes_a_corrected_value() {
    let (mut world, file) = fleet();
    let first = world.release(1, &file);
    assert_eq!(world.start(&first, Deploy).unwrap_err().to_string(), "secret `db` is not set");
    world.deployed(2, &PipelineFile::parse(FILE).unwrap());

    let release = world.release(3, &file);
    assert_eq!(world.start(&release, Deploy).unwrap_err().to_string(), "secret `db` is not set");
    world.ok(set(None, Scope { services: false, webhooks: true, ..shop() }));
    assert!(world.start(&release, Deploy).unwrap_err().to_string().contains("not for services"));

    world.ok(set(Some("production"), shop()));
    let rollout = world.start(&release, Deploy).unwrap();
    assert_eq!(given(&world, &release), Some(2));
    world.ok(RolloutAction::Abort { rollout, why: None });
    world.ok(set(Some("production"), shop()));
    world.ok(set(None, shop()));
    world.start(&release, Deploy).unwrap();
    assert_eq!(given(&world, &release), Some(3), "the environment's own value comes first");
}

#[test]
fn administrator_gets_the_version_asked_for_unless_it_is_revoked() {
    let (mut world, _) = fleet();
    (0..3).for_each(|_| drop(world.ok(set(None, shop()))));
    world.ok(revoke(1));
    let reveal = |number| {
        for_owner(&world.tables, &name("db"), None, number).ok().map(|one| one.version.number)
    };
    assert_eq!([None, Some(1), Some(2), Some(4)].map(reveal), [Some(3), None, Some(2), None]);
}

#[test]
fn value_is_text_only_as_utf8_without_a_zero_byte() {
    for (bytes, text) in
        [(vec![b'a', b'\n'], Some("a\n")), (vec![b'a', 0], None), (vec![0xff], None)]
    {
        assert_eq!(SecretValue(bytes).as_text(), text);
    }
}

#[test]
fn debug_output_hides_the_value() {
    assert_eq!(format!("{:?}", SecretValue(b"hunter2".to_vec())), "SecretValue(..)");
}

#[test]
fn place_in_vault_is_shown_with_its_version_and_field() {
    let reference =
        VaultReference { path: "secret/data/shop".into(), field: "password".into(), version: 3 };
    assert_eq!(reference.to_string(), "secret/data/shop?version=3#password");
}

#[test]
fn scope_is_shown_with_all_that_it_allows() {
    let wide = Scope {
        builds: true,
        hosts: ["git.example".into()].into(),
        branches: ["main".into()].into(),
        ..shop()
    };
    assert_eq!(wide.to_string(), "builds, services, host git.example, branch main, pipeline shop");
    assert_eq!(Scope::default().to_string(), "administrators");
}

#[test]
fn service_gets_a_value_that_is_not_text_only_as_a_file() {
    for (secrets, is_refused) in [
        ("B = { file = 'db' }", false),
        ("A = 'db'", true),
        ("A = 'db', B = { file = 'db' }", true),
    ] {
        let service = format!("[service.web]\nsecrets = {{ {secrets} }}");
        let (mut world, file) = World::with_fleet(2, &FILE.replace("[service.web]", &service));
        let version = Some(NewVersion { content: Content::Sealed(vec![0]), is_text: false });
        let scope = Some(Box::new(shop()));
        world.ok(SecretAction::Set {
            id: name("db"),
            environment: None,
            version,
            scope,
            why: None,
        });
        let release = world.release(1, &file);
        let refused = world.start(&release, Deploy).err().map(|rejection| rejection.code());
        assert_eq!(refused, is_refused.then_some("secret_refused"), "{secrets}");
    }
}

#[test]
fn rollout_that_waits_counts_as_a_use_of_the_version_that_it_pins() {
    let (mut world, file) = fleet();
    world.ok(set(None, shop()));
    let release = world.release(1, &file);
    world.ok(EnvironmentAction::Freeze { name: name("production"), why: "holidays".into() });

    let environment = name("production");
    world.ok(RolloutAction::Create {
        environment,
        release: release.clone(),
        purpose: Deploy,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    });

    world.ok(set(None, shop()));
    let outdated = Usage {
        environment: name("production"),
        release,
        version: Some(1),
        is_outdated: true,
        is_held: false,
    };
    assert_eq!(usages(&world.tables, &world.get(key("db"))).unwrap(), [outdated]);
    assert_eq!(
        world.refused(SecretAction::Remove { id: name("db"), environment: None, force: false }),
        "in_use"
    );
}

#[test]
fn login_is_for_its_hosts_and_follows_its_pipeline() {
    let (mut world, _) = fleet();
    world.ok(set(None, Scope { hosts: ["git.example".into()].into(), ..shop() }));
    let login = |world: &World, pipeline: &str, host: &str| {
        for_server(
            &world.tables,
            &name("db"),
            &Purpose::Login { pipeline: name(pipeline), host: host.into() },
        )
    };

    assert!(login(&world, "shop", "git.example").is_ok());
    assert!(refusal(login(&world, "shop", "git.example:81")).contains("--host git.example:81"));
    assert!(
        refusal(for_server(
            &world.tables,
            &name("db"),
            &Purpose::Webhook { pipeline: name("shop") }
        ))
        .contains("--webhooks")
    );

    let mut early = world.clone();
    early.ok(set(None, Scope { pipelines: [name("later")].into(), ..shop() }));
    let source = Source::Remote("https://git.example/mine".into());
    let file = "swell.toml".to_owned();
    let retention = Default::default();
    let create = PipelineAction::Create {
        name: name("later"),
        source,
        file,
        concurrency: 1,
        supersede: true,
        retention,
        team: None,
    };

    assert_eq!(early.refused(create.clone()), "secret_refused");
    let by_admin =
        Command { principal: Principal::new(Role::Admin, "grace"), ..early.command(create) };
    early.propose(by_admin).unwrap();
    world.ok(PipelineAction::Rename { name: name("shop"), to: name("store") });
    assert!(
        login(&world, "store", "git.example").is_ok()
            && login(&world, "shop", "git.example").is_err()
    );
    world.ok(PipelineAction::Remove { name: name("store") });
    assert!(refusal(login(&world, "store", "git.example")).contains("--pipeline store"));
}

#[test]
fn release_of_a_renamed_pipeline_keeps_the_secrets_of_its_branch() {
    let (mut world, file) = fleet();
    world.ok(set(None, Scope { branches: ["main".into()].into(), ..shop() }));
    world.release(1, &file);
    world.ok(PipelineAction::Rename { name: name("shop"), to: name("store") });
    assert_eq!(world.get::<Secret>(key("db")).revision, world.index);
    world.clean_up();
    world.start(&name("store@1"), Deploy).unwrap();
}

#[test]
fn renamed_environment_keeps_its_value_and_gets_none_that_a_removed_one_left() {
    let (mut world, _) = fleet();
    let rename = || EnvironmentAction::Rename { name: name("production"), to: name("live") };
    world.ok(set(Some("production"), shop()));
    world.ok(rename());
    world.ok(EnvironmentAction::Remove { name: name("live"), why: None });
    world.ok(EnvironmentAction::Create {
        name: name("production"),
        selector: Default::default(),
        policy: Default::default(),
    });
    world.ok(set(Some("production"), shop()));
    world.ok(rename());

    let secret: Secret = world.get(key("db"));
    let current = |environment: &str| {
        secret.entry(Some(&name(environment))).map(|entry| entry.versions[0].number)
    };
    assert_eq!(
        (current("live"), current("production"), secret.revision),
        (Some(2), None, world.index)
    );
    assert_eq!(world.tables.scan::<SealedValue>(&Scan::all(), 9).unwrap().len(), 1);
}

#[test]
fn running_release_holds_only_the_scope_of_the_value_that_it_pins() {
    let (mut world, file) = fleet();
    world.ok(set(None, shop()));
    world.deployed(1, &file);
    let narrow = Scope { branches: ["other".into()].into(), ..shop() };
    world.ok(set(Some("production"), narrow.clone()));
    assert_eq!(world.refused(set(None, narrow)), "in_use");
}

#[test]
fn versions_are_bounded_but_one_that_runs_stays_and_no_number_returns() {
    let (mut world, file) = fleet();
    world.ok(set(None, shop()));
    let release = world.deployed(1, &file);
    (0..40).for_each(|_| drop(world.ok(set(None, shop()))));

    let sealed = |world: &World| world.tables.scan::<SealedValue>(&Scan::all(), 99).unwrap().len();
    assert_eq!((given(&world, &release), sealed(&world)), (Some(1), VERSIONS_MAX + 1));
    assert_eq!(
        world.refused(set(None, Scope { branches: ["other".into()].into(), ..shop() })),
        "in_use"
    );

    let remove = |force| SecretAction::Remove { id: name("db"), environment: None, force };
    assert_eq!(world.refused(remove(false)), "in_use");
    world.ok(remove(true));
    assert_eq!((sealed(&world), world.refused(remove(true))), (0, "not_found"));
    world.ok(set(None, shop()));
    assert_eq!(given(&world, &release), Some(42));
}

#[test]
fn new_value_of_an_environment_takes_over_only_the_services_of_the_general_scope() {
    let (mut world, _) = fleet();
    let services = Scope { branches: ["main".into()].into(), ..shop() };
    world.ok(set(
        None,
        Scope {
            builds: true,
            webhooks: true,
            hosts: ["git.example".into()].into(),
            ..services.clone()
        },
    ));

    let version = Some(NewVersion { content: Content::Sealed(vec![2]), is_text: true });
    world.ok(SecretAction::Set {
        id: name("db"),
        environment: Some(name("production")),
        version,
        scope: None,
        why: None,
    });
    assert_eq!(world.get::<Secret>(key("db")).entries[1].scope, services);
}

#[test]
fn value_of_an_environment_is_removed_alone_and_only_by_force_while_it_runs_there() {
    let (mut world, file) = fleet();
    world.ok(set(None, shop()));
    world.ok(set(Some("production"), shop()));
    let release = world.deployed(1, &file);
    let remove = |force| SecretAction::Remove {
        id: name("db"),
        environment: Some(name("production")),
        force,
    };
    assert_eq!(world.refused(remove(false)), "in_use");
    world.ok(remove(true));
    assert_eq!(given(&world, &release), Some(1), "the general value takes its place");
    assert_eq!(world.refused(remove(true)), "invalid");
}

#[test]
fn second_change_from_the_same_revision_of_a_secret_is_refused() {
    let (mut world, _) = fleet();
    let if_revision = Some(world.ok(set(None, shop())).outcome.index);
    for expected in [None, Some("revision_changed")] {
        let command = Command { if_revision, ..world.command(set(None, shop())) };
        assert_eq!(world.propose(command).err().map(|rejection| rejection.code()), expected);
    }
}

#[test]
fn scope_has_at_most_256_names_of_at_most_255_bytes() {
    let (mut world, _) = fleet();
    let names = |count: usize| (0..count).map(|number| format!("name-{number}"));
    let many = |hosts: usize| Scope {
        branches: names(200).collect(),
        hosts: names(hosts).collect(),
        ..shop()
    };
    let long = |bytes: usize| Scope { branches: ["b".repeat(bytes)].into(), ..shop() };
    for (at_bound, beyond) in [(many(55), many(56)), (long(255), long(256)), (long(1), long(0))] {
        world.ok(set(None, at_bound));
        assert_eq!(world.refused(set(None, beyond)), "invalid");
    }
}

#[test]
fn scope_that_cannot_be_meant_is_refused() {
    let (mut world, _) = fleet();
    for wrong in [
        set(None, Scope { services: false, ..shop() }),
        set(None, Scope { builds: true, ..Scope::default() }),
        set(None, Scope { branches: ["*/x".into()].into(), ..shop() }),
        set(None, Scope { branches: ["main next".into()].into(), ..shop() }),
        set(None, Scope { branches: ["main\n".into()].into(), ..shop() }),
        set(None, Scope { hosts: ["https://git.example".into()].into(), ..shop() }),
        set(Some("production"), Scope { builds: true, ..shop() }),
    ] {
        assert_eq!(world.refused(wrong), "invalid");
    }
    assert_eq!(world.refused(set(Some("prod"), shop())), "not_found");
}

#[test]
fn scope_names_branches_and_tags_and_no_other_refs() {
    let (mut world, _) = fleet();
    let with = |pattern: &str| {
        set(None, Scope { branches: ["main".into(), pattern.into()].into(), ..shop() })
    };
    for other in ["refs/tag*", "refs/pull/*", "refs/*"] {
        let refused = world.try_apply(with(other)).err().map(|rejection| rejection.to_string());
        assert!(refused.is_some_and(|why| why.contains("name only branches")), "{other}");
    }
    for branch in ["v*", "refs/heads/v*", "refs/tags/v*", "refs-old/*"] {
        world.ok(with(branch));
    }
}

#[test]
fn value_of_an_environment_is_in_use_only_where_a_release_gets_it() {
    let (mut world, file) = fleet();
    world.ok(set(None, shop()));
    let release = world.deployed(1, &file);
    world.ok(set(Some("production"), shop()));
    let remove = || SecretAction::Remove {
        id: name("db"),
        environment: Some(name("production")),
        force: false,
    };

    let mut revoked = world.clone();
    revoked.ok(set(None, shop()));
    revoked.ok(revoke(1));
    assert_eq!(given(&revoked, &release), Some(2), "it takes the place of the revoked one");
    assert_eq!(revoked.refused(remove()), "in_use");

    world.ok(remove());
    assert_eq!(given(&world, &release), Some(1));
}

#[test]
fn reconfiguration_keeps_the_running_version_unless_it_is_revoked() {
    let (mut world, file) = fleet();
    world.ok(set(None, shop()));
    let first = world.deployed(1, &file);
    world.ok(set(None, shop()));

    world.ok(reconfigure(&first, file.clone()));
    let second = deploy_next(&mut world);
    assert_eq!(given(&world, &second), Some(1));

    world.ok(revoke(1));
    world.ok(reconfigure(&second, file));
    let third = deploy_next(&mut world);
    assert_eq!(given(&world, &third), Some(2));
}

#[test]
fn rotation_beside_an_open_rollout_reaches_whichever_release_stays() {
    let start =
        || EnvironmentAction::StartRotation { name: name("production"), pipeline: name("shop") };
    let (mut world, file) = fleet();
    world.ok(set(None, shop()));
    world.deployed(1, &file);
    let second = world.release(2, &file);
    let running = world.start(&second, Deploy).unwrap();
    let third = world.release(3, &file);
    let waiting = world.start(&third, Deploy).unwrap();
    world.ok(set(None, shop()));
    world.ok(rotate());
    world.ok(start());
    assert_eq!(world.deployment().next, Some(waiting));
    world.complete(running);

    let mut aborted = world.clone();
    aborted.ok(RolloutAction::Abort { rollout: waiting, why: None });
    aborted.ok(start());
    let copy = deploy_next(&mut aborted);
    assert_eq!(given(&aborted, &copy), Some(2));

    deploy_next(&mut world);
    assert_eq!(given(&world, &third), Some(2));
    world.ok(start());
    assert_eq!((world.deployment().next, world.deployment().rotation), (None, None));
}

#[test]
fn rotation_that_has_not_started_outlives_a_rollback() {
    let (mut world, file) = fleet();
    world.ok(set(None, shop()));
    let first = world.deployed(1, &file);
    world.deployed(2, &file);
    world.ok(set(None, shop()));
    world.ok(rotate());

    let back = world.start(&first, Rollback).unwrap();
    world.complete(back);
    world.ok(EnvironmentAction::StartRotation { name: name("production"), pipeline: name("shop") });
    let copy = deploy_next(&mut world);
    assert_eq!(given(&world, &copy), Some(2));
}

#[test]
fn rotation_reaches_staging_before_the_environment_that_follows_it() {
    let text = "[service.web]\ncommand = ['web']\nsecrets = { DB = 'db' }\n\
        [deploy.staging]\n[deploy.production]\nfollows = 'staging'\n";
    let (mut world, file) = World::with_fleet(1, text);
    world.ok(EnvironmentAction::Create {
        name: name("staging"),
        selector: [].into(),
        policy: Default::default(),
    });
    world.ok(set(None, shop()));
    let release = world.deployed(1, &file);
    world.ok(RolloutAction::Create {
        environment: name("staging"),
        release,
        purpose: Deploy,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    });

    let found = usages(&world.tables, &world.get(key("db"))).unwrap();
    let order = Vec::from_iter(found.iter().map(|usage| usage.environment.as_str()));
    assert_eq!(order, ["staging", "production"]);
}
