//! Tests where gateways may route when targets are lost, are removed, or claim another target's
//! address.

use std::collections::BTreeMap;

use swell_records::{
    cluster::Cluster,
    fleet::{
        FleetAction, ObservedTargets, PortLeases, PortRange, RegisteredGateway, Target,
        TargetByAddress, TargetByName, TargetInfo, connected, lost,
        observation::{InstanceObserved, InstanceState, Observation, Progress, Report},
    },
    pipeline::{PipelineAction, Retention, Source},
    tables::{Key, ReadTables, Scan, key},
};
use swell_values::{
    ids::{GatewayId, ReleaseId},
    service::ServedServices,
    testing::name,
};

use super::waits::set;
use crate::{network::routing::derive::route_table, testing::*};

/// Three targets that serve a release, each with one instance.
fn serving() -> (World, ReleaseId) {
    let (mut world, file) = World::with_fleet(3, FILE);
    let release = world.deployed(1, &file);
    (0..3).for_each(|target| serve(&mut world, target, &release, "production"));
    (world, release)
}

/// Lets `target` report an instance that was started for `environment`.
fn serve(world: &mut World, target: u32, release: &ReleaseId, environment: &str) {
    let instance = InstanceObserved {
        service: name("web"),
        release: release.clone(),
        environment: name(environment),
        ports: BTreeMap::from([(name("http"), 20_000)]),
        state: InstanceState::Serving,
        restarts: 0,
        has_data: false,
        fails_probe: false,
        is_stalled: false,
        warnings: Vec::new(),
    };

    let report = Report {
        pipeline: name("shop"),
        environment: "production".parse().unwrap(),
        release: Some(release.clone()),
        assigned_by: None,
        progress: Progress::Healthy,
        serving: true,
        instances: vec![instance],
        failure: None,
        switch: None,
    };
    let action = world.reports(vec![(target, report)]);
    world.ok(action);
}

/// The targets that gateways route to.
fn routed(world: &World) -> Vec<String> {
    let table = route_table(&world.tables, 1).unwrap();
    let routes = table.services().values().flat_map(|service| service.releases.values()).flatten();
    routes.map(|instance| instance.target.to_string()).collect()
}

#[test]
fn target_that_came_from_another_environment_is_routed_once_it_runs_with_the_settings_of_its_own() {
    let (mut world, release) = serving();
    serve(&mut world, 1, &release, "staging");
    assert_eq!(routed(&world), ["web-0", "web-2"]);
    serve(&mut world, 1, &release, "production");
    assert_eq!(routed(&world), ["web-0", "web-1", "web-2"]);
}

#[test]
fn lost_target_leaves_the_routes_until_it_connects_again() {
    let (mut world, _) = serving();
    world.connect(1, &set([0, 1]));
    assert_eq!(routed(&world), ["web-0", "web-1", "web-2"], "it may be back in a moment");
    world.ok(FleetAction::DeclareLost { targets: set([1, 2, 77]) });
    assert_eq!(
        lost(&world.tables).unwrap(),
        set([2]),
        "a connected one is not lost, nor is one that does not exist"
    );
    assert_eq!(routed(&world), ["web-0", "web-1"]);
    world.connect(2, &set([2]));
    assert_eq!((lost(&world.tables).unwrap(), routed(&world).len()), (set([]), 3));
}

#[test]
fn routes_stay_when_every_target_of_a_service_is_lost() {
    let (mut world, _) = serving();
    world.connect(1, &set([]));
    world.ok(FleetAction::DeclareLost { targets: set(0..3) });
    assert_eq!(
        routed(&world).len(),
        3,
        "silence of all of them says nothing about their instances"
    );
}

#[test]
fn join_is_refused_at_an_address_whose_ports_another_target_has() {
    let (mut world, _) = serving();
    let at = |first, last| TargetInfo {
        address: info(2).address,
        ports: PortRange { first, last },
        ..info(9)
    };
    assert_eq!(world.refused(FleetAction::Join { info: at(20_050, 20_200) }), "address_in_use");

    world.ok(FleetAction::Join { info: at(20_100, 20_200) });
    // The target that owns the address may join again with new properties.
    world.ok(FleetAction::Join { info: TargetInfo { agent_version: "1".into(), ..info(2) } });
    assert_eq!(
        world.refused(FleetAction::Join {
            info: TargetInfo { address: info(0).address, ..info(2) }
        }),
        "address_in_use"
    );

    world.connect(1, &set([0, 1]));
    world.ok(FleetAction::DeclareLost { targets: set([2]) });
    world.ok(FleetAction::Join { info: TargetInfo { address: info(2).address, ..info(10) } });
}

#[test]
fn removed_target_leaves_nothing_behind() {
    let (mut world, release) = serving();
    let remove = || FleetAction::Remove { name: name("web-2") };
    let targets = |world: &World| world.get::<Cluster>(Key::all()).target_count;
    assert_eq!(world.refused(remove()), "agent_connected");

    world.connect(1, &set([0, 1]));
    world.ok(FleetAction::DeclareLost { targets: set([2]) });
    world.ok(remove());
    assert_eq!(world.refused(remove()), "not_found");
    assert_eq!((targets(&world), world.members()), (2, set([0, 1])));
    assert_eq!(lost(&world.tables).unwrap(), set([]));
    assert!(
        world
            .tables
            .scan::<PortLeases>(&Scan::all(), 9)
            .unwrap()
            .iter()
            .all(|leases| leases.pair(2).is_none())
    );

    let names: Vec<TargetByName> = world.tables.scan(&Scan::all(), 9).unwrap();
    let addresses: Vec<TargetByAddress> = world.tables.scan(&Scan::all(), 9).unwrap();
    let observations: Vec<Observation> = world.tables.scan(&Scan::all(), 9).unwrap();
    let observed: Vec<ObservedTargets> = world.tables.scan(&Scan::all(), 9).unwrap();
    assert!(observed.iter().all(|observed| observed.releases.get(2).is_none()));
    assert_eq!(
        (names.len(), addresses.len(), observations.len(), routed(&world).len()),
        (2, 2, 2, 2)
    );

    // Late reports from the removed target's agent are ignored, while those of other targets count.
    world.report(2, Some(&release), Progress::Healthy, true);
    assert_eq!(world.tables.scan::<Observation>(&Scan::all(), 9).unwrap().len(), 2);
    // Once the name is admitted, a target that joins with it gets a new number.
    world.ok(FleetAction::Admit { name: name("web-2") });
    world.ok(FleetAction::Join { info: info(2) });
    assert_eq!((world.get::<TargetByName>(key("web-2")).index, targets(&world)), (3, 3));
}

#[test]
fn removal_of_a_target_reads_the_same_number_of_records_whatever_pipelines_there_are() {
    let reads = |pipelines: u32| {
        let (mut world, _) = serving();
        for number in 0..pipelines {
            world.ok(PipelineAction::Create {
                name: name(&format!("other-{number}")),
                source: Source::Remote("https://git.example/other".into()),
                file: "swell.toml".into(),
                concurrency: 1,
                supersede: true,
                retention: Retention::default(),
                team: None,
            });
        }
        world.connect(1, &set([0, 2]));
        world.ok(FleetAction::Cordon { name: name("web-1"), why: "sold".into() });
        world.ok(FleetAction::Remove { name: name("web-1") });
        world.reads
    };
    assert_eq!(reads(0), reads(100));
}

#[test]
fn target_is_not_removed_while_its_agent_is_connected() {
    let (mut world, _) = serving();
    let remove = || FleetAction::Remove { name: name("web-1") };
    world.ok(FleetAction::Cordon { name: name("web-1"), why: "sold".into() });
    assert_eq!(
        world.refused(remove()),
        "agent_connected",
        "a drain stops its instances gracefully"
    );
    world.connect(1, &set([0, 2]));
    world.ok(remove());
    assert_eq!(routed(&world), ["web-0", "web-2"]);
}

#[test]
fn lost_target_is_refused_at_an_address_that_another_took() {
    let (mut world, release) = serving();
    let heir = || TargetInfo { address: info(2).address, ..info(9) };
    world.connect(1, &set([]));
    world.ok(FleetAction::DeclareLost { targets: set(0..3) });
    assert_eq!(routed(&world).len(), 3);
    world.ok(FleetAction::Join { info: heir() });
    assert_eq!(routed(&world), ["web-0", "web-1"], "at that address another machine answers now");
    assert_eq!(world.get::<Target>(key(2_u32)).revision, world.index);
    world.report(2, Some(&release), Progress::Healthy, true);
    assert_eq!(routed(&world).len(), 2, "a report that was on its way counts no more");
    assert_eq!(world.refused(FleetAction::Join { info: info(2) }), "address_in_use");
    world.connect(1, &set([1, 2, 3]));
    assert_eq!(
        connected(&world.tables).unwrap(),
        set([1, 3]),
        "a server that did not know of it yet lets nobody in"
    );
    assert_eq!(lost(&world.tables).unwrap(), set([0, 2]));

    world.connect(1, &set([1]));
    world.ok(FleetAction::DeclareLost { targets: set([3]) });
    world.ok(FleetAction::Join { info: info(2) });
    assert_eq!(
        world.refused(FleetAction::Join { info: heir() }),
        "address_in_use",
        "whoever joined last has it"
    );
    world.connect(1, &set([1, 2]));
    assert_eq!(lost(&world.tables).unwrap(), set([0, 3]));
}

#[test]
fn target_that_just_disconnected_is_not_removed_unless_it_is_cordoned() {
    let (mut world, _) = serving();
    world.connect(1, &set([0, 2]));
    assert_eq!(world.refused(FleetAction::Remove { name: name("web-1") }), "not_cordoned");
}

#[test]
fn forgotten_gateway_leaves_another_of_its_name_registered() {
    let mut world = World::new();
    for id in ["5e", "6f"] {
        world.ok(FleetAction::RegisterGateway {
            id: GatewayId(id.into()),
            name: "edge".into(),
            serves: ServedServices::All,
        });
    }

    world.ok(FleetAction::ForgetGateways { gateways: vec![GatewayId("6f".into())] });
    assert_eq!(
        Vec::from_iter(
            world.tables.records::<RegisteredGateway>().map(|gateway| gateway.id.0.as_str())
        ),
        ["5e"]
    );
}
