//! Tests what a rollout does when the old release fails too.

use swell_records::{
    fleet::observation::{
        InstanceObserved, InstanceState, Observation, Progress, Report, TargetFailure,
        observation_key,
    },
    rollout::{Evidence, PauseReason, Purpose, RolloutAction, Verdict},
};
use swell_values::{ids::RolloutId, testing::name, units::Millis};

use crate::{
    rollout::decide::{Conditions, Next, next},
    testing::{FILE, World},
};

/// Changes the last report of `target`, whose instances of `web` now fail their probes.
fn fail_probe(world: &mut World, target: u32, change: impl FnOnce(&mut Report)) {
    let Observation { mut report, .. } =
        world.get(observation_key(&name("shop/production"), target));
    change(&mut report);
    for instance in &mut report.instances {
        instance.fails_probe = instance.service.as_str() == "web";
    }
    world.ok(world.reports(vec![(target, report)]));
}

/// A bake in which both releases fail on the canary, and the old one on `others` more targets.
fn outage(file: &str, targets: u32, others: usize) -> (World, RolloutId) {
    let (mut world, file) = World::with_fleet(targets, file);
    let old = world.deployed(1, &file);
    let new = world.release(2, &file);
    let id = world.start(&new, Purpose::Deploy).unwrap();
    let canary = world.wave_targets(id).min().unwrap();
    world.change_wave(id);
    world.report(canary, Some(&new), Progress::Healthy, true);
    world.judge(id, Verdict::Pass).unwrap();

    fail_probe(&mut world, canary, |report| {
        report.progress = Progress::Unhealthy;
        let web = report.instances.last().unwrap().clone();
        report.instances.push(InstanceObserved { release: old, state: InstanceState::Warm, ..web });
    });
    for target in (0..targets).filter(|target| *target != canary).take(others) {
        fail_probe(&mut world, target, |_| {});
    }
    (world, id)
}

#[test]
fn rollout_pauses_without_quarantine_while_both_releases_fail_their_probes() {
    for targets in [1, 4] {
        let (mut world, id) = outage(FILE, targets, 2);
        assert_eq!(world.drive(id), "paused");
        world.ok(RolloutAction::Resume { rollout: id });
        assert_eq!(world.drive(id), "paused", "they still fail");
        assert!(world.deployment().quarantined.is_empty());

        for target in 0..targets {
            world.report(target, world.assigned(target).as_ref(), Progress::Healthy, true);
        }
        world.ok(RolloutAction::Resume { rollout: id });
        assert_eq!(world.drive(id), "checks");
    }
}

#[test]
fn release_is_quarantined_if_the_old_one_answers_on_most_unchanged_targets() {
    let (mut world, id) = outage(FILE, 4, 1);
    assert_eq!(world.drive(id), "rolled-back");
    assert_eq!(world.deployment().quarantined.len(), 1);
}

#[test]
fn release_that_has_replaced_the_database_of_the_old_one_is_rolled_back() {
    let database = "[service.db]\ncommand = ['db']\ndata = ['rows']\nports.sql = 5432";
    let (mut world, id) = outage(&format!("{FILE}{database}"), 4, 3);
    assert_eq!(world.drive(id), "rolled-back");
}

#[test]
fn timeouts_pause_a_release_only_while_the_old_one_is_idle() {
    let blue_green = FILE.replace(r#"waves = [1, "50%", "100%"]"#, "strategy = 'blue-green'");
    for (file, probe, end) in [
        (blue_green.as_str(), "no answer within 1s", "paused"),
        (blue_green.as_str(), "answered 500", "rolled-back"),
        (FILE, "no answer within 1s", "rolled-back"),
    ] {
        let (mut world, file) = World::with_fleet(1, file);
        world.deployed(1, &file);
        let new = world.release(2, &file);
        let id = world.start(&new, Purpose::Deploy).unwrap();
        assert_eq!(world.drive(id), "checks");

        fail_probe(&mut world, 0, |report| {
            report.progress = Progress::Unhealthy;
            report.failure = Some(TargetFailure {
                service: Some(name("web")),
                missing_data: None,
                reason: String::new(),
                hint: String::new(),
                exit: None,
                probe: Some(probe.to_owned()),
                output: String::new(),
                output_blob: None,
            });
        });
        assert_eq!(world.drive(id), end, "{probe}");
    }
}

/// Like [`outage`], and the canary's agent has seen the probes of both releases time out together.
fn stall(targets: u32, others: usize) -> (World, RolloutId) {
    let (mut world, id) = outage(FILE, targets, others);
    let canary = world.wave_targets(id).min().unwrap();
    fail_probe(&mut world, canary, |report| {
        report.instances.iter_mut().for_each(|instance| instance.is_stalled = true);
    });
    (world, id)
}

/// The leader's decision after the step has been watched for `seconds`.
fn decided(world: &World, id: RolloutId, seconds: u64) -> Next {
    let rollout = world.rollout(id);
    let seen = Conditions::from_state(&world.tables, &rollout, Millis::from_secs(seconds)).unwrap();
    next(&world.tables, &rollout, &seen).unwrap()
}

#[test]
fn stalled_target_repeats_the_bake_three_times_and_then_pauses_without_quarantine() {
    for targets in [1, 4] {
        let (mut world, id) = stall(targets, 0);
        for _ in 0..3 {
            world.ok(decided(&world, id, 30).action.unwrap());
            assert_eq!(decided(&world, id, 29).waits_for.unwrap().code(), "stall");
        }

        world.ok(decided(&world, id, 30).action.unwrap());
        let reason = world.rollout(id).head.paused.unwrap().reason;
        assert!(matches!(reason, PauseReason::Suspect(Evidence::Disturbed(_))), "{reason:?}");
        assert!(world.deployment().quarantined.is_empty());
    }
}

#[test]
fn bake_begins_again_with_a_new_round_and_goes_on_when_the_stall_ends() {
    let (mut world, id) = stall(4, 0);
    let rounds = world.deployment().split.unwrap().rounds;
    world.ok(world.rollout(id).watched_for(Millis::from_secs(8)));
    world.ok(decided(&world, id, 8).action.unwrap());
    assert_eq!(world.rollout(id).elapsed, Millis(0));

    let canary = world.wave_targets(id).min().unwrap();
    world.report(canary, world.assigned(canary).as_ref(), Progress::Healthy, true);
    world.ok(decided(&world, id, 1).action.unwrap());
    assert_eq!(decided(&world, id, 1).waits_for.unwrap().code(), "bake");
    let split = world.deployment().split.unwrap();
    assert_eq!(split.rounds, rounds + 1);
    assert_ne!(split.weight(), swell_analysis::Weight::ZERO);
}

#[test]
fn timeouts_of_the_old_release_on_most_targets_are_no_stall_of_a_machine() {
    let (mut world, id) = stall(4, 2);
    assert_eq!(world.drive(id), "paused");
    assert_eq!(world.rollout(id).clearance.repeats, None);
}
