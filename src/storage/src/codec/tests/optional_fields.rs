//! Fills in fields that records leave out while they are empty, so that they get golden bytes too.

use swell_records::{
    build::cache::SavedCache,
    data::{Cause, Failure, FailureKind, Job, Mark, Method, Snapshot, Volume, Wal, Work},
    failing_requests::{FailingRequests, RequestFault},
    fleet::{
        Environment, RegisteredGateway, Target,
        observation::{Observation, Progress},
    },
    placement::{
        Absence, BoundData, Counts, Shortfall,
        state::{Demand, PlacedService, Placement, Scale},
    },
    protection::{Lineage, Sharing, Statement},
    release::Release,
    restore::{Detachment, HeldService, Restore},
    rollout::{Deployment, Healing, RolloutHead, RolloutTargets, Rotation},
    server::Servers,
    tables::{ReadTables, Record, Scan, Tables},
    task::TaskHistory,
};
use swell_rules::testing::World;
use swell_values::{
    digest::Digest,
    ids::{RolloutId, TaskId},
    principal::Principal,
    testing::name,
    units::{Millis, Timestamp},
};

/// Changes the first record of a table.
fn edit<R: Record>(world: &mut World, change: impl FnOnce(&mut R)) {
    let mut record = world.tables.scan::<R>(&Scan::all(), 1).unwrap().remove(0);
    change(&mut record);
    world.tables.put(&record).unwrap();
}

pub(super) fn fill(world: &mut World) {
    world.report(0, Some(&name("shop@1")), Progress::Healthy, true);
    edit(world, |seen: &mut Observation| {
        seen.report.instances[0].has_data = true;
        seen.report.instances[0].fails_probe = true;
    });
    edit(world, |target: &mut Target| {
        target.keeps_traffic = true;
        target.joined_labels = Some([("role".into(), "web".into())].into());
    });
    edit(world, |gateway: &mut RegisteredGateway| {
        gateway.disconnected_at = Some(Timestamp(7));
        gateway.is_lost = true;
    });
    edit(world, |environment: &mut Environment| environment.leaving = [1].into());
    edit(world, |servers: &mut Servers| servers.converted_after = Some(name("7.0")));
    edit(world, |restore: &mut Restore| restore.undeployed = [name("blog/staging")].into());

    fill_protection(world);
    edit(world, fill_volume);
    edit(world, fill_deployment);
    edit(world, |chunk: &mut RolloutTargets| chunk.sets.interrupted = chunk.sets.changed);
    edit(world, |rollout: &mut RolloutHead| {
        rollout.clearance.bakes_skipped = Some(statement());
        rollout.clearance.lifts_hold_of = Some(Timestamp(7));
        rollout.clearance.rotated_secrets = [name("db")].into();
    });
    edit(world, |history: &mut TaskHistory| {
        history.may_lack_migrations = true;
        history.skipped_migrations = vec![TaskId(7)];
    });
}

fn fill_protection(world: &mut World) {
    edit(world, |environment: &mut Environment| {
        environment.policy.protection.uploaders = ["ci".into()].into();
        environment.policy.shares_with = [(name("staging"), Sharing::Allowed)].into();
        environment.policy.generation = Some(7);
    });
    edit(world, |release: &mut Release| {
        release.uploaded_by = Some(statement().by);
        release.reconfigured_by = vec![statement().by];
        release.lineage = Lineage { admissions: Some(Default::default()), ..Lineage::default() };
    });
    edit(world, |cache: &mut SavedCache| cache.admissions = [(name("production"), 7)].into());
}

fn fill_deployment(deployment: &mut Deployment) {
    let fault = RequestFault::Release { number: 1, is_other_sound: true };
    deployment.failing =
        Some(FailingRequests { requests: 9, errors: 7, fault, ..Default::default() });
    deployment.rebooted_at = Some(Timestamp(7));
    deployment.healing =
        Some(Healing { round: 1, targets: [name("web-0")].into(), at: Timestamp(7) });
    deployment.hold = Some(statement());
    deployment.rotation = Some(Rotation {
        secrets: [name("db")].into(),
        request: statement(),
        allows_data_loss: false,
    });
    deployment.placement = placement();

    let held = HeldService {
        traffic_port: Some(name("http")),
        has_data: true,
        starts_in_place: true,
        exposure: None,
        fixed_ports: [].into(),
    };
    deployment.keepers = [0].into();
    deployment.detached = Some(Box::new(Detachment {
        stable: Some(name("shop@1")),
        services: [(name("web"), held)].into(),
        lost_secrets: [(name("db"), Timestamp(7))].into(),
        ..Detachment::default()
    }));
}

fn placement() -> Placement {
    let mut data = BoundData::default();
    data.bind(&[0, 1].into());
    let service = PlacedService {
        service: name("web"),
        demand: Demand {
            select: [].into(),
            instances: Some(1),
            has_data: true,
            has_fixed_port: false,
        },
        wanted: 2,
        placed: Counts::each(&[0].into(), 1),
        kept: Counts::each(&[1].into(), 1),
        shortfall: Some(Shortfall::DataAway { target: name("web-1"), absence: Absence::Drained }),
    };
    Placement {
        services: vec![service],
        data: [(name("web"), data)].into(),
        scales: [(name("web"), Scale { instances: 2, replaces: [Some(1)].into() })].into(),
    }
}

fn statement() -> Statement {
    Statement { by: Principal::system("test"), why: Some("an outage".into()), at: Timestamp(7) }
}

fn fill_volume(volume: &mut Volume) {
    let at = Timestamp(7);
    let mark = Mark { rollout: RolloutId(1), at, position: Some(8), application: None };
    volume.snapshots.push(Snapshot {
        number: 1,
        at,
        cause: Cause::Deploy(RolloutId(1)),
        method: Method::BaseBackup,
        root: Digest::of(b"root"),
        bytes: 9,
        pause: Millis(0),
        directories: ["pg".to_owned()].into(),
        target: name("web-1"),
        release: Some(name("shop+db@1")),
        application: Some(name("shop@1")),
        secrets: [(name("shop/db_password"), 1)].into(),
        undone_migrations: vec![TaskId(1)],
        wal: Some(Wal { head: None, end: 8, until: at, is_open: true, marks: vec![mark] }),
        safe_until: Some(at),
        damage: None,
    });
    volume.job = Some(Job { number: 2, target: 1, since: at, work: Work::Mark });
    volume.failure = Some(Failure { at, kind: FailureKind::TooSlow, why: "slow".into() });
}
