//! Tests how a rollout aggregates the reports of targets into counts and into evidence of failures.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    fleet::observation::{Progress, Report, TargetFailure},
    rollout::{Evidence, FAILURES_KEPT_MAX, FailureCause, Purpose, RolloutAction, RolloutCounts},
};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    testing::name,
};

use super::waits::{decide, set};
use crate::testing::*;

/// `count` targets that run a release, and a rollout that has changed all of them to another one.
fn changed(count: u32) -> (World, RolloutId, ReleaseId) {
    let file = PipelineFile::parse(&FILE.replace("[1, \"50%\", \"100%\"]", "[\"100%\"]")).unwrap();
    let (mut world, _) = World::with_fleet(count, FILE);
    world.deployed(1, &file);
    let release = world.release(2, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(id);
    (world, id, release)
}

/// Lets `target` report that it could not run its assigned release, for `reason`.
fn fail(world: &mut World, target: u32, reason: &str) {
    let failure = TargetFailure {
        service: None,
        missing_data: None,
        reason: reason.into(),
        hint: String::new(),
        exit: None,
        probe: None,
        output: String::new(),
        output_blob: None,
    };

    let report = Report {
        pipeline: name("shop"),
        environment: "production".parse().unwrap(),
        release: world.assigned(target),
        assigned_by: world.assigned_by(target),
        progress: Progress::Failed,
        serving: false,
        instances: Vec::new(),
        failure: Some(failure),
        switch: None,
    };
    let action = world.reports(vec![(target, report)]);
    world.ok(action);
}

/// The failures that the rollout keeps, each as the target, whether it was being reverted, and the
/// reason.
fn kept(world: &World, id: RolloutId) -> Vec<(u32, bool, String)> {
    world
        .rollout(id)
        .failures
        .into_iter()
        .map(|kept| (kept.target, kept.reverting, kept.failure.reason))
        .collect()
}

#[test]
fn counts_follow_targets_from_set_to_set() {
    let (mut world, id, release) = changed(3);
    let changed = RolloutCounts { changed: 3, ..Default::default() };
    assert_eq!(world.rollout(id).counts, changed);
    (0..2).for_each(|target| world.report(target, Some(&release), Progress::Healthy, true));
    world.report(2, Some(&release), Progress::Failed, false);
    assert_eq!(world.rollout(id).counts, RolloutCounts { healthy: 2, failed: 1, ..changed });

    world.report(1, Some(&release), Progress::Unhealthy, false);
    assert_eq!(world.rollout(id).counts, RolloutCounts { healthy: 1, failed: 2, ..changed });
    world.ok(RolloutAction::Abort { rollout: id, why: Some("no".into()) });
    world.ok(RolloutAction::RevertTargets { rollout: id, targets: (0..3).collect() });

    let stable = world.rollout(id).head.stable;
    (0..2).for_each(|target| world.report(target, stable.as_ref(), Progress::Healthy, true));
    world.report(1, stable.as_ref(), Progress::Unhealthy, false);
    let reverted = RolloutCounts {
        reverted: 3,
        changed_reverted: 3,
        healthy_reverted: 1,
        failed_reverted: 2,
        ..changed
    };

    assert_eq!(
        world.rollout(id).counts,
        RolloutCounts { healthy: 1, failed: 2, restored: 1, ..reverted }
    );
}

#[test]
fn first_failure_of_each_target_is_kept_in_each_direction() {
    let (mut world, id, release) = changed(3);
    fail(&mut world, 0, "exit 1");
    world.report(0, Some(&release), Progress::Healthy, true);
    fail(&mut world, 0, "exit 2");
    assert!(world.rollout(id).sets.failed.contains(0), "it fails again, whatever is known of it");
    fail(&mut world, 1, "no disk");
    let forward = [(0, false, "exit 1".to_owned()), (1, false, "no disk".to_owned())];
    assert_eq!(kept(&world, id), forward);
    world.ok(RolloutAction::Abort { rollout: id, why: Some("no".into()) });
    world.ok(RolloutAction::RevertTargets { rollout: id, targets: (0..3).collect() });
    fail(&mut world, 0, "exit 3");
    assert_eq!(kept(&world, id), [&forward[..], &[(0, true, "exit 3".to_owned())]].concat());
}

#[test]
fn failures_of_a_rollout_are_stored_also_without_a_new_verdict() {
    let (mut world, id, _) = changed(2);
    (0..2).for_each(|target| fail(&mut world, target, "exit 1"));
    let mut rollout = world.rollout(id);
    rollout.failures.remove(0);
    world.store(rollout);
    assert_eq!(kept(&world, id), [(1, false, "exit 1".to_owned())]);
}

#[test]
fn failures_beyond_those_that_are_kept_still_count() {
    let count = FAILURES_KEPT_MAX as u32 + 2;
    let (mut world, id, _) = changed(count);
    (0..count).for_each(|target| fail(&mut world, target, "exit 1"));
    assert_eq!(kept(&world, id).len(), FAILURES_KEPT_MAX);
    assert_eq!(world.rollout(id).counts.failed, u64::from(count));
}

#[test]
fn failing_verdict_names_the_first_failure_that_counts() {
    let (mut world, file) =
        World::with_fleet(4, &FILE.replace("[1, \"50%\", \"100%\"]", "[\"100%\"]"));
    let stable = world.deployed(1, &file);
    world.report(0, Some(&stable), Progress::Unhealthy, false);

    let release = world.release(2, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(id);
    let cause = |world: &World| match decide(world, id, &set(0..4), &set([]), 1).action {
        Some(RolloutAction::RecordVerdict {
            evidence: Evidence::TooManyFailures { cause, .. },
            ..
        }) => cause,
        other => panic!("{other:?}"),
    };

    fail(&mut world, 0, "it was down before");
    world.report(3, Some(&release), Progress::Failed, false);
    assert_eq!(cause(&world), None, "its agent did not say why");
    fail(&mut world, 1, "exit 1");
    fail(&mut world, 2, "exit 2");
    assert_eq!(cause(&world), Some(FailureCause::Reported("exit 1".into())));
}
