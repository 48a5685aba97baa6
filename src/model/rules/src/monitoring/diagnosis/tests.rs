//! Tests which cause comes first, and that a rollback is advised only on evidence.

use swell_analysis::{Outcome, Totals};
use swell_records::{
    event::EventKind,
    fleet::{
        FleetAction,
        observation::{
            InstanceWarning, Observation, Progress, Report, TargetFailure, observation_key,
        },
    },
    health::HealthState,
    remedy::Remedy,
    rollout::{Purpose, RolloutState},
    task::{TaskAction, TaskExit, TaskHistory},
};
use swell_values::{
    testing::name,
    units::{ByteSize, Millis},
};
use swell_wire::routing::traffic::{RecentTotals, RecentTraffic};

use super::{Cause, DeploymentHealth};
use crate::{
    monitoring::{condition::find_in_state, failing_requests::failing_change, remedy},
    rollout::decide::{Conditions, next},
    testing::World,
};

const APP: &str = "[service.web]\ncommand = ['web']\nports.http = 'auto'\nhealth.http = '/'\n";

/// Two targets that run the second release of `file`.
fn deployed_twice(file: &str) -> World {
    let (mut world, file) = World::with_fleet(2, file);
    world.deployed(1, &file);
    world.deployed(2, &file);
    world
}

fn causes(world: &World) -> Vec<&'static str> {
    world.diagnosis().causes.iter().map(Cause::name).collect()
}

fn remedies(world: &World) -> Vec<Remedy> {
    remedy::for_deployment(&world.tables, &world.deployment()).unwrap()
}

fn advises_rollback(world: &World) -> bool {
    remedies(world).iter().any(|remedy| matches!(remedy, Remedy::RollBack { .. }))
}

fn events_of(world: &World, kind: EventKind) -> usize {
    world.applied.iter().flat_map(|it| &it.events).filter(|event| event.kind == kind).count()
}

/// Lets the leader see that `shop@2` failed `errors` of 100 requests, so many `seconds` later.
fn measure(world: &mut World, seconds: u64, errors: u64) {
    world.now = world.now.plus(Millis::from_secs(seconds));
    let mut totals = Totals::default();
    (0..100).for_each(|at| totals.record(Outcome { failed: at < errors, latency_us: None }));
    let mut recent = RecentTotals::default();
    let release = Some(name("shop@2"));
    recent.add(&RecentTraffic {
        timeline: Default::default(),
        has_users: false,
        serves_what_failed: None,
        service: name("shop/production/web"),
        release,
        totals,
    });
    let change = failing_change(&world.tables, &world.deployment(), &recent, world.now).unwrap();
    change.into_iter().for_each(|change| drop(world.ok(change)));
}

/// Repeats the last report of target 0 with a failure of `web`, and with `change`.
fn report_failure(world: &mut World, exit: Option<&str>, change: impl FnOnce(&mut Report)) {
    let Observation { mut report, .. } = world.get(observation_key(&world.deployment().id(), 0));
    report.failure = Some(TargetFailure {
        service: Some(name("web")),
        missing_data: None,
        reason: "it does not answer".into(),
        hint: String::new(),
        exit: exit.map(str::to_owned),
        probe: Some("answered 500".into()),
        output: "no such table".into(),
        output_blob: None,
    });
    change(&mut report);
    world.ok(world.reports(vec![(0, report)]));
}

#[test]
fn rollback_is_advised_only_if_the_failures_follow_a_deploy() {
    let mut soon = deployed_twice(APP);
    let mut late = soon.clone();
    measure(&mut soon, 100, 50);
    assert_eq!(causes(&soon), ["release"]);
    assert!(advises_rollback(&soon));

    measure(&mut late, 86_400, 50);
    assert_eq!(causes(&late), ["unexplained"]);
    assert!(!advises_rollback(&late));
}

#[test]
fn silent_target_explains_failures_until_its_errors_have_left_the_counts() {
    let mut world = deployed_twice(APP);
    world.ok(FleetAction::RecordSilence { targets: [1].into() });
    measure(&mut world, 5, 50);
    assert_eq!(causes(&world), ["targets-away"]);
    assert!(!advises_rollback(&world));

    world.ok(FleetAction::RecordSilence { targets: [].into() });
    measure(&mut world, 30, 50);
    assert_eq!(causes(&world), ["outage-ended"]);
    assert!(!advises_rollback(&world));

    measure(&mut world, 60, 50);
    assert_eq!(causes(&world), ["release"]);
}

#[test]
fn instances_on_silent_targets_are_unknown() {
    let mut world = deployed_twice(APP);
    world.ok(FleetAction::RecordSilence { targets: [0, 1].into() });
    let health = DeploymentHealth::as_shown(&world.tables, &world.deployment()).unwrap();
    assert_eq!(health.state(), HealthState::Unknown);
}

#[test]
fn target_that_is_lost_for_long_does_not_hide_a_bad_release() {
    let mut world = deployed_twice(APP);
    world.connect(1, &[0].into());
    world.ok(FleetAction::DeclareLost { targets: [1].into() });
    measure(&mut world, 100, 50);
    assert_eq!(causes(&world)[0], "release");
}

#[test]
fn condition_counts_higher_when_many_more_requests_fail() {
    let mut world = deployed_twice(APP);
    let mut count_at = |errors| {
        measure(&mut world, 5, errors);
        find_in_state(&world.tables, world.now).unwrap()[0].count
    };
    assert_eq!([10, 12, 50, 100].map(&mut count_at), [1, 1, 2, 3]);
}

#[test]
fn memory_kill_warns_once_and_names_the_limit() {
    let mut world = deployed_twice(&format!("{APP}limits.memory = '80MiB'"));
    for restarts in [1, 2] {
        world.now = world.now.plus(Millis::from_secs(100));
        let exit = Some("signal 9 (out of memory)");
        report_failure(&mut world, exit, |report| report.instances[0].restarts = restarts);
    }

    let warnings = world.diagnosis().warnings;
    let [Cause::MemoryKill(kill)] = warnings.as_slice() else { panic!("{warnings:?}") };
    assert_eq!(kill.limit, Some(ByteSize(80 << 20)));
    assert_eq!(events_of(&world, EventKind::EnvironmentMemoryExhausted), 1);
    assert_eq!(remedies(&world), []);
}

#[test]
fn memory_kill_that_an_instance_survives_is_noted_when_its_count_rises() {
    let mut world = deployed_twice(APP);
    let mut times = Vec::new();
    for (restarts, kills) in [(0, 1), (1, 1), (1, 2)] {
        world.now = world.now.plus(Millis::from_secs(100));
        report_failure(&mut world, None, |report| {
            report.failure = None;
            report.instances[0].restarts = restarts;
            report.instances[0].warnings = vec![InstanceWarning::MemoryKills(kills)];
        });
        let warnings = world.diagnosis().warnings;
        let [Cause::MemoryKill(kill)] = warnings.as_slice() else { panic!("{warnings:?}") };
        times.push(kill.at);
    }
    assert!(times[0] == times[1] && times[1] < times[2], "{times:?}");
}

/// Makes the job `report` due.
fn schedule(world: &mut World) {
    let history = TaskHistory::load(&world.tables, &name("shop"), &name("production")).unwrap();
    let after = history.schedules["report"].served_until;
    world.now = world.now.plus(Millis::from_secs(60));
    world.ok(TaskAction::RunScheduled {
        environment: name("production"),
        pipeline: name("shop"),
        task: "report".into(),
        after,
        due: Ok(after.plus(Millis(1000))),
    });
}

fn with_job() -> String {
    format!("{APP}[task.report]\ncommand = ['report']\ncron = '* * * * *'")
}

#[test]
fn job_that_first_fails_on_a_new_release_is_its_fault_and_changes_nothing() {
    let (mut world, file) = World::with_fleet(1, &with_job());
    let run = |world: &mut World, status| {
        schedule(world);
        world.finish_run(TaskExit::Status(status));
    };
    let old = world.deployed(1, &file);
    run(&mut world, 0);
    world.deployed(2, &file);
    run(&mut world, 1);
    run(&mut world, 1);

    let warnings = world.diagnosis().warnings;
    let [Cause::JobFails { worked_on, .. }] = warnings.as_slice() else { panic!("{warnings:?}") };
    assert_eq!(*worked_on, Some(old));
    assert_eq!(events_of(&world, EventKind::EnvironmentJobBroken), 1);
    assert_eq!(remedies(&world), []);

    run(&mut world, 0);
    assert_eq!(world.diagnosis().warnings, []);
}

#[test]
fn job_on_a_lost_target_is_said_to_stand_still() {
    let mut world = deployed_twice(&with_job());
    schedule(&mut world);
    let run = world.start_run();
    world.connect(1, &[1].into());
    world.ok(FleetAction::DeclareLost { targets: [0].into() });
    world.ok(TaskAction::Advance { id: run });

    let stalled = Cause::JobStalled { name: "report".into(), run, target: name("web-0") };
    assert_eq!(world.diagnosis().warnings, [stalled]);
}

#[test]
fn running_migration_is_the_cause_of_requests_that_fail_meanwhile() {
    let mut world = deployed_twice(APP);
    let file =
        format!("{APP}[task.migrate]\ncommand = ['m']\n[deploy.production]\nbefore = 'migrate'");
    let release = world.release(3, &swell_pipeline_file::PipelineFile::parse(&file).unwrap());
    let rollout = world.start(&release, Purpose::Deploy).unwrap();
    world.drive(rollout);
    let run = world.start_run();
    measure(&mut world, 10, 50);

    assert_eq!(causes(&world), ["migration-running"]);
    assert_eq!(remedies(&world), [Remedy::CancelTask(run)]);
}

#[test]
fn release_that_hangs_in_place_has_a_hint_and_keeps_its_output_at_the_deadline() {
    let (mut world, file) = World::with_fleet(1, &APP.replace("'auto'", "80"));
    world.deployed(1, &file);
    let release = world.release(2, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(id);
    world.report(0, Some(&release), Progress::Starting, false);
    assert_eq!(remedies(&world), []);

    report_failure(&mut world, None, |_| ());
    assert_eq!(causes(&world), ["slow-start"]);
    assert_eq!(remedies(&world)[0], Remedy::Abort(id));

    let head = world.rollout(id).head;
    world.ok(head.watched_for(Millis(head.settings.batch_deadline.0 + 1)));
    let rollout = world.rollout(id);
    let seen = Conditions::from_state(&world.tables, &rollout, rollout.elapsed).unwrap();
    world.ok(next(&world.tables, &rollout, &seen).unwrap().action.unwrap());
    assert_eq!(world.rollout(id).state, RolloutState::RollingBack);
    assert_eq!(world.rollout(id).failures[0].failure.output, "no such table");
}
