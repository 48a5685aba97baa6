//! Tests the verdicts of gates in large fleets, and when targets fail, leave, die or return.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::{BuildAction, Phase},
    fleet::{FleetAction, observation::Progress},
    gate::Gate,
    rollout::{Evidence, Purpose, RolloutAction, RolloutState, Verdict, WaitReason},
};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    subject::Subject,
    testing::name,
    units::Millis,
};

use super::{
    builds::failed,
    waits::{LATE, decide, sample, set, verdict, waits},
};
use crate::{rollout::planning::planned, testing::*};

/// `count` targets that run a release, and a rollout to a second release whose pipeline file has
/// `deploy` in place of the usual waves.
fn rollout(count: u32, deploy: &str) -> (World, RolloutId, ReleaseId) {
    let text = FILE.replace("waves = [1, \"50%\", \"100%\"]\n", deploy);
    let file = PipelineFile::parse(&text).unwrap();
    let (mut world, _) = World::with_fleet(count, FILE);
    world.deployed(1, &file);
    let release = world.release(2, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    (world, id, release)
}

/// Applies the leader's next decision, with all targets connected.
fn step(world: &mut World, id: RolloutId, elapsed_secs: u64) {
    world.ok(decide(world, id, &world.members(), &set([]), elapsed_secs).action.unwrap());
}

#[test]
fn max_failures_share_is_of_attempted_targets_and_never_a_whole_wave() {
    let all = set(0..200);
    let none = set([]);
    for (waves, may_fail, failing) in
        [("1", "\"2%\"", 1), ("10", "\"2%\"", 1), ("1", "3", 1), ("3", "3", 3)]
    {
        let (mut world, id, release) =
            rollout(200, &format!("waves = [{waves}, \"100%\"]\nmax_failures = {may_fail}\n"));
        world.change_wave(id);
        let canaries: Vec<u32> = world.wave_targets(id).iter().collect();
        for (place, canary) in canaries.iter().enumerate() {
            let progress = if place < failing { Progress::Failed } else { Progress::Healthy };
            world.report(*canary, Some(&release), progress, true);
        }

        let next = decide(&world, id, &all, &none, 1);
        assert!(
            matches!(
                verdict(&next),
                Some((
                    Verdict::Fail,
                    Evidence::TooManyFailures { .. } | Evidence::NoneHealthy { .. }
                ))
            ),
            "{waves} {may_fail}: {next:?}"
        );

        assert!(
            world.judge(id, Verdict::Pass).is_err(),
            "{waves} {may_fail}: nor does anyone else pass it"
        );
    }

    let (mut world, id, release) = rollout(200, "waves = [50, \"100%\"]\nmax_failures = \"2%\"\n");
    world.change_wave(id);
    for (place, canary) in world.wave_targets(id).iter().enumerate() {
        world.report(
            canary,
            Some(&release),
            if place == 7 { Progress::Failed } else { Progress::Healthy },
            true,
        );
    }

    assert!(
        matches!(verdict(&decide(&world, id, &all, &none, 1)), Some((Verdict::Pass, _))),
        "one of fifty may"
    );
}

#[test]
fn target_that_left_takes_nothing_of_the_unavailability_budget() {
    let (mut world, id, release) = rollout(4, "strategy = \"rolling\"\nmax_unavailable = 1\n");
    let all = set(0..4);
    let none = set([]);
    world.ok(decide(&world, id, &all, &none, 0).action.unwrap());
    assert_eq!(world.rollout(id).sets.changed, set([0]));

    world.report(0, Some(&release), Progress::Healthy, true);
    world.leave(0);
    world.report(0, None, Progress::Stopped, false);
    let next = decide(&world, id, &all, &none, LATE);
    assert_eq!(
        next.action,
        Some(RolloutAction::AssignTargets { rollout: id, targets: set([1]), left_out: none })
    );
    world.ok(next.action.unwrap());
}

#[test]
fn wave_does_not_pass_on_reports_of_targets_that_are_lost() {
    let (mut world, id, release) = rollout(9, "waves = [3, \"100%\"]\n");
    world.change_wave(id);
    let canaries: Vec<u32> = world.wave_targets(id).iter().collect();
    canaries
        .iter()
        .for_each(|canary| world.report(*canary, Some(&release), Progress::Healthy, true));
    world.judge(id, Verdict::Pass).unwrap();
    assert_eq!(world.rollout(id).gate, Gate::Bake);

    world.pass_checks(id).unwrap();
    let dead = set(canaries[..2].iter().copied());
    let next = decide(&world, id, &(set(0..9) - &dead), &dead, LATE);
    assert_eq!(*waits(&next), WaitReason::HealthyTargetsLost { targets: sample(dead) });

    let back = decide(&world, id, &set(0..9), &set([]), LATE);
    assert!(
        matches!(
            verdict(&back),
            Some((Verdict::Pass, Evidence::Baked { healthy: 3, changed: 3, .. }))
        ),
        "{back:?}"
    );
}

#[test]
fn target_missed_by_its_wave_is_changed_and_judged_with_a_later_one() {
    let (mut world, id, release) = rollout(6, "waves = [3, \"100%\"]\n");
    let first: Vec<u32> = world.wave_targets(id).iter().collect();
    let off = set([first[0]]);
    let all = set(0..6);
    let none = set([]);
    world.ok(decide(&world, id, &(&all - &off), &off, 0).action.unwrap());
    for target in &first[1..] {
        world.report(*target, Some(&release), Progress::Healthy, true);
    }
    for _ in 0..2 {
        world.pass_checks(id).unwrap();
        world.ok(decide(&world, id, &(&all - &off), &off, LATE).action.unwrap());
    }

    assert_eq!((world.rollout(id).wave, world.rollout(id).sets.left_out), (1, off.clone()));
    // The target is back. The second wave assigns it the release, and does not pass without it.
    world.ok(decide(&world, id, &all, &none, 0).action.unwrap());
    assert!(off.is_subset(&world.rollout(id).sets.changed));

    for target in world.rollout(id).plan.waves[1].targets.clone() {
        world.report(target, Some(&release), Progress::Healthy, true);
    }
    let next = decide(&world, id, &all, &none, 1);
    assert!(
        matches!(waits(&next), WaitReason::Convergence { targets, .. } if *targets == sample(off.clone())),
        "{next:?}"
    );
    world.report(first[0], Some(&release), Progress::Healthy, true);
    assert!(matches!(verdict(&decide(&world, id, &all, &none, 1)), Some((Verdict::Pass, _))));
}

#[test]
fn irreversible_release_is_promoted_past_a_target_that_failed() {
    let (mut world, id, release) = rollout(6, "waves = [1, \"100%\"]\nirreversible = true\n");
    let promote = RolloutAction::Promote { rollout: id, force: true, why: Some("we know".into()) };
    let all = set(0..6);
    let next = |world: &World| decide(world, id, &all, &set([]), 0);
    world.change_wave(id);

    let canary = world.wave_targets(id).min().unwrap();
    world.report(canary, Some(&release), Progress::Failed, false);
    world.ok(next(&world).action.unwrap());
    assert!(world.rollout(id).paused.is_some(), "a person decides");

    world.ok(promote.clone());
    assert!(matches!(waits(&next(&world)), WaitReason::Bake { .. }));
    world.pass_checks(id).unwrap();
    let baked = decide(&world, id, &all, &set([]), LATE);
    assert!(
        matches!(waits(&baked), WaitReason::NoTargetsHealthy { .. }),
        "there was nothing to watch: {baked:?}"
    );

    world.ok(promote);
    world.change_wave(id);
    world
        .wave_targets(id)
        .iter()
        .for_each(|target| world.report(target, Some(&release), Progress::Healthy, true));
    assert!(matches!(verdict(&next(&world)), Some((Verdict::Pass, _))));

    world.report(canary, Some(&release), Progress::Healthy, true);
    world.report(canary, Some(&release), Progress::Unhealthy, false);
    assert!(
        matches!(verdict(&next(&world)), Some((Verdict::Fail, _))),
        "it had recovered: this is another failure"
    );
}

#[test]
fn irreversible_release_that_fails_in_the_middle_of_a_wave_goes_on_when_promoted() {
    for (progress, elapsed_secs) in [(Progress::Failed, 0), (Progress::Starting, LATE)] {
        let (mut world, id, release) =
            rollout(4, "strategy = \"rolling\"\nmax_unavailable = 2\nirreversible = true\n");
        step(&mut world, id, 0);
        world.report(0, Some(&release), progress, false);
        world.report(1, Some(&release), Progress::Healthy, true);
        step(&mut world, id, elapsed_secs);
        assert!(world.rollout(id).paused.is_some());

        world.ok(RolloutAction::Promote {
            rollout: id,
            force: true,
            why: Some("its disk is bad".into()),
        });
        assert_eq!(world.rollout(id).sets.accepted, set([0]));
        for target in [2, 3] {
            step(&mut world, id, elapsed_secs);
            assert_eq!(
                world.rollout(id).sets.changed,
                set(0..=target),
                "the failed target still counts as unavailable"
            );
            world.report(target, Some(&release), Progress::Healthy, true);
        }
        step(&mut world, id, 0);
        assert_eq!(world.rollout(id).state, RolloutState::Deployed);
        assert!(!world.rollout(id).has_failed_a_gate(), "a person overrode the verdict");
    }
}

#[test]
fn one_forced_promotion_covers_the_failed_targets_and_those_that_never_start() {
    let (mut world, id, release) =
        rollout(4, "strategy = \"rolling\"\nmax_unavailable = 3\nirreversible = true\n");
    step(&mut world, id, 0);
    world.report(0, Some(&release), Progress::Failed, false);
    world.report(2, Some(&release), Progress::Healthy, true);
    step(&mut world, id, 0);
    world.ok(RolloutAction::Promote { rollout: id, force: true, why: Some("we know".into()) });

    step(&mut world, id, LATE);
    world.report(3, Some(&release), Progress::Healthy, true);
    step(&mut world, id, LATE);
    assert_eq!(world.rollout(id).state, RolloutState::Deployed);
}

#[test]
fn aborted_redeploy_of_the_stable_release_does_not_quarantine_it() {
    let (mut world, file) = World::with_fleet(4, FILE);
    let good = world.deployed(1, &file);
    let id = world.start(&good, Purpose::Deploy).unwrap();
    world.change_wave(id);
    world.ok(RolloutAction::Abort { rollout: id, why: Some("a mistake".into()) });
    assert_eq!(world.rollout(id).state, RolloutState::RollingBack);
    assert!(world.deployment().quarantined.is_empty());
}

#[test]
fn rollback_deadline_is_that_of_the_slower_release() {
    let health = |timeout: &str| {
        FILE.replace(
            "http = \"/healthz\" }",
            &format!("http = \"/healthz\", start_timeout = \"{timeout}\" }}"),
        )
    };
    let slow = PipelineFile::parse(&health("10m")).unwrap();
    let fast = PipelineFile::parse(&health("10s")).unwrap();
    let (mut world, _) = World::with_fleet(4, FILE);
    world.deployed(1, &slow);

    let release = world.release(2, &fast);
    let settings =
        planned(&world.tables, &name("production"), &release, Purpose::Deploy).unwrap().settings;
    assert!(settings.rollback_deadline > Millis::from_secs(600), "{settings:?}");
}

#[test]
fn rebuilt_old_commit_does_not_replace_a_newer_release() {
    let text = FILE.replace("[deploy.production]\n", "[deploy.production]\nauto = [\"main\"]\n");
    let (mut world, file) = World::with_fleet(2, &text);
    let old = world.request(1);
    world.ok(BuildAction::Assign { build: old, runner: name("r1") });
    world.ok(BuildAction::Acknowledge { build: old, attempt: 1, unisolated: None });
    world.ok(BuildAction::EndAttempt {
        build: old,
        attempt: 1,
        end: failed(Phase::Test),
        log: None,
    });

    let newer = world.release(2, &file);
    let by_itself = world.deployment().next.unwrap();
    world.begin(by_itself);
    world.complete(by_itself);

    let Subject::Build(again) = world.ok(BuildAction::Retry { build: old }).outcome.subject else {
        panic!("not a build")
    };
    world.built(again, 1, &file);
    assert_eq!(
        (world.deployment().stable, world.deployment().open_rollouts().count()),
        (Some(newer), 0)
    );
    assert!(
        world.story().iter().any(|event| event.contains("release.deploy-skipped")),
        "and it is said"
    );
}

#[test]
fn rollback_fails_by_a_target_that_failed_before_it_was_lost() {
    let (mut world, forward, _) = rollout(2, "");
    let stable = world.rollout(forward).head.stable.unwrap();
    let back = world.start(&stable, Purpose::Rollback).unwrap();
    world.change_wave(back);
    world.report(0, Some(&stable), Progress::Healthy, true);
    world.report(1, Some(&stable), Progress::Failed, false);
    let next = decide(&world, back, &set([0]), &set([1]), 1);
    assert!(matches!(verdict(&next), Some((Verdict::Fail, _))), "{next:?}");
}

#[test]
fn rollback_that_has_failed_takes_no_further_step_for_lost_targets() {
    let (mut world, forward, _) = rollout(3, "");
    let stable = world.rollout(forward).head.stable.unwrap();
    let back = world.start(&stable, Purpose::Rollback).unwrap();
    world.ok(RolloutAction::AssignTargets {
        rollout: back,
        targets: set([0, 1]),
        left_out: set([]),
    });
    world.report(0, Some(&stable), Progress::Healthy, true);
    world.report(1, Some(&stable), Progress::Failed, false);
    let next = decide(&world, back, &set([0]), &set([1, 2]), 1);
    assert!(matches!(verdict(&next), Some((Verdict::Fail, _))), "{next:?}");
}

#[test]
fn rollback_that_left_a_target_out_fails_by_one_that_failed() {
    let (mut world, forward, _) = rollout(3, "");
    let stable = world.rollout(forward).head.stable.unwrap();
    let back = world.start(&stable, Purpose::Rollback).unwrap();
    world.ok(FleetAction::Cordon { name: name("web-2"), why: "repair".into() });
    step(&mut world, back, 0);
    world.report(0, Some(&stable), Progress::Healthy, true);
    world.report(1, Some(&stable), Progress::Failed, false);
    step(&mut world, back, 1);
    assert_eq!(world.rollout(back).state, RolloutState::Failed);
}

#[test]
fn evidence_of_a_passing_wave_counts_healthy_failed_and_formerly_down_targets_apart() {
    let (mut world, id, release) = rollout(7, "waves = [6, \"100%\"]\nmax_failures = 2\n");
    let canaries: Vec<u32> = world.wave_targets(id).iter().collect();
    world.report(canaries[0], None, Progress::Unhealthy, false);
    world.change_wave(id);
    canaries[..3]
        .iter()
        .for_each(|canary| world.report(*canary, Some(&release), Progress::Failed, false));
    canaries[3..]
        .iter()
        .for_each(|canary| world.report(*canary, Some(&release), Progress::Healthy, true));

    let converged = Evidence::Converged { healthy: 3, failed: 2, down_before: 1, left_out: 0 };
    let baked = Evidence::Baked { healthy: 3, changed: 6, duration: Millis::from_secs(10) };
    for evidence in [converged, baked] {
        world.pass_checks(id).unwrap();
        let next = decide(&world, id, &set(0..7), &set([]), 10);
        assert_eq!(verdict(&next), Some((Verdict::Pass, &evidence)));
        world.ok(next.action.unwrap());
    }
}

#[test]
fn wave_passes_with_as_many_healthy_targets_lost_as_may_fail() {
    let (mut world, id, release) = rollout(3, "waves = [\"100%\"]\nmax_failures = 1\n");
    world.change_wave(id);
    (0..3).for_each(|target| world.report(target, Some(&release), Progress::Healthy, true));
    assert!(matches!(
        verdict(&decide(&world, id, &set(1..3), &set([0]), 1)),
        Some((Verdict::Pass, _))
    ));
    assert_eq!(
        *waits(&decide(&world, id, &set([2]), &set(0..2), 1)),
        WaitReason::HealthyTargetsLost { targets: sample(0..2) }
    );
}

/// A rollout to two targets whose canary has passed. Returns the canary, and the target of the
/// second wave.
fn past_the_canary() -> (World, RolloutId, u32, u32) {
    let (mut world, id, release) = rollout(2, "waves = [1, \"100%\"]\n");
    let canary = world.wave_targets(id).min().unwrap();
    world.change_wave(id);
    world.report(canary, Some(&release), Progress::Healthy, true);
    world.judge(id, Verdict::Pass).unwrap();
    world.judge(id, Verdict::Pass).unwrap();
    (world, id, canary, 1 - canary)
}

#[test]
fn later_wave_passes_when_all_of_its_targets_left() {
    let (mut world, id, _, last) = past_the_canary();
    world.leave(last);
    assert!(matches!(
        verdict(&decide(&world, id, &set(0..2), &set([]), 0)),
        Some((Verdict::Pass, _))
    ));
}

#[test]
fn later_wave_of_lost_targets_passes_only_while_a_healthy_target_is_connected() {
    let (mut world, id, canary, last) = past_the_canary();
    world.ok(RolloutAction::AssignTargets { rollout: id, targets: set([]), left_out: set([last]) });
    assert!(matches!(
        verdict(&decide(&world, id, &set([canary]), &set([last]), 0)),
        Some((Verdict::Pass, _))
    ));
    assert_eq!(
        *waits(&decide(&world, id, &set([]), &set(0..2), 0)),
        WaitReason::NoTargetsConnected { wave: 1 }
    );
}

#[test]
fn first_wave_does_not_pass_by_a_healthy_target_that_left() {
    let (mut world, id, release) = rollout(2, "waves = [\"100%\"]\n");
    world.ok(RolloutAction::AssignTargets { rollout: id, targets: set([0]), left_out: set([1]) });
    world.report(0, Some(&release), Progress::Healthy, true);
    world.leave(0);
    assert_eq!(
        *waits(&decide(&world, id, &set([0]), &set([1]), 0)),
        WaitReason::NoTargetsConnected { wave: 0 }
    );
}
