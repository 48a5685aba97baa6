//! The health of a deployment after its rollout, and the events that name what changed.

use swell_records::{
    event::{DataKey, EventKind},
    fleet::{
        FleetAction, LostTargets, ObservedTargets, connected,
        observation::{InstanceObserved, InstanceState, Progress, Report, TargetFailure},
    },
    health::{HealthState, TargetHealth},
    rollout::Purpose,
    tables::key,
};
use swell_values::{ids::ReleaseId, testing::name};

use super::waits::set;
use crate::{
    monitoring::health::{DeploymentHealth, ReleaseHealth},
    testing::*,
};

fn health(world: &World) -> DeploymentHealth {
    DeploymentHealth::of(&world.tables, &world.deployment(), &connected(&world.tables).unwrap())
        .unwrap()
}

fn crashed(release: &ReleaseId, restarts: u32, progress: Progress) -> Report {
    let serving = progress == Progress::Healthy;
    let instance = InstanceObserved {
        service: name("web"),
        release: release.clone(),
        environment: name("production"),
        ports: [].into(),
        state: if serving { InstanceState::Serving } else { InstanceState::Unhealthy },
        restarts,
        has_data: false,
        fails_probe: false,
        is_stalled: false,
        warnings: Vec::new(),
    };

    let failure = Some(TargetFailure {
        service: Some(name("web")),
        missing_data: None,
        reason: "it ended".into(),
        hint: String::new(),
        exit: Some("exit 7".into()),
        probe: None,
        output: String::new(),
        output_blob: None,
    });

    let pipeline = name("shop");
    let release = Some(release.clone());
    Report {
        pipeline,
        environment: "production".parse().unwrap(),
        release,
        assigned_by: None,
        progress,
        serving,
        instances: vec![instance],
        failure,
        switch: None,
    }
}

#[test]
fn health_follows_reports_and_presence_after_the_rollout() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let release = world.deployed(1, &file);
    let brief = |world: &World| {
        (health(world).state(), health(world).count(TargetHealth::Healthy), health(world).restarts)
    };
    assert_eq!(brief(&world), (HealthState::Healthy, 3, 0));

    world.report(0, Some(&release), Progress::Starting, false);
    assert_eq!(brief(&world), (HealthState::Starting, 2, 0));
    world.ok(world.reports(vec![(0, crashed(&release, 37, Progress::Unhealthy))]));
    assert_eq!(brief(&world), (HealthState::Degraded, 2, 37));

    world.connect(1, &set([0]));
    assert_eq!(
        brief(&world),
        (HealthState::Down, 0, 37),
        "the reports of those that are away are not believed"
    );

    world.connect(1, &set([]));
    assert_eq!(brief(&world), (HealthState::Unknown, 0, 37));
    world.connect(1, &set(0..3));
    world.ok(world.reports(vec![(0, crashed(&release, 38, Progress::Healthy))]));
    assert_eq!(brief(&world), (HealthState::Healthy, 3, 38));

    world.ok(world.reports(vec![(0, crashed(&release, 39, Progress::Healthy))]));
    assert_eq!(
        brief(&world),
        (HealthState::Healthy, 3, 39),
        "a restart counts also where nothing else changed"
    );
}

#[test]
fn each_target_has_one_health_and_targets_that_start_break_nothing() {
    let (mut world, file) = World::with_fleet(4, FILE);
    let release = world.deployed(1, &file);
    let state = |world: &World| (health(world).state(), health(world).state().is_broken());
    (0..4).for_each(|target| world.report(target, Some(&release), Progress::Starting, false));
    assert_eq!(state(&world), (HealthState::Starting, false));

    world.report(0, Some(&release), Progress::Healthy, true);
    world.report(2, Some(&release), Progress::Unhealthy, false);
    world.connect(1, &set(0..3));
    assert_eq!(state(&world), (HealthState::Degraded, true));

    let observed = ObservedTargets::load(&world.tables, 0, &name("shop/production")).unwrap();
    let all = [
        TargetHealth::Healthy,
        TargetHealth::Starting,
        TargetHealth::Unhealthy,
        TargetHealth::Unreachable,
    ];
    for (target, expected) in (0_u32..).zip(all) {
        assert_eq!(TargetHealth::of(&observed, target, target < 3), expected);
        assert_eq!(health(&world).targets(expected), set([target]));
    }
}

#[test]
fn release_counts_only_targets_that_it_reached() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let old = world.release(1, &file);
    let first = world.start(&old, Purpose::Deploy).unwrap();
    assert_eq!(health(&world).state(), HealthState::Stopped);

    world.complete(first);
    let new = world.release(2, &file);
    let id = world.start(&new, Purpose::Deploy).unwrap();
    world.change_wave(id);
    assert_eq!(
        health(&world).releases,
        [(old.clone(), ReleaseHealth { targets: 3, healthy: 3 })].into()
    );

    world.report(world.wave_targets(id).min().unwrap(), Some(&new), Progress::Failed, true);
    let expected = [
        (old, ReleaseHealth { targets: 2, healthy: 2 }),
        (new, ReleaseHealth { targets: 1, healthy: 0 }),
    ];
    let now = health(&world);
    assert_eq!(
        (now.state(), now.serving, now.releases),
        (HealthState::Degraded, 3, expected.into())
    );
}

#[test]
fn events_name_target_service_and_reason_once() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let release = world.deployed(1, &file);
    let mut events = |restarts, progress| {
        let events = world
            .ok(world.reports(vec![(0, crashed(&release, restarts, progress))]))
            .events
            .into_iter();
        let lines = events.map(|event| {
            format!(
                "{} {} {} {:?}",
                event.subject,
                event.data[&DataKey::Service],
                event.kind,
                event.why
            )
        });
        lines.collect::<Vec<_>>()
    };

    assert_eq!(
        events(0, Progress::Unhealthy),
        [r#"target/web-0 web instance.failed Some("it ended")"#]
    );
    assert_eq!(
        events(1, Progress::Unhealthy),
        [r#"target/web-0 web instance.restarted Some("exit 7")"#]
    );
    assert!(events(1, Progress::Unhealthy).is_empty());
    assert_eq!(events(1, Progress::Healthy), ["target/web-0 web instance.recovered None"]);
}

#[test]
fn crash_of_a_whole_fleet_makes_few_events_and_its_health_takes_few_reads() {
    let (mut world, file) = World::with_fleet(100, FILE);
    let release = world.deployed(1, &file);
    let events = world
        .ok(world.reports(
            (0..100).map(|target| (target, crashed(&release, 1, Progress::Unhealthy))).collect(),
        ))
        .events;
    assert_eq!((events.len(), events[20].kind), (21, EventKind::FleetInstancesChanged));
    assert_eq!(
        [&events[20].data[&DataKey::Failed], &events[20].data[&DataKey::Restarts]],
        ["90", "90"]
    );

    let counted = CountedReads::new(&world.tables);
    let health = DeploymentHealth::of(&counted, &world.deployment(), &set(0..100)).unwrap();
    assert_eq!((health.state(), health.restarts, counted.reads()), (HealthState::Down, 100, 4));
}

#[test]
fn lost_target_keeps_the_time_of_its_loss_until_it_returns() {
    let (mut world, _) = World::with_fleet(2, FILE);
    world.connect(1, &set([]));
    let first = world.ok(FleetAction::DeclareLost { targets: set([0]) }).events.remove(0);
    let second = world.ok(FleetAction::DeclareLost { targets: set([0, 1]) }).events.remove(0);
    assert_eq!(second.data[&DataKey::Targets], "web-1");
    world.connect(1, &set([1]));
    assert_eq!(world.get::<LostTargets>(key(0_u32)).since, [(0, first.at)].into());
}

#[test]
fn event_counts_the_lost_targets_that_returned_and_is_left_out_when_none_did() {
    let (mut world, _) = World::with_fleet(3, FILE);
    world.connect(1, &set([]));
    world.ok(FleetAction::DeclareLost { targets: set([1, 2]) });
    let mut said = |connected| {
        let event = world
            .connect(1, &connected)
            .events
            .into_iter()
            .find(|event| event.kind == EventKind::FleetLostTargetsChanged);
        event.map(|event| {
            [DataKey::Lost, DataKey::Returned, DataKey::Targets].map(|key| event.data[&key].clone())
        })
    };
    assert_eq!(said(set([0])), None);
    assert_eq!(said(set(0..3)).unwrap(), ["0", "2", "web-1, web-2"]);
}
