//! Who owns a name, and what happens to it on an ordinary day.

use swell_records::{
    certificate::{Authority, HostCertificate},
    domain::{
        CertificateChoice, Domain, DomainAction, DomainTarget, Frontend, Hosts, Maintenance,
        NewDomain, Site, Sites,
    },
    fleet::{Environment, EnvironmentAction, observation::Progress},
    pipeline::{Pipeline, PipelineAction},
    restore::RestoreAction,
    tables::{ReadTables as _, Scan, key},
};
use swell_values::{service::ServedServices, testing::name};

use crate::network::addresses::Frontends;
use crate::{
    testing::{FILE, World},
    workload::assignment::desired,
};

const SHOP: &str = "shop/production/web";
const BLOG: &str = "blog/production/web";

/// The pipelines `shop` and `blog`, and the environments `production` and `dev`.
fn world() -> World {
    let mut world = World::with_fleet(0, FILE).0;
    world.put(&Pipeline { name: name("blog"), ..world.get(key("shop")) });
    world.put(&Environment { name: name("dev"), ..world.get(key("production")) });
    world
}

/// `target` is a service or an environment.
fn wanted(domain: &str, target: &str) -> NewDomain {
    let target = match target.parse() {
        Ok(service) => DomainTarget::Service(service),
        Err(_) => DomainTarget::Environment(name(target)),
    };
    let site = Site { name: name(domain), target };
    NewDomain { site, replaces: false, shares: false, certificate: CertificateChoice::Automatic }
}

fn add(new: NewDomain) -> DomainAction {
    DomainAction::Add(Box::new(new))
}

fn redirect(from: &str, to: &str) -> DomainAction {
    let mut new = NewDomain { replaces: true, ..wanted(from, SHOP) };
    new.site.target = DomainTarget::Redirect { to: name(to), service: name(SHOP) };
    add(new)
}

fn remove(domain: &str) -> DomainAction {
    DomainAction::Remove { name: name(domain) }
}

fn gateway(hosts: Hosts) -> DomainAction {
    let http = "127.0.0.1:7480".parse().ok();
    let frontend =
        Some(Box::new(Frontend { internal: None, http, https: None, hosts, timeout_max: None }));
    DomainAction::RecordFrontend { gateway: "edge".into(), serves: ServedServices::All, frontend }
}

fn owners(world: &World) -> Vec<String> {
    let all = Domain::all(&world.tables).unwrap();
    all.iter().map(|domain| domain.site.target.service().unwrap().to_string()).collect()
}

#[test]
fn no_pipeline_takes_a_host_of_another() {
    let mut world = world();
    let mut hosts = Hosts { all_environments: true, ..Hosts::default() };
    hosts.name("old.example", SHOP).unwrap();
    world.ok(gateway(hosts));
    world.ok(add(wanted("shop.test", SHOP)));
    world.ok(add(wanted("*.tenants.test", SHOP)));
    world.ok(add(wanted("*.*.apps.test", "production")));

    assert_eq!(world.refused(add(wanted("SHOP.test./", BLOG))), "domain_taken");
    for (domain, target) in [
        ("shop.test/login", BLOG),
        ("shop.test/login", "shop/dev/web"),
        ("*.test", BLOG),
        ("acme.tenants.test", BLOG),
        ("web.shop.apps.test", BLOG),
        ("*.shop.apps.test", BLOG),
        ("*.*.dev.apps.test", "dev"),
        ("*.*.test", "dev"),
        ("old.example/login", BLOG),
        ("web.shop.production.localhost", BLOG),
        ("*.*.production.example", "dev"),
    ] {
        assert_eq!(world.refused(add(wanted(domain, target))), "domain_overlaps", "{domain}");
    }

    for own in ["shop.test/api", "web.shop.apps.test", "old.example", "apps.test"] {
        world.ok(add(wanted(own, "shop/production/api")));
    }
    world.ok(add(wanted("*.*.production.example", "production")));
    world.ok(add(NewDomain { shares: true, ..wanted("shop.test/blog", BLOG) }));
    world.ok(add(wanted("shop.test", SHOP)));
}

#[test]
fn redirect_forms_no_chain_and_moves_with_its_destination() {
    let mut world = world();
    world.ok(add(wanted("shop.test", SHOP)));
    world.ok(redirect("www.test", "shop.test"));
    for (from, to) in [("a.test", "www.test"), ("shop.test", "shop.test"), ("a.test", "b.test")] {
        assert!(world.try_apply(redirect(from, to)).is_err(), "{from} {to}");
    }
    assert_eq!(world.refused(remove("shop.test")), "domain_in_use");

    world.ok(add(NewDomain { replaces: true, ..wanted("shop.test", BLOG) }));
    assert_eq!(owners(&world), [BLOG, BLOG]);
}

#[test]
fn certificates_come_and_go_with_domains_once_there_is_an_authority() {
    let mut world = world();
    let certificates = |world: &World| -> Vec<String> {
        let all: Vec<HostCertificate> = world.tables.scan(&Scan::all(), 10).unwrap();
        all.iter().map(|one| format!("{} {}", one.host, one.settings.environment)).collect()
    };
    let directory = "https://ca.test/dir".to_owned();
    let certificate =
        CertificateChoice::From(Authority { directory, ca: None, email: None, binding: None });

    world.ok(add(wanted("plain.test", SHOP)));
    world.ok(add(NewDomain { certificate, ..wanted("a.test", SHOP) }));
    for domain in ["b.test", "b.test/api", "*.c.test", "d.localhost", "10.0.0.1"] {
        world.ok(add(wanted(domain, SHOP)));
    }
    world.ok(remove("b.test"));
    assert_eq!(certificates(&world), ["a.test production", "b.test production"]);

    world.ok(remove("b.test/api"));
    world.ok(add(NewDomain { replaces: true, ..wanted("a.test", "shop/dev/web") }));
    assert_eq!(certificates(&world), ["a.test dev"]);
}

#[test]
fn domain_blocks_a_removal_and_follows_a_rename() {
    let mut world = world();
    world.ok(add(wanted("shop.test", SHOP)));
    world.ok(DomainAction::StartMaintenance { deployment: name("shop/production"), message: None });
    assert_eq!(world.refused(PipelineAction::Remove { name: name("shop") }), "needed");
    assert_eq!(
        world.refused(EnvironmentAction::Remove { name: name("production"), why: None }),
        "needed"
    );

    world.ok(PipelineAction::Rename { name: name("shop"), to: name("store") });
    world.ok(EnvironmentAction::Rename { name: name("production"), to: name("live") });
    assert_eq!(owners(&world), ["store/live/web"]);
    assert!(Maintenance::of(&world.tables, &name("store/live")).unwrap().is_some());
}

#[test]
fn gateway_keeps_what_a_backup_lacks_until_a_person_decides() {
    let mut world = world();
    let shop = name("shop/production");
    world.ok(add(wanted("moved.test", SHOP)));
    world.ok(DomainAction::StartMaintenance { deployment: name("shop/production"), message: None });
    world.ok(RestoreAction::Begin);
    assert_eq!(Maintenance::of(&world.tables, &shop).unwrap(), None);

    let backup = Domain::all(&world.tables).unwrap().remove(0);
    let keep = |index| DomainAction::Keep {
        gateway: "edge".into(),
        generation: backup.generation,
        index,
        sites: Sites {
            internal: Default::default(),
            domains: [(name("moved.test"), DomainTarget::Service(name(BLOG)))].into(),
            maintenance: [(shop.clone(), "Soon".to_owned())].into(),
        },
    };
    world.ok(keep(backup.revision - 1));
    assert_eq!(owners(&world), [SHOP], "the gateway knows less than the backup");
    world.ok(keep(backup.revision + 1));
    assert_eq!(owners(&world), [BLOG, SHOP]);
    assert!(Maintenance::of(&world.tables, &shop).unwrap().unwrap().kept_by.contains("edge"));

    world.ok(add(NewDomain { replaces: true, ..wanted("moved.test", BLOG) }));
    assert_eq!(owners(&world), [BLOG]);
    assert!(!Domain::all(&world.tables).unwrap()[0].is_kept());
}

#[test]
fn only_addresses_that_a_gateway_serves_are_listed() {
    let mut world = world();
    let mut hosts = Hosts { all_environments: true, ..Hosts::default() };
    hosts.allow("test").unwrap();
    world.ok(gateway(hosts));
    world.ok(add(wanted("shop.test/app", SHOP)));
    world.ok(add(wanted("shop.example", SHOP)));
    world.ok(add(wanted("*.*.apps.test", "production")));

    let domains = Domain::leading_to(&world.tables, &name("shop/production")).unwrap();
    let frontends = Frontends::load(&world.tables).unwrap();
    assert_eq!(
        frontends.urls_of(&world.tables, &name(SHOP), &domains).unwrap(),
        [
            "http://shop.test:7480/app",
            "http://web.shop.apps.test:7480/",
            "http://web.shop.production.localhost:7480/"
        ]
    );
}

/// Two targets that run `shop` with `keys` in its service, behind `old.test`.
fn behind_a_domain(keys: &str) -> World {
    let text = FILE.replace("[service.web]", &format!("[service.web]\n{keys}"));
    let (mut world, file) = World::with_fleet(2, &text);
    world.ok(gateway(Hosts::default()));
    world.ok(add(wanted("old.test", SHOP)));
    world.deployed(1, &file);
    world
}

/// The variable `SITE` and the probe's host that a target is sent.
fn told(world: &World) -> String {
    let state = desired(&world.tables, &world.get(key(0_u32)), world.index).unwrap();
    let release = state.deployments.values().next().unwrap();
    let web = &release.services.values().next().unwrap().settings;
    format!("{} {}", web.env["SITE"], web.health.host.as_ref().unwrap())
}

/// Lets the leader and healthy agents work. Returns how many targets were restarted.
fn restarted(world: &mut World) -> u64 {
    for _ in 0..6 {
        (0..2).for_each(|target| world.report_all(target, Progress::Healthy));
        for action in world.due_actions() {
            world.ok(action);
        }
    }
    world.deployment().restart.map_or(0, |restart| restart.restarted)
}

#[test]
fn program_keeps_its_first_domain_and_is_restarted_when_that_goes() {
    let mut world = behind_a_domain("env.SITE = '${url}'");
    world.ok(add(wanted("a-new.test", SHOP)));
    assert_eq!(told(&world), "http://old.test:7480 old.test");
    assert_eq!(restarted(&mut world), 0);

    world.ok(remove("old.test"));
    assert_eq!(told(&world), "http://a-new.test:7480 a-new.test");
    assert_eq!(restarted(&mut world), 2);
    assert!(world.deployment().outdated.is_empty());
}

#[test]
fn domain_that_becomes_a_redirect_is_no_longer_told() {
    let mut world = behind_a_domain("env.SITE = '${domain}'");
    world.ok(add(wanted("new.test", SHOP)));
    world.ok(redirect("old.test", "new.test"));
    assert_eq!(told(&world), "new.test new.test");
}

#[test]
fn program_that_never_asks_for_its_address_gets_only_another_probe() {
    let mut world = behind_a_domain("env.SITE = 'fixed'");
    world.ok(add(wanted("new.test", SHOP)));
    world.ok(remove("old.test"));
    assert_eq!(told(&world), "fixed new.test");
    assert_eq!(restarted(&mut world), 0);
}
