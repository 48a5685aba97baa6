//! Who gets which name, and how long a service keeps its port.

#![allow(clippy::unwrap_used)]

use swell_pipeline_file::PipelineFile;
use swell_records::{
    domain::{Exposure, Frontend, GatewayFrontend, Hosts, INTERNAL_PORTS},
    fleet::{
        EnvironmentAction, RegisteredGateway, Target,
        observation::{Observation, observation_key},
    },
    rollout::Purpose,
    tables::key,
};
use swell_values::{ids::GatewayId, service::ServedServices, testing::name};

use super::*;
use crate::testing::World;

const FILE: &str = "package.run = 'true'
    [deploy.production]
    strategy = 'rolling'
    [service.web]
    command = ['web']
    ports.http = 'auto'
    proxy.callers = ['till']";

fn participant(team: &str) -> Participant {
    Participant {
        team: Some(name(team)),
        is_private: true,
        is_detached: false,
        accessory: None,
        direct: DirectNames::default(),
    }
}

fn api(callers: &[&str]) -> CallableService {
    let callers = callers.iter().map(|caller| caller.parse().unwrap()).collect();
    let exposure = Exposure { callers, ports: [80].into(), is_internal: true };
    CallableService { service: name("billing/production/api"), offset: 6, exposure }
}

fn callable(world: &World) -> Vec<CallableService> {
    CallableService::of(&world.tables, &name("shop/production")).unwrap()
}

#[test]
fn names_go_to_the_owner_and_to_listed_pipelines_of_the_listed_team() {
    let database = Participant { accessory: Some(Destination::default()), ..participant("pay") };
    let participants = BTreeMap::from([
        (name("billing"), participant("pay")),
        (name("billing+db"), database),
        (name("ledger"), participant("pay")),
        (name("unlisted"), participant("pay")),
        (name("shop"), participant("retail")),
        (name("taken"), participant("strangers")),
        (name("moved"), participant("strangers")),
    ]);
    let services = [api(&["ledger", "retail/shop", "taken", "retail/moved"])];

    let mut found = Vec::new();
    for (pipeline, names) in in_environment(&participants, &services, &Gateways::default()) {
        found.extend(names.keys().map(|host| format!("{pipeline}: {host}")));
    }
    assert_eq!(
        found,
        [
            "billing: api",
            "billing: api.billing.swell.internal",
            "billing: db",
            "ledger: api.billing.swell.internal",
            "shop: api.billing.swell.internal",
        ]
    );
}

#[test]
fn service_keeps_its_port_and_the_callers_of_its_running_releases_until_it_is_undeployed() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.deployed(1, &file);
    let first = callable(&world).remove(0);

    let next = world.release(2, &PipelineFile::parse(&FILE.replace("till", "kiosk")).unwrap());
    let rollout = world.start(&next, Purpose::Deploy).unwrap();
    assert_eq!(callable(&world)[0].exposure.callers.len(), 2);
    world.complete(rollout);
    let second = callable(&world).remove(0);
    assert_eq!(second.offset, first.offset);
    assert!(second.exposure.callers.is_disjoint(&first.exposure.callers));

    world.ok(EnvironmentAction::Undeploy {
        name: name("production"),
        pipeline: name("shop"),
        why: None,
    });
    assert!(is_retired(&callable(&world)[0]));
}

#[test]
fn retired_port_goes_to_another_service_only_when_no_other_is_left() {
    for (retired, expected) in [(INTERNAL_PORTS - 1, INTERNAL_PORTS - 1), (INTERNAL_PORTS, 0)] {
        let (mut world, file) = World::with_fleet(1, FILE);
        for offset in 0..retired {
            let service = name(&format!("gone/production/web-{offset}"));
            world.put(&CallableService { service, offset, exposure: Exposure::default() });
        }
        world.deployed(1, &file);
        assert_eq!(callable(&world)[0].offset, expected);
    }
}

#[test]
fn disconnected_gateway_carries_calls_only_if_there_is_no_other() {
    let mut world = World::new();
    let mut add = |ip: &str, is_connected: bool| {
        let internal = format!("{ip}:30000").parse().ok();
        let frontend = Frontend {
            http: None,
            https: None,
            hosts: Hosts::default(),
            internal,
            timeout_max: None,
        };
        world.put(&GatewayFrontend { gateway: ip.into(), serves: ServedServices::All, frontend });
        let disconnected_at = (!is_connected).then_some(world.now);
        world.put(&RegisteredGateway {
            id: GatewayId(ip.into()),
            name: ip.into(),
            serves: ServedServices::All,
            revision: 1,
            disconnected_at,
            is_lost: false,
        });
        format!("{:?}", Gateways::load(&world.tables).unwrap().addresses(&api(&[])))
    };

    assert_eq!(add("10.0.0.1", false), "[10.0.0.1:30006]");
    assert_eq!(add("10.0.0.2", true), "[10.0.0.2:30006]");
    assert_eq!(add("10.0.0.1", true), "[10.0.0.1:30006, 10.0.0.2:30006]");
}

#[test]
fn target_cannot_claim_the_connections_of_a_service_that_is_placed_elsewhere() {
    let cache = "[service.cache]
        command = ['cache']
        network = 'private'
        instances = 1
        ports.redis = 6379";
    let (mut world, file) = World::with_fleet(2, &format!("{FILE}\n{cache}"));
    world.deployed(1, &file);
    let seen = |target| world.get::<Observation>(observation_key(&name("shop/production"), target));
    let runs_cache = |seen: &Observation| {
        seen.report.instances.iter().any(|instance| instance.service.as_str() == "cache")
    };
    let placed = world.members().iter().map(seen).find(runs_cache).unwrap();
    let address = world.get::<Target>(key(placed.target)).info.address;

    let mut report = placed.report.clone();
    for instance in &mut report.instances {
        instance.ports.insert(name("redis"), 20_001);
    }
    let from_both = world.members().iter().map(|target| (target, report.clone())).collect();
    world.ok(world.reports(from_both));
    for target in world.members() {
        assert!(runs_cache(&world.get(observation_key(&name("shop/production"), target))));
    }

    let direct = Participant::of(&world.tables, &world.deployment()).unwrap().unwrap().direct;
    let destination = direct.destinations.values().next().unwrap();
    assert_eq!(destination.ports[&6379], [(address, 20_001).into()]);
}
