//! Applies random histories of records, and compares the result with freshly built routes and with
//! the table derived directly from state.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use roaring::RoaringBitmap;

use super::{gateway::INSTANCES_MAX, *};
use swell_pipeline_file::PipelineFile;
use swell_records::{
    change::AppliedBatch,
    fleet::{
        Environment, EnvironmentMembers, Target, TargetInfo,
        chunk::change_set,
        observation::{
            InstanceObserved, InstanceState as Reported, Observation, Progress, Report,
            observation_key,
        },
    },
    release::{Release, release_key},
    rollout::{
        Deployment, OpenRollout, Purpose, RolloutHead, RolloutState, Split, SplitPhase,
        deployment_key,
    },
    tables::{MemoryTables, Record, Tables, key},
};
use swell_rules::{
    context::recording::RecordingTables,
    network::routing::derive::route_table,
    testing::{CountedReads, FILE, World, info},
};
use swell_values::{
    ids::{EnvironmentName, GatewayId, ReleaseId, RolloutId, TargetName},
    service::{ServedServices, ServiceKey},
    testing::name,
};
use swell_wire::{
    desired::StateVersion,
    protocol::PROTOCOL_VERSION,
    routing::{
        messages::GatewayHello,
        table::{RouteTable, RoutesHash},
    },
};

mod availability;

const TARGETS: u32 = 6;
const RELEASES: u64 = 4;
const ENVIRONMENTS: [&str; 2] = ["production", "staging"];

/// Pipeline files whose services have different names and ports.
fn file(variant: u8) -> PipelineFile {
    let text = match variant % 4 {
        0 => FILE.to_owned(),
        1 => FILE.replace("[service.web]", "[service.api]"),
        2 => FILE.replace(
            "http = \"auto\" }",
            "http = \"auto\", admin = \"auto\" }\nproxy = { affinity = true, internal = true }",
        ),
        _ => FILE.replace(
            "ports = { http = \"auto\" }\nhealth = { port = \"http\", http = \"/healthz\" }",
            "",
        ),
    };
    PipelineFile::parse(&text).unwrap()
}

/// Template records of every kind that routes depend on, which tests vary.
struct Templates {
    environment: Environment,
    target: Target,
    release: Release,
    rollout: RolloutHead,
    deployment: Deployment,
    observation: Observation,
}

impl Templates {
    fn new() -> (Self, MemoryTables) {
        let (mut world, file) = World::with_fleet(TARGETS, FILE);
        let release = world.release(1, &file);
        let rollout = world.start(&release, Purpose::Deploy).unwrap();
        world.change_wave(rollout);
        world.report(0, Some(&release), Progress::Healthy, true);

        let templates = Self {
            environment: world.get(key("production")),
            target: world.get(key(0_u32)),
            release: world.get(release_key(&release)),
            rollout: world.rollout(rollout).head,
            deployment: world.deployment(),
            observation: world.get(observation_key(&name("shop/production"), 0)),
        };
        (templates, world.tables)
    }

    fn release_id(&self, number: u64) -> ReleaseId {
        ReleaseId { number: 1 + number % RELEASES, ..self.release.id.clone() }
    }

    fn write(&self, tables: &mut impl Tables, operation: &Operation) {
        let environment =
            |number: u8| -> EnvironmentName { name(ENVIRONMENTS[usize::from(number % 2)]) };
        match operation {
            Operation::Observe { target, instances } => {
                let instance =
                    |(service, release, other, port, state): &(bool, u64, bool, bool, u8)| {
                        InstanceObserved {
                            service: name(if *service { "web" } else { "api" }),
                            release: self.release_id(*release),
                            environment: environment(u8::from(*other)),
                            ports: [("http", 20_000), ("admin", 20_001)]
                                .into_iter()
                                .skip(usize::from(*port))
                                .map(|(n, p)| (name(n), p))
                                .collect(),
                            state: [
                                Reported::Serving,
                                Reported::Draining,
                                Reported::Starting,
                                Reported::Unhealthy,
                                Reported::Warm,
                            ][usize::from(*state) % 5],
                            restarts: 0,
                            has_data: false,
                            fails_probe: false,
                            is_stalled: false,
                            warnings: Vec::new(),
                        }
                    };

                for environment in [0, 1].map(environment) {
                    let mut instances = Vec::from_iter(instances.iter().map(instance));
                    instances.retain(|instance| instance.environment == environment);
                    let report =
                        Report { environment, instances, ..self.observation.report.clone() };
                    tables
                        .put(&Observation { target: *target, report, ..self.observation.clone() })
                        .unwrap();
                }
            }
            Operation::Forget { target } => tables
                .delete::<Observation>(&observation_key(&name("shop/production"), *target))
                .unwrap(),
            Operation::Target { target, zone } => {
                let info = TargetInfo { zone: zone.to_string(), ..info(*target) };
                tables.put(&Target { index: *target, info, ..self.target.clone() }).unwrap();
            }
            Operation::RemoveTarget { target } => tables.delete::<Target>(&key(*target)).unwrap(),
            Operation::Members { environment: number, members } => {
                let members = RoaringBitmap::from_iter(
                    (0..TARGETS).filter(|target| members & (1 << target) != 0),
                );
                set_members(tables, &environment(*number), &members);
            }
            Operation::RemoveEnvironment { environment: number } => {
                set_members(tables, &environment(*number), &RoaringBitmap::new());
                tables.delete::<Environment>(&key(environment(*number).as_str())).unwrap();
            }
            Operation::Deploy { environment: number, stable, release } => {
                let rollout = release
                    .map(|release| self.rollout_of(*number, release, RolloutState::Deploying));
                rollout.iter().for_each(|rollout| put_rollout(tables, rollout));
                let stable = stable.map(|release| self.release_id(release));
                let split = stable
                    .clone()
                    .zip(rollout.as_ref())
                    .map(|(old, rollout)| split(old, rollout.release.clone()));
                let environment = environment(*number);
                let rollout = rollout.map(|rollout| rollout.id);
                tables
                    .put(&Deployment {
                        environment,
                        stable,
                        rollout,
                        split,
                        ..self.deployment.clone()
                    })
                    .unwrap();
            }
            Operation::Fence { environment: number, targets } => {
                let key = deployment_key(&environment(*number), &name("shop"));
                let stored = swell_records::tables::ReadTables::get::<Deployment>(&*tables, &key);
                if let Some(mut deployment) = stored.unwrap() {
                    deployment.fence.targets =
                        (0..TARGETS).filter(|target| targets & (1 << target) != 0).collect();
                    tables.put(&deployment).unwrap();
                }
            }
            Operation::EndRollout { environment: number, release } => {
                put_rollout(tables, &self.rollout_of(*number, *release, RolloutState::Deployed));
            }
            Operation::RemoveDeployment { environment: number } => {
                tables
                    .delete::<Deployment>(&deployment_key(&environment(*number), &name("shop")))
                    .unwrap();
            }
            Operation::Release { release, variant } => {
                tables
                    .put(&Release {
                        id: self.release_id(*release),
                        file: file(*variant),
                        ..self.release.clone()
                    })
                    .unwrap();
            }
            Operation::RemoveRelease { release } => {
                tables.delete::<Release>(&release_key(&self.release_id(*release))).unwrap();
            }
        }
    }

    fn rollout_of(&self, environment: u8, release: u64, state: RolloutState) -> RolloutHead {
        let number = u64::from(environment % 2);
        let release = self.release_id(release);
        let id = RolloutId(10 * number + release.number);
        let environment = name(ENVIRONMENTS[usize::from(environment % 2)]);
        RolloutHead { id, environment, release, state, ..self.rollout.clone() }
    }
}

/// A split of the service `web`.
fn split(old: ReleaseId, new: ReleaseId) -> Split {
    Split {
        rollout: RolloutId(new.number),
        old,
        new,
        services: [name("web")].into(),
        secret: Default::default(),
        sticky: None,
        is_irreversible: false,
        has_fuse: true,
        rounds: 0,
        phase: SplitPhase::Trial(Default::default()),
    }
}

/// Replaces the environment's members with `members`.
fn set_members(tables: &mut impl Tables, environment: &EnvironmentName, members: &RoaringBitmap) {
    let gone = RoaringBitmap::from_iter(0..TARGETS) - members;
    change_set::<EnvironmentMembers, _>(tables, environment, members, &gone).unwrap();
}

fn put_rollout(tables: &mut impl Tables, rollout: &RolloutHead) {
    tables.put(rollout).unwrap();
    let open = OpenRollout::of(rollout);
    if rollout.state.is_end() {
        tables.delete::<OpenRollout>(&open.key()).unwrap()
    } else {
        tables.put(&open).unwrap()
    }
}

#[derive(Debug, Clone)]
enum Operation {
    Observe { target: u32, instances: Vec<(bool, u64, bool, bool, u8)> },
    Forget { target: u32 },
    Target { target: u32, zone: char },
    RemoveTarget { target: u32 },
    Members { environment: u8, members: u8 },
    RemoveEnvironment { environment: u8 },
    Deploy { environment: u8, stable: Option<u64>, release: Option<u64> },
    Fence { environment: u8, targets: u8 },
    EndRollout { environment: u8, release: u64 },
    RemoveDeployment { environment: u8 },
    Release { release: u64, variant: u8 },
    RemoveRelease { release: u64 },
}

fn operation() -> impl Strategy<Value = Operation> {
    let instance = (any::<bool>(), 0..RELEASES, any::<bool>(), any::<bool>(), 0_u8..5);
    prop_oneof![
        6 => (0..TARGETS, proptest::collection::vec(instance, 0..4))
            .prop_map(|(target, instances)| Operation::Observe { target, instances }),
        1 => (0..TARGETS).prop_map(|target| Operation::Forget { target }),
        2 => (0..TARGETS, prop_oneof![Just('a'), Just('b')]).prop_map(|(target, zone)| Operation::Target { target, zone }),
        1 => (0..TARGETS).prop_map(|target| Operation::RemoveTarget { target }),
        2 => (0_u8..2, any::<u8>()).prop_map(|(environment, members)| Operation::Members { environment, members }),
        1 => (0_u8..2).prop_map(|environment| Operation::RemoveEnvironment { environment }),
        3 => (0_u8..2, proptest::option::of(0..RELEASES), proptest::option::of(0..RELEASES))
            .prop_map(|(environment, stable, release)| Operation::Deploy { environment, stable, release }),
        2 => (0_u8..2, any::<u8>())
            .prop_map(|(environment, targets)| Operation::Fence { environment, targets }),
        1 => (0_u8..2, 0..RELEASES).prop_map(|(environment, release)| Operation::EndRollout { environment, release }),
        1 => (0_u8..2).prop_map(|environment| Operation::RemoveDeployment { environment }),
        2 => (0..RELEASES, 0_u8..4).prop_map(|(release, variant)| Operation::Release { release, variant }),
        1 => (0..RELEASES).prop_map(|release| Operation::RemoveRelease { release }),
    ]
}

/// A gateway that behaves like `swell-gateway`: it applies each update and acknowledges it.
struct Gateway {
    session: GatewayRoutes,
    table: RouteTable,
    owes: Option<StateVersion>,
}

impl Gateway {
    fn connect(table: RouteTable) -> Self {
        let hello = hello("a", &table);
        Self { session: GatewayRoutes::new(&hello), table, owes: None }
    }

    fn step(&mut self, routes: &Routes) -> bool {
        match self.session.next(routes) {
            Step::Send(update) => {
                self.table = self.table.updated(update).unwrap();
                self.owes = Some(self.table.state_version);
                true
            }
            Step::Wait => false,
            Step::Stale => panic!("the cluster has one state version"),
        }
    }

    fn acknowledge(&mut self) {
        if let Some(state_version) = self.owes.take() {
            self.session.acknowledge(state_version);
        }
    }
}

fn hello(zone: &str, table: &RouteTable) -> GatewayHello {
    GatewayHello {
        version: PROTOCOL_VERSION,
        gateway: GatewayId("edge-1".into()),
        name: "edge-1".into(),
        region: String::new(),
        zone: zone.into(),
        addresses: Vec::new(),
        serves: ServedServices::All,
        state_version: table.state_version,
        hash: table.hash(),
        saved: None,
        frontend: None,
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn updated_routes_equal_those_started_over(
        batches in proptest::collection::vec((proptest::collection::vec(operation(), 1..4), any::<bool>(), any::<bool>()), 1..60),
    ) {
        let (templates, mut tables) = Templates::new();
        let mut routes = Routes::from_tables(&tables, 100).unwrap();
        let mut gateway = Gateway::connect(RouteTable::default());
        for (number, (operations, steps, acknowledges)) in batches.iter().enumerate() {
            let index = 101 + number as u64;
            let mut recording = RecordingTables::new(&mut tables);
            operations.iter().for_each(|operation| templates.write(&mut recording, operation));
            let batch = AppliedBatch { index, changes: recording.into_changes(), events: Vec::new() };
            let before = routes.table();
            let changed = routes.update(&batch, &tables).unwrap();

            let updated = routes.table();
            let derived = route_table(&tables, index).unwrap();
            let contents = |table: &RouteTable| -> BTreeMap<ServiceKey, _> {
                table.services().iter().map(|(key, route)| (key.clone(), (route.releases.clone(), route.split.clone()))).collect()
            };
            prop_assert_eq!(contents(&updated), contents(&derived));
            prop_assert_eq!(updated.state_version, derived.state_version);
            let started_over = Routes::from_tables(&tables, index).unwrap();
            prop_assert_eq!(started_over.table().hash(), updated.hash());
            for (service, route) in updated.services() {
                let is_same = before.services().get(service).is_some_and(|before| before.releases == route.releases);
                prop_assert!(is_same || changed.contains(service), "{service} changed and was not named");
                prop_assert!(!is_same || changed.contains(service) || route.version < index, "{service} has a new version");
            }
            let gone = before.services().keys().filter(|service| !updated.services().contains_key(*service));
            prop_assert!(gone.into_iter().all(|service| changed.contains(service)));

            if *steps && gateway.step(&routes) {
                prop_assert_eq!(gateway.table.hash(), updated.hash());
            }
            if *acknowledges {
                gateway.acknowledge();
            }
        }
        // However slow the gateway was, it is one update behind at most.
        gateway.acknowledge();
        gateway.step(&routes);
        gateway.acknowledge();
        prop_assert!(!gateway.step(&routes));
        prop_assert_eq!(gateway.table.hash(), routes.table().hash());
        prop_assert_eq!(gateway.session.applied_routes(), routes.state_version());
        // A session that begins with these routes is sent nothing, even by a server that rebuilt
        // its routes.
        let mut again = Gateway::connect(gateway.table.clone());
        prop_assert!(!again.step(&Routes::from_tables(&tables, routes.state_version().index).unwrap()));
    }
}

#[test]
fn routes_are_built_without_reading_releases_that_nothing_runs() {
    let (mut world, file) = World::with_fleet(TARGETS, FILE);
    world.deployed(1, &file);
    let reads = |world: &World| {
        let tables = CountedReads::new(&world.tables);
        assert_eq!(Routes::from_tables(&tables, world.index).unwrap().services().count(), 1);
        tables.reads()
    };
    let before = reads(&world);
    (2..40).for_each(|commit| drop(world.release(commit, &file)));
    assert_eq!(reads(&world), before);
}

/// Routes of one release on `count` targets, three quarters of them in zone `a`.
fn large(count: u32) -> (Templates, Routes) {
    let (templates, tables) = Templates::new();
    let mut routes = Routes::from_tables(&tables, 100).unwrap();
    let mut tables = MemoryTables::new();
    let mut recording = RecordingTables::new(&mut tables);
    for target in 0..count {
        let zone = if target % 4 == 3 { 'b' } else { 'a' };
        templates.write(&mut recording, &Operation::Target { target, zone });
        templates.write(
            &mut recording,
            &Operation::Observe { target, instances: vec![(true, 0, false, false, 0)] },
        );
    }

    set_members(&mut recording, &templates.environment.name, &(0..count).collect());
    routes
        .update(
            &AppliedBatch { index: 101, changes: recording.into_changes(), events: Vec::new() },
            &tables,
        )
        .unwrap();
    (templates, routes)
}

fn names(table: &RouteTable, zone: &str) -> BTreeSet<TargetName> {
    let instances = table.services().values().flat_map(|route| route.releases.values().flatten());
    instances
        .filter(|instance| instance.zone == zone)
        .map(|instance| instance.target.clone())
        .collect()
}

fn first_table(routes: &Routes, gateway: &str, zone: &str) -> RouteTable {
    let hello = GatewayHello {
        gateway: GatewayId(gateway.to_owned()),
        ..hello(zone, &RouteTable::default())
    };
    match GatewayRoutes::new(&hello).next(routes) {
        Step::Send(update) => RouteTable::default().updated(update).unwrap(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn large_release_is_split_among_gateways_by_zone() {
    let (_, routes) = large(1000);
    let table = first_table(&routes, "edge-1", "a");
    assert_eq!((names(&table, "a").len(), names(&table, "b").len()), (150, 50));
    let far = first_table(&routes, "edge-1", "nowhere");
    assert_eq!(names(&far, "a").len() + names(&far, "b").len(), INSTANCES_MAX);
    let gateways = (0..40).map(|number| first_table(&routes, &format!("edge-{number}"), "nowhere"));
    let used: BTreeSet<TargetName> = gateways.flat_map(|table| names(&table, "a")).collect();
    assert!(used.len() > 740, "together the gateways use only {} of 750", used.len());
}

#[test]
fn service_with_affinity_is_sent_whole_and_an_older_gateway_gets_no_settings() {
    let (templates, mut routes) = large(300);
    let mut tables = MemoryTables::new();
    let mut recording = RecordingTables::new(&mut tables);
    let mut release = templates.release.clone();
    release.file = file(2);
    let timeout = Some(swell_values::units::Millis::from_secs(300));
    release.file.service.values_mut().for_each(|service| service.proxy.timeout = timeout);
    recording.put(&release).unwrap();
    let batch = AppliedBatch { index: 102, changes: recording.into_changes(), events: Vec::new() };
    routes.update(&batch, &tables).unwrap();

    let table = first_table(&routes, "edge-1", "a");
    assert!(table.services().values().all(|route| route.proxy.affinity));
    assert_eq!(names(&table, "a").len() + names(&table, "b").len(), 300);

    assert!(table.services().values().all(|route| route.proxy.timeout == timeout));

    // A gateway of 0.2.0 drops the timeout as it reads a route, and checks the hash of the rest.
    let older = GatewayHello { version: 12, ..hello("a", &RouteTable::default()) };
    let Step::Send(mut update) = GatewayRoutes::new(&older).next(&routes) else {
        panic!("no routes")
    };
    for route in update.services.values_mut() {
        std::sync::Arc::make_mut(route).proxy.timeout = None;
    }
    let read = RouteTable::default().updated(update).unwrap();
    assert!(read.services().values().all(|route| route.proxy.affinity));
}

#[test]
fn wave_gets_the_share_of_a_gateways_instances_that_it_has_of_the_fleet() {
    let (templates, mut routes) = large(4000);
    let mut tables = MemoryTables::new();
    let mut recording = RecordingTables::new(&mut tables);
    for target in 0..400 {
        templates.write(
            &mut recording,
            &Operation::Observe { target, instances: vec![(true, 1, false, false, 0)] },
        );
    }

    routes
        .update(
            &AppliedBatch { index: 102, changes: recording.into_changes(), events: Vec::new() },
            &tables,
        )
        .unwrap();
    for zone in ["a", "nowhere"] {
        let table = first_table(&routes, "edge-1", zone);
        let counts: Vec<usize> = table
            .services()
            .values()
            .flat_map(|route| route.releases.values().map(Vec::len))
            .collect();
        assert!(
            matches!(counts[..], [old, new @ 10..=30] if old + new == 200),
            "a tenth is new, and the gateway has {counts:?}"
        );
    }
}

#[test]
fn every_gateway_has_the_canary_and_an_instance_that_is_not_lost() {
    let (templates, mut routes) = large(4000);
    let mut tables = MemoryTables::new();
    let mut recording = RecordingTables::new(&mut tables);
    templates.write(
        &mut recording,
        &Operation::Observe { target: 7, instances: vec![(true, 1, false, false, 0)] },
    );
    routes
        .update(
            &AppliedBatch { index: 102, changes: recording.into_changes(), events: Vec::new() },
            &tables,
        )
        .unwrap();

    routes.set_lost_targets(&(1..4000).collect());
    for gateway in 0..5 {
        let table = first_table(&routes, &format!("edge-{gateway}"), "nowhere");
        let instances: Vec<_> =
            table.services().values().flat_map(|route| route.releases.values().flatten()).collect();
        let is_lost = |target| {
            instances
                .iter()
                .find(|instance| instance.target == info(target).name)
                .map(|found| found.is_lost)
        };
        assert_eq!(
            (instances.len(), is_lost(0), is_lost(7)),
            (INSTANCES_MAX, Some(false), Some(true))
        );
    }
}

#[test]
fn gateway_of_a_large_fleet_gets_the_old_instances_that_run_beside_its_new_ones() {
    let (templates, mut routes) = large(4000);
    let mut tables = MemoryTables::new();
    let mut recording = RecordingTables::new(&mut tables);
    let old = templates.release_id(0);
    let new = templates.release_id(1);
    let split = Some(split(old.clone(), new.clone()));
    recording
        .put(&Deployment { stable: Some(old.clone()), split, ..templates.deployment.clone() })
        .unwrap();
    let instances = vec![(true, 1, false, false, 0), (true, 0, false, false, 4)];
    (0..1000).for_each(|target| {
        templates
            .write(&mut recording, &Operation::Observe { target, instances: instances.clone() })
    });
    routes
        .update(
            &AppliedBatch { index: 102, changes: recording.into_changes(), events: Vec::new() },
            &tables,
        )
        .unwrap();

    let table = first_table(&routes, "edge-1", "a");
    let route = &table.services()[&"shop/production/web".parse().unwrap()];
    let targets = |release| -> BTreeSet<_> {
        route.releases[release].iter().map(|instance| instance.target.clone()).collect()
    };
    let old = targets(&old);
    let new = targets(&new);
    assert_eq!((new.len(), old.len()), (INSTANCES_MAX, 2 * INSTANCES_MAX));
    assert!(new.is_subset(&old));
}

#[test]
fn change_outside_a_gateways_subset_is_not_sent_and_counts_as_applied() {
    let (templates, mut routes) = large(400);
    let mut gateway = Gateway::connect(RouteTable::default());
    assert!(gateway.step(&routes));
    gateway.acknowledge();

    let used = &names(&gateway.table, "a") | &names(&gateway.table, "b");
    let mut tables = MemoryTables::new();
    let mut sent = 0;
    for target in 0..400_u32 {
        let index = 102 + u64::from(target);
        let mut recording = RecordingTables::new(&mut tables);
        templates.write(&mut recording, &Operation::Observe { target, instances: Vec::new() });
        routes
            .update(
                &AppliedBatch { index, changes: recording.into_changes(), events: Vec::new() },
                &tables,
            )
            .unwrap();

        let is_used = names(&gateway.table, "a").contains(&info(target).name)
            || names(&gateway.table, "b").contains(&info(target).name);
        let is_sent = gateway.step(&routes);
        assert!(is_sent || !is_used, "web-{target} is gone and the gateway was sent nothing");

        sent += usize::from(is_sent);
        gateway.acknowledge();
        assert_eq!(gateway.session.applied_routes(), routes.state_version());
        if target == 99 {
            assert!(
                sent <= used
                    .iter()
                    .filter(|name| (0..100).any(|gone| info(gone).name == **name))
                    .count()
                    + 40,
                "{sent} updates"
            );
        }
    }
    assert!(names(&gateway.table, "a").is_empty());
}

#[test]
fn gateway_that_is_ahead_of_its_server_is_left_alone() {
    let (_, routes) = large(10);
    let ahead = |cluster, index| {
        let mut table = RouteTable::default();
        table.state_version = StateVersion { cluster, index };
        GatewayRoutes::new(&GatewayHello { hash: RoutesHash::default(), ..hello("a", &table) })
    };
    assert_eq!(ahead(1, 102).next(&routes), Step::Stale);
    assert_eq!(ahead(2, 1).next(&routes), Step::Stale);
    assert!(
        matches!(ahead(0, 500).next(&routes), Step::Send(_)),
        "the cluster was restored: its log counts anew"
    );
}

#[test]
fn gateway_is_sent_only_services_that_it_serves() {
    let (_, routes) = large(10);
    let only = |service: &str| ServedServices::Only(BTreeSet::from([service.parse().unwrap()]));
    let begin = |serves| {
        GatewayRoutes::new(&GatewayHello { serves, ..hello("a", &RouteTable::default()) })
            .next(&routes)
    };
    let Step::Send(update) = begin(only("shop/production/web")) else { panic!("nothing sent") };
    assert_eq!(update.services.len(), 1);
    let Step::Send(update) = begin(only("shop/staging/web")) else { panic!("nothing sent") };
    assert!(update.services.is_empty(), "a first table, with no service");
}

#[test]
fn route_has_the_instances_of_members_alone_however_those_are_scattered() {
    let (templates, mut routes) = large(6000);
    // Single targets and ranges of several lengths, enough of them to make the bitmap dense.
    let members: RoaringBitmap =
        (0..6000).filter(|target| target % 7 != 0 && target % 11 != 0 || *target > 5000).collect();
    let mut tables = MemoryTables::new();
    let mut recording = RecordingTables::new(&mut tables);
    set_members(&mut recording, &templates.environment.name, &members);
    routes
        .update(
            &AppliedBatch { index: 102, changes: recording.into_changes(), events: Vec::new() },
            &tables,
        )
        .unwrap();

    let route = routes.route(&"shop/production/web".parse().unwrap(), |_, _| {}).unwrap();
    let routed = route.releases.into_values().flatten().map(|instance| instance.target);
    assert!(routed.eq(members.iter().map(|target| info(target).name)));
}

#[test]
fn target_changes_no_service_of_an_environment_that_it_is_not_in() {
    let (templates, mut routes) = large(3);
    let mut tables = MemoryTables::new();
    let mut update = |index, write: &dyn Fn(&mut RecordingTables<'_, MemoryTables>)| {
        let mut recording = RecordingTables::new(&mut tables);
        write(&mut recording);
        let batch = AppliedBatch { index, changes: recording.into_changes(), events: Vec::new() };
        routes.update(&batch, &tables).unwrap().iter().map(ToString::to_string).collect::<Vec<_>>()
    };

    let stable = Some(templates.release.id.clone());
    let staging = Deployment {
        environment: name("staging"),
        stable,
        rollout: None,
        ..templates.deployment.clone()
    };
    assert_eq!(update(102, &|tables| tables.put(&staging).unwrap()), ["shop/staging/web"]);
    let cordoned = Target { cordoned: Some("disk".into()), ..templates.target.clone() };
    assert_eq!(update(103, &|tables| tables.put(&cordoned).unwrap()), ["shop/production/web"]);
}
