//! Tests the contents of a rollout's events: the waves, the reason for each step, and the progress.

use std::collections::BTreeMap;

use swell_records::{
    event::{DataKey, Event, EventKind},
    fleet::{EnvironmentAction, observation::Progress},
    gate::Gate,
    rejection::Rejection,
    rollout::{Evidence, FailureCause, Purpose, RolloutAction, TargetSample, Verdict},
};
use swell_values::{ids::RolloutId, subject::Subject, testing::name, units::Millis};

use crate::testing::*;

/// The events of `kind`, in order.
fn events(world: &World, kind: EventKind) -> Vec<&Event> {
    world
        .applied
        .iter()
        .flat_map(|applied| &applied.events)
        .filter(|event| event.kind == kind)
        .collect()
}

/// The data and the reason of the newest event of `kind`. The data leaves out the pipeline, the
/// environment and the release.
fn said(world: &World, kind: EventKind) -> (BTreeMap<DataKey, &str>, Option<&str>) {
    let newest = events(world, kind).pop().unwrap();
    let place = [DataKey::Pipeline, DataKey::Environment, DataKey::Release];
    let data = newest.data.iter().filter(|(key, _)| !place.contains(key));
    (data.map(|(key, value)| (*key, value.as_str())).collect(), newest.why.as_deref())
}

/// A rollout whose canary was changed, on a fleet that runs a release.
fn begun() -> (World, RolloutId) {
    let (mut world, file) = World::with_fleet(4, FILE);
    world.deployed(1, &file);
    let release = world.release(2, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(id);
    (world, id)
}

/// Fails the current gate with `evidence`.
fn fail(world: &mut World, id: RolloutId, evidence: Evidence) {
    let rollout = world.rollout(id);
    world.ok(rollout.verdict_of(rollout.gate, Verdict::Fail, evidence));
}

fn failures(cause: Option<FailureCause>) -> Evidence {
    Evidence::TooManyFailures {
        failed: TargetSample { names: Vec::new(), count: 3 },
        max_failures: 2,
        cause,
    }
}

#[test]
fn events_count_the_waves_from_one() {
    let (mut world, file) = World::with_fleet(6, FILE);
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.complete(id);
    let waves = |kind| {
        events(&world, kind)
            .iter()
            .map(|event| event.data[&DataKey::Wave].clone())
            .collect::<Vec<_>>()
    };
    assert_eq!(waves(EventKind::RolloutTargetsAssigned), ["1", "2", "3"]);
    assert_eq!(waves(EventKind::RolloutGateJudged), ["1", "1", "2", "2", "3"]);
    assert_eq!(waves(EventKind::RolloutWaveStarted), ["2", "3"]);
}

#[test]
fn failing_verdict_is_in_the_events_of_the_gate_and_of_the_rollback() {
    let (mut world, id) = begun();
    fail(&mut world, id, failures(Some(FailureCause::Reported("exit 1".into()))));
    let evidence = [
        (DataKey::Reason, "too-many-failures"),
        (DataKey::Failed, "3"),
        (DataKey::MaxFailures, "2"),
    ];
    let gate = [(DataKey::Wave, "1"), (DataKey::Gate, "convergence")];
    let mut expected: BTreeMap<_, _> = evidence.into_iter().chain(gate).collect();
    assert_eq!(said(&world, EventKind::RolloutRollbackStarted), (expected.clone(), Some("exit 1")));
    expected.insert(DataKey::Verdict, "fail");
    assert_eq!(said(&world, EventKind::RolloutGateJudged), (expected, Some("exit 1")));
}

#[test]
fn failed_rollback_says_which_deadline_was_missed() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let first = world.deployed(1, &file);
    world.deployed(2, &file);
    let back = world.start(&first, Purpose::Rollback).unwrap();
    world.change_wave(back);
    fail(&mut world, back, failures(Some(FailureCause::Deadline(Millis(90_000)))));
    let (data, _) = said(&world, EventKind::RolloutFailed);
    assert_eq!((data[&DataKey::DeadlineMs], data[&DataKey::Wave]), ("90000", "1"));
}

#[test]
fn pause_and_abort_are_recorded_with_the_persons_words() {
    let (mut world, id) = begun();
    world.ok(RolloutAction::Pause { rollout: id, why: Some("lunch".into()) });
    assert_eq!(
        said(&world, EventKind::RolloutPaused),
        (BTreeMap::from([(DataKey::Reason, "requested")]), Some("lunch"))
    );
    world.ok(RolloutAction::Abort { rollout: id, why: Some("it burns".into()) });
    let (data, why) = said(&world, EventKind::RolloutRollbackStarted);
    assert_eq!((data[&DataKey::Reason], why), ("aborted", Some("it burns")));
}

#[test]
fn only_a_rollout_that_something_holds_up_is_called_blocked() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    assert_eq!(events(&world, EventKind::RolloutBlocked).len(), 0, "it waited for its plan alone");
    world.start(&release, Purpose::Deploy).unwrap();
    let holder = id.to_string();
    let at_work =
        BTreeMap::from([(DataKey::Reason, "rollout"), (DataKey::Rollout, holder.as_str())]);
    assert_eq!(said(&world, EventKind::RolloutBlocked), (at_work, None));
    world.ok(EnvironmentAction::Freeze { name: name("production"), why: "holiday".into() });
    world.start(&release, Purpose::Deploy).unwrap();
    let (data, why) = said(&world, EventKind::RolloutBlocked);
    assert_eq!((data[&DataKey::Reason], why), ("frozen", Some("holiday")));
}

#[test]
fn refused_rollouts_are_recorded_with_the_typed_rejection() {
    let nobody = || Rejection::NoTargets(Subject::Environment(name("production")));
    let (mut empty, file) = World::with_fleet(0, &format!("{FILE}auto = [\"main\"]\n"));
    empty.release(1, &file);
    let skipped = events(&empty, EventKind::ReleaseDeploySkipped)[0];
    assert_eq!((skipped.rejection.as_deref(), &skipped.why), (Some(&nobody()), &None));

    let (mut world, file) = World::with_fleet(2, FILE);
    let environment = name("production");
    let release = world.release(1, &file);
    let create = RolloutAction::Create {
        environment,
        release,
        purpose: Purpose::Deploy,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    };
    let Subject::Rollout(rollout) = world.ok(create).outcome.subject else {
        panic!("not a rollout")
    };
    world.ok(RolloutAction::Reject { rollout, rejection: Box::new(nobody()) });
    let canceled = events(&world, EventKind::RolloutCanceled)[0];
    assert_eq!((canceled.rejection.as_deref(), &canceled.why), (Some(&nobody()), &None));
}

#[test]
fn progress_of_a_rollback_counts_the_restored_targets() {
    let (mut world, id) = begun();
    let canary = world.wave_targets(id).min().unwrap();
    let release = world.rollout(id).head.release;
    world.report(canary, Some(&release), Progress::Healthy, true);
    let forward =
        BTreeMap::from([(DataKey::Changed, "1"), (DataKey::Healthy, "1"), (DataKey::Failed, "0")]);
    assert_eq!(said(&world, EventKind::RolloutProgressed), (forward, None));
    assert_eq!(world.rollout(id).gate, Gate::Convergence);
    world.ok(RolloutAction::Abort { rollout: id, why: Some("no".into()) });
    world.ok(RolloutAction::RevertTargets { rollout: id, targets: [canary].into() });
    let stable = world.rollout(id).head.stable;
    world.report(canary, stable.as_ref(), Progress::Healthy, true);
    assert_eq!(said(&world, EventKind::RolloutProgressed).0[&DataKey::Restored], "1");
}

#[test]
fn aborted_rollback_records_a_cleared_quarantine_only_where_it_had_left_the_stable_release() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let older = world.deployed(1, &file);
    let stable = world.deployed(2, &file);
    let newer = world.release(3, &file);
    world.start(&newer, Purpose::Deploy).unwrap();
    let cleared = [older, stable].map(|goal| {
        let mut world = world.clone();
        let rollout = world.start(&goal, Purpose::Rollback).unwrap();
        world.ok(RolloutAction::Abort { rollout, why: None });
        events(&world, EventKind::EnvironmentQuarantineCleared).len()
    });
    assert_eq!(cleared, [1, 0]);
}
