//! Tests which conditions are found, and when people are notified of them.

use swell_records::{
    backup::BackupSchedule,
    certificate::{Authority, CertificateSettings, HostCertificate, Issued},
    command::ClusterAction,
    condition::{Condition, ConditionKind, RecordedCondition},
    event::EventKind,
    fleet::{FleetAction, RegisteredGateway},
    health::HealthState,
    repository::Bundle,
    server::{ServerAction, Servers},
    token::{Grant, TokenAction},
};
use swell_values::{
    digest::Digest,
    ids::{GatewayId, TokenId},
    principal::Role,
    service::ServedServices,
    subject::Subject,
    testing::name,
    units::{ByteSize, Millis},
};
use swell_wire::routing::messages::ExpiringFile;

use super::{tracker::RECORDS_OF_KIND_MAX, *};
use crate::{
    control_plane::server::health::{ServerReport, Survey},
    monitoring::health::DeploymentHealth,
    testing::{FILE, World, server_info},
};

const DAY_SECS: u64 = 86_400;

/// A cluster whose leader checks once a second.
struct Watched {
    world: World,
    tracker: ConditionTracker,
    second: u64,
}

impl Watched {
    fn new() -> Self {
        Self { world: World::new(), tracker: ConditionTracker::default(), second: 0 }
    }

    /// Finds `found` for this many seconds, and returns the events.
    fn find(&mut self, found: &[Condition], seconds: u64) -> Vec<EventKind> {
        let mut events = Vec::new();
        for _ in 0..seconds {
            self.second += 1;
            let recorded = RecordedCondition::all(&self.world.tables).unwrap();
            let now = Millis::from_secs(self.second);
            let Some(action) = self.tracker.step(&recorded, found.to_vec(), now) else { continue };
            events.extend(self.world.ok(action.clone()).events.iter().map(|event| event.kind));
            assert!(self.world.ok(action).events.is_empty(), "a repeated command says nothing");
        }
        events
    }
}

fn condition(kind: ConditionKind, count: u64) -> Condition {
    Condition {
        id: "one".into(),
        kind,
        subject: Subject::Cluster,
        pipeline: None,
        count,
        summary: String::new(),
        detail: None,
        remedy: String::new(),
        cause: None,
    }
}

fn kinds_after(world: &World, seconds: u64) -> Vec<&'static str> {
    let found = find_in_state(&world.tables, world.now.plus(Millis::from_secs(seconds))).unwrap();
    found.iter().map(|finding| finding.kind.name()).collect()
}

fn register(world: &mut World, id: &str, name: &str, serves: ServedServices) {
    world.ok(FleetAction::RegisterGateway { id: GatewayId(id.into()), name: name.into(), serves });
}

fn lose(world: &mut World, id: &str) {
    world.ok(FleetAction::ForgetGateways { gateways: vec![GatewayId(id.into())] });
}

fn create_token(world: &mut World, secret: &str, role: Role, days: u64) -> TokenId {
    let hash = Digest::of(secret.as_bytes());
    let grant = Grant { role, name: "edge".into(), target: None, environments: None };
    let lifetime = Millis::from_secs(days * DAY_SECS);
    world.ok(TokenAction::Create { hash, grant: grant.into(), lifetime, why: None });
    TokenId::of(&hash)
}

#[test]
fn kinds_are_listed_in_order_under_the_names_that_the_api_uses() {
    for (place, kind) in ConditionKind::ALL.iter().enumerate() {
        assert_eq!(*kind as usize, place);
        assert_eq!(serde_json::json!(kind), kind.name());
    }
}

#[test]
fn restart_notifies_nobody_and_a_short_recovery_ends_nothing() {
    let mut cluster = Watched::new();
    let lost = [condition(ConditionKind::ServerLost, 1)];
    for _ in 0..3 {
        assert_eq!(cluster.find(&lost, 25), []);
        assert_eq!(cluster.find(&[], 1), []);
    }

    assert_eq!(cluster.find(&lost, 100), [EventKind::ConditionBegun]);
    assert_eq!(cluster.find(&[], 8), []);
    assert_eq!(cluster.find(&lost, 100), []);
    assert_eq!(cluster.find(&[], 12), [EventKind::ConditionEnded]);
}

#[test]
fn condition_notifies_again_of_each_new_cause_up_to_a_bound() {
    let mut cluster = Watched::new();
    let mut notifications_of = |cause: &str| {
        let cause = Some(cause.to_owned());
        cluster
            .find(&[Condition { cause, ..condition(ConditionKind::RequestsFailing, 1) }], 15)
            .len()
    };
    let counts = ["a", "b", "a", "c", "d", "e"].map(&mut notifications_of);
    assert_eq!(counts, [1, 1, 0, 1, 1, 0]);
}

#[test]
fn new_leader_neither_repeats_a_condition_nor_ends_it_before_machines_reconnect() {
    let mut cluster = Watched::new();
    let full = [condition(ConditionKind::DiskFull, 1)];
    assert_eq!(cluster.find(&full, 20), [EventKind::ConditionBegun]);

    cluster.tracker = ConditionTracker::default();
    assert_eq!(cluster.find(&[], 45), []);
    assert_eq!(cluster.find(&full, 100), []);

    cluster.tracker = ConditionTracker::default();
    assert_eq!(cluster.find(&[], 62), [EventKind::ConditionEnded]);
}

#[test]
fn condition_notifies_again_only_when_it_is_worse_than_ever() {
    let mut cluster = Watched::new();
    let mut becomes = |kind, count| cluster.find(&[condition(kind, count)], 40);
    assert_eq!(becomes(ConditionKind::ServiceShort, 1), [EventKind::ConditionBegun]);
    assert_eq!(becomes(ConditionKind::ServiceDown, 1), [EventKind::ConditionWorsened]);
    assert_eq!(becomes(ConditionKind::ServiceShort, 1), []);
    assert_eq!(becomes(ConditionKind::ServiceDown, 1), []);
    assert_eq!(becomes(ConditionKind::ServiceDown, 2), [EventKind::ConditionWorsened]);
}

#[test]
fn storm_of_one_kind_is_bounded_and_hides_no_other_kind() {
    let down = |number: u32| Condition {
        id: number.to_string(),
        ..condition(ConditionKind::ServiceDown, 1)
    };
    let mut found: Vec<_> = (0..2000).map(down).collect();
    found.push(condition(ConditionKind::BackupFailed, 1));
    assert_eq!(Watched::new().find(&found, 30).len(), RECORDS_OF_KIND_MAX + 1);
}

#[test]
fn any_number_of_unreachable_targets_is_one_condition() {
    let (mut world, file) = World::with_fleet(200, FILE);
    world.deployed(1, &file);
    assert!(kinds_after(&world, 0).is_empty());

    world.connect(1, &(0..5).collect());
    assert_eq!(kinds_after(&world, 0), ["targets-unreachable"]);
    world.connect(1, &Default::default());
    assert_eq!(kinds_after(&world, 0), ["service-unknown", "targets-unreachable"]);
}

#[test]
fn deployment_is_unknown_while_all_of_its_own_gateways_are_away() {
    let (mut world, file) = World::with_fleet(2, FILE);
    world.deployed(1, &file);
    let state = |world: &World| {
        DeploymentHealth::of(&world.tables, &world.deployment(), &world.members()).unwrap().state()
    };
    let staging = || ServedServices::Environments([name("staging")].into());
    register(&mut world, "1", "test", staging());
    lose(&mut world, "1");
    assert_eq!(state(&world), HealthState::Healthy, "it never had a gateway");

    register(&mut world, "1", "test", staging());
    register(&mut world, "2", "edge", ServedServices::All);
    lose(&mut world, "2");
    assert_eq!(state(&world), HealthState::Unknown);
    assert_eq!(kinds_after(&world, 0), ["no-gateway", "gateway-lost"]);

    register(&mut world, "3", "edge", ServedServices::All);
    assert_eq!(world.tables.records::<RegisteredGateway>().count(), 2, "it came with a new disk");
    assert_eq!(state(&world), HealthState::Healthy);

    lose(&mut world, "3");
    world.ok(FleetAction::RemoveGateway { name: "edge".into() });
    assert!(kinds_after(&world, 0).is_empty());
    assert_eq!(world.refused(FleetAction::RemoveGateway { name: "edge".into() }), "not_found");
}

#[test]
fn gateway_is_lost_when_its_last_token_is_revoked() {
    let mut world = World::new();
    register(&mut world, "1", "edge", ServedServices::All);
    let old = create_token(&mut world, "old", Role::Gateway, 365);
    let new = create_token(&mut world, "new", Role::Gateway, 365);

    world.ok(TokenAction::Revoke { token: old, why: None });
    assert!(kinds_after(&world, 0).is_empty());
    world.ok(TokenAction::Revoke { token: new, why: None });
    assert!(world.tables.records::<RegisteredGateway>().all(|gateway| gateway.is_lost));
}

#[test]
fn only_tokens_that_the_cluster_depends_on_are_reported_before_they_expire() {
    let cases = [
        (Role::Runner, 90, 1),
        (Role::Admin, 90, 1),
        (Role::Admin, 2, 0),
        (Role::Developer, 90, 0),
    ];
    for (role, days, expected) in cases {
        let mut world = World::new();
        create_token(&mut world, "secret", role, days);
        assert!(kinds_after(&world, 0).is_empty());
        assert_eq!(kinds_after(&world, (days - 1) * DAY_SECS).len(), expected, "{role} {days}");
    }
}

#[test]
fn certificate_expires_soon_only_after_its_renewal_was_due() {
    for (days, fine_until, reported_from) in [(90, 75, 77), (6, 4, 5)] {
        let mut world = World::new();
        let authority =
            Authority { directory: String::new(), ca: None, email: None, binding: None };
        let not_after = world.now.plus(Millis::from_secs(days * DAY_SECS));
        let issued = Issued {
            chain: String::new(),
            sealed_key: Vec::new(),
            not_before: world.now,
            not_after,
        };
        world.put(&HostCertificate {
            host: name("shop.test"),
            settings: CertificateSettings {
                environment: name("production"),
                gateways: Default::default(),
                authority,
            },
            account: None,
            issued: Some(issued),
            is_requested: false,
            failure: None,
            revision: 1,
        });

        assert!(kinds_after(&world, fine_until * DAY_SECS).is_empty());
        assert_eq!(kinds_after(&world, reported_from * DAY_SECS), ["certificate-expiring"]);
    }
}

#[test]
fn backup_is_overdue_until_its_schedule_is_withdrawn() {
    let mut world = World::new();
    world.ok(ServerAction::Found { server: 1, info: server_info(1).into() });
    let schedule =
        BackupSchedule { every: Millis::from_secs(DAY_SECS), due_at: world.now, failure: None };
    world.ok(ClusterAction::RecordBackupSchedule { server: 1, schedule: Some(schedule) });
    assert!(kinds_after(&world, 5 * 3600).is_empty());
    assert_eq!(kinds_after(&world, 7 * 3600), ["backup-overdue"]);

    world.ok(ClusterAction::RecordBackupSchedule { server: 1, schedule: None });
    assert!(kinds_after(&world, 7 * 3600).is_empty());
}

#[test]
fn faults_that_the_servers_cannot_repair_are_conditions() {
    let mut world = World::new();
    world.ok(ServerAction::Found { server: 1, info: server_info(1).into() });
    let mut servers = Servers::load(&world.tables).unwrap();
    let bundle = Bundle {
        repository: name("shop"),
        number: 0,
        digest: Digest::default(),
        size: ByteSize(1),
    };
    world.put(&bundle);
    let report = ServerReport {
        applied: None,
        is_in_touch: true,
        is_stopping: false,
        is_fetching_events: false,
    };
    let file = ExpiringFile { path: "shop.pem".into(), not_after: world.now };
    let observed = LeaderObservations {
        survey: Survey { servers: servers.clone(), reports: [(1, Ok(report))].into() },
        full_disks: Default::default(),
        is_snapshot_damaged: true,
        missing_bundles: vec![bundle],
        expiring_files: [("edge-1".to_owned(), file.clone()), ("edge-2".to_owned(), file)].into(),
    };
    let found = find_observed(&world.tables, &observed).unwrap();
    let kinds: Vec<_> = found.iter().map(|finding| finding.kind.name()).collect();
    assert_eq!(
        kinds,
        ["server-behind", "snapshot-damaged", "repository-damaged", "certificate-file-expiring"]
    );

    servers.members.get_mut(&1).unwrap().is_out_of_space = true;
    world.put(&servers);
    let why = Some("a segment is missing".into());
    world.ok(ClusterAction::RecordActorFailure { subject: Subject::Archive, why });
    assert_eq!(kinds_after(&world, 0), ["actor-failing", "server-full"]);
}
