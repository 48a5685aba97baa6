//! Tests rolling back: failing verdicts, aborts from every state, rollbacks that a user requests,
//! and quarantine.

use roaring::RoaringBitmap;
use swell_records::{
    event::DataKey,
    fleet::{Environment, EnvironmentAction, FleetAction, observation::Progress},
    release::{Artifact, Release, release_key},
    rollout::{
        EndReason, HISTORY_MAX, PastRollout, PauseReason, Purpose, Quarantined, RollbackReason,
        RolloutAction, RolloutPlanTargets, RolloutState, Verdict, default_goal,
    },
    tables::{Tables, key},
};
use swell_values::{ids::RolloutId, principal::Principal, testing::name, units::Timestamp};

use super::waits::{begun, miss_deadline};
use crate::{testing::*, workload::assignment::assigned_sets};

fn abort(id: RolloutId) -> RolloutAction {
    RolloutAction::Abort { rollout: id, why: Some("it burns".into()) }
}

fn reason() -> RollbackReason {
    RollbackReason::Requested { by: Principal::system("test"), why: None }
}

fn revert_all(world: &mut World, id: RolloutId) {
    let targets = world.rollout(id).touched();
    world.ok(RolloutAction::RevertTargets { rollout: id, targets });
}

fn finish(id: RolloutId, unreachable: &[u32]) -> RolloutAction {
    RolloutAction::FinishRollback {
        rollout: id,
        unreachable: unreachable.iter().copied().collect(),
    }
}

#[test]
fn failing_verdict_reverts_targets_and_quarantines_the_release() {
    let (mut world, file) = World::with_fleet(4, FILE);
    let good = world.deployed(1, &file);
    let bad = world.release(2, &file);
    let id = world.start(&bad, Purpose::Deploy).unwrap();
    world.change_wave(id);

    let moved = world.wave_targets(id).min().unwrap();
    world.report(moved, Some(&bad), Progress::Failed, true);
    assert_eq!(world.rollout(id).sets.failed.len(), 1);
    world.judge(id, Verdict::Fail).unwrap();
    assert_eq!(
        (world.rollout(id).state, world.rollout(id).has_failed_a_gate()),
        (RolloutState::RollingBack, true)
    );
    assert_eq!(
        world.refused(RolloutAction::Pause { rollout: id, why: Some("wait".into()) }),
        "illegal_transition"
    );
    assert_eq!(world.refused(finish(id, &[])), "illegal_transition", "it was not reverted");
    assert_eq!(world.refused(finish(id, &[moved])), "illegal_transition", "nor is it lost");

    let stranger = RoaringBitmap::from_iter([(moved + 1) % 4]);
    assert_eq!(
        world.refused(RolloutAction::RevertTargets { rollout: id, targets: stranger }),
        "illegal_transition"
    );
    assert_eq!(world.assigned(moved), Some(bad.clone()));

    revert_all(&mut world, id);
    assert_eq!(world.assigned(moved), Some(good.clone()));
    world.report(moved, Some(&good), Progress::Healthy, true);
    world.ok(finish(id, &[]));
    assert_eq!(world.rollout(id).state, RolloutState::RolledBack);
    assert_eq!(world.start(&bad, Purpose::Deploy).unwrap_err().code(), "quarantined");

    let clear =
        EnvironmentAction::ClearQuarantine { name: name("production"), release: bad.clone() };
    let seen = world.get::<Environment>(key("production")).revision;
    let mut guarded = world.command(clear.clone());
    guarded.if_revision = Some(seen - 1);
    assert_eq!(world.propose(guarded.clone()).unwrap_err().code(), "revision_changed");

    guarded.if_revision = Some(seen);
    world.propose(guarded).unwrap();
    assert!(
        world.get::<Environment>(key("production")).revision > seen,
        "whoever looked before has seen something else"
    );
    assert_eq!(world.refused(clear), "not_found");
    world.start(&bad, Purpose::Deploy).unwrap();
}

#[test]
fn rollback_ends_when_a_restored_target_is_lost() {
    let (mut world, file) = World::with_fleet(4, FILE);
    let good = world.deployed(1, &file);
    let bad = world.release(2, &file);
    let id = world.start(&bad, Purpose::Deploy).unwrap();
    world.change_wave(id);
    let moved = world.wave_targets(id);
    world.ok(abort(id));
    revert_all(&mut world, id);
    moved.iter().for_each(|target| world.report(target, Some(&good), Progress::Healthy, true));
    world.connect(1, &(RoaringBitmap::from_iter(0..4) - &moved));
    world.ok(FleetAction::DeclareLost { targets: moved });
    world.ok(finish(id, &[]));
    assert_eq!(world.rollout(id).state, RolloutState::RolledBack);
}

#[test]
fn failed_first_deploy_stops_what_it_started() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(id);

    let moved = world.wave_targets(id).min().unwrap();
    world.report(moved, Some(&release), Progress::Starting, false);
    world.judge(id, Verdict::Fail).unwrap();
    revert_all(&mut world, id);
    assert_eq!(world.assigned(moved), None);

    world.report(moved, None, Progress::Stopped, false);
    let applied = world.ok(finish(id, &[]));
    assert_eq!(applied.events[0].data[&DataKey::Reason], "restored");
    assert_eq!(world.rollout(id).end_reason, Some(EndReason::Restored { unreachable: 0 }));
    assert_eq!(world.deployment().stable, None);
}

#[test]
fn target_that_cannot_go_back_is_unreachable_or_fails_the_rollout() {
    for (unreachable, expected) in
        [(vec![], RolloutState::Failed), (vec![0, 1, 2, 3], RolloutState::RolledBack)]
    {
        let (mut world, file) = World::with_fleet(4, FILE);
        world.deployed(1, &file);
        let bad = world.release(2, &file);
        let id = world.start(&bad, Purpose::Deploy).unwrap();
        world.change_wave(id);

        let moved = world.wave_targets(id).min().unwrap();
        world.report(moved, Some(&bad), Progress::Failed, false);
        world.ok(abort(id));
        revert_all(&mut world, id);
        if unreachable.is_empty() {
            miss_deadline(&mut world, id);
        }

        world.ok(finish(id, &unreachable));
        let rollout = world.rollout(id);
        assert_eq!(rollout.state, expected);
        let expected = if unreachable.is_empty() { RoaringBitmap::new() } else { [moved].into() };
        assert_eq!(rollout.sets.left_out, expected, "only what it touched");
        assert_eq!(rollout.sets.restore_failed.contains(moved), unreachable.is_empty());
        assert_ne!(
            world.assigned(moved),
            Some(bad),
            "whatever the end, it is assigned the stable release"
        );
    }
}

#[test]
fn abort_wins_from_every_state_that_is_not_an_end() {
    let (mut world, file) = World::with_fleet(6, FILE);
    world.deployed(1, &file);
    for steps in 0..6 {
        let release = world.release(10 + steps, &file);
        let id = world.start(&release, Purpose::Deploy).unwrap();
        for _ in 0..steps {
            let rollout = world.rollout(id);
            if rollout.sets.changed.is_disjoint(&world.wave_targets(id)) {
                world.change_wave(id);
                for target in world.wave_targets(id) {
                    world.report(target, Some(&release), Progress::Healthy, true);
                }
            } else {
                world.judge(id, Verdict::Pass).unwrap();
            }
        }

        if steps == 3 {
            world.ok(RolloutAction::Pause { rollout: id, why: Some("hm".into()) });
        }
        world.ok(abort(id));

        let expected = if steps == 0 { RolloutState::Canceled } else { RolloutState::RollingBack };
        assert_eq!(world.rollout(id).state, expected, "after {steps} steps");
        if steps > 0 {
            world.ok(abort(id));
            revert_all(&mut world, id);
            world.ok(finish(id, &[0, 1, 2, 3, 4, 5]));
        }
        assert_eq!(world.refused(abort(id)), "illegal_transition");
    }

    let blocks = world.release(30, &file);
    let first = world.start(&blocks, Purpose::Deploy).unwrap();
    world.change_wave(first);
    let waits = world.start(&blocks, Purpose::Deploy).unwrap();
    world.ok(abort(waits));
    assert_eq!(world.rollout(waits).state, RolloutState::Canceled);
}

#[test]
fn irreversible_release_pauses_on_a_failing_verdict() {
    let (mut world, file) = World::with_fleet(3, &format!("{FILE}irreversible = true\n"));
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(id);
    world.judge(id, Verdict::Fail).unwrap();
    let rollout = world.rollout(id);
    assert!(
        rollout.state == RolloutState::Deploying
            && matches!(rollout.head.paused.unwrap().reason, PauseReason::Irreversible(_))
    );
    world.ok(abort(id));
    assert_eq!(world.rollout(id).state, RolloutState::RollingBack, "a person decides");
}

#[test]
fn rollback_preempts_a_rollout_and_keeps_what_targets_were_assigned() {
    let (mut world, file) = World::with_fleet(6, FILE);
    let first = world.deployed(1, &file);
    let second = world.deployed(2, &file);
    let third = world.release(3, &file);
    let forward = world.start(&third, Purpose::Deploy).unwrap();
    let waits = world.start(&third, Purpose::Deploy).unwrap();
    world.change_wave(forward);

    let moved = world.wave_targets(forward);
    let canary = moved.min().unwrap();
    world.report(canary, Some(&third), Progress::Healthy, true);
    world.ok(EnvironmentAction::Freeze { name: name("production"), why: "holiday".into() });

    let back = world.start(&first, Purpose::Rollback).unwrap();
    assert_eq!(
        (world.rollout(forward).state, world.rollout(forward).preempted_by),
        (RolloutState::Preempted, Some(back))
    );
    assert_eq!(world.rollout(waits).state, RolloutState::Preempted);
    assert_eq!(world.rollout(back).before, vec![(Some(third.clone()), moved.clone())]);

    let sets = world.rollout(back).sets;
    assert!(
        sets.not_serving.is_empty() && sets.down_before.is_empty(),
        "the canary serves: {sets:?}"
    );
    assert_eq!(
        (world.assigned(canary), world.assigned((canary + 1) % 6)),
        (Some(third.clone()), Some(second.clone()))
    );

    let quarantined: Vec<_> =
        world.deployment().quarantined.into_iter().map(|kept| kept.release).collect();
    assert_eq!(quarantined, [third.clone(), second.clone()]);
    // Aborting the rollback before it has changed any target still returns the canary to the stable
    // release.
    let mut other = world.clone();
    other.ok(abort(back));
    assert_eq!(
        (other.rollout(back).state, other.assigned(canary)),
        (RolloutState::RollingBack, Some(third.clone()))
    );

    revert_all(&mut other, back);
    assert_eq!(other.assigned(canary), Some(second.clone()));
    other.report(canary, Some(&second), Progress::Healthy, true);
    other.ok(finish(back, &[]));
    assert_eq!(
        (other.rollout(back).state, other.deployment().stable),
        (RolloutState::RolledBack, Some(second.clone()))
    );

    let quarantined: Vec<_> =
        other.deployment().quarantined.into_iter().map(|kept| kept.release).collect();
    assert_eq!(quarantined, [third], "nothing is known against the first, and the second stays");
    world.complete(back);
    assert_eq!(world.deployment().stable, Some(first));
}

#[test]
fn second_request_to_roll_back_is_answered_with_the_rollback_in_flight() {
    let (mut world, file) = World::with_fleet(4, FILE);
    let _ = world.deployed(1, &file);
    let second = world.deployed(2, &file);
    let third = world.deployed(3, &file);
    let goal = |world: &World| default_goal(&world.tables, &world.deployment()).unwrap();
    assert_eq!(goal(&world), Some(second.clone()));

    let back = world.start(&second, Purpose::Rollback).unwrap();
    let events = world.applied.len();
    assert_eq!(
        (goal(&world), world.start(&second, Purpose::Rollback).unwrap()),
        (Some(second.clone()), back)
    );
    assert!(world.applied[events..].iter().all(|applied| applied.events.is_empty()));

    world.change_wave(back);
    world.ok(abort(back));
    assert_eq!(goal(&world), Some(second), "it returns to the third, which was to be left");
    let quarantined: Vec<_> =
        world.deployment().quarantined.into_iter().map(|kept| kept.release).collect();
    assert_eq!(quarantined, [third]);
}

#[test]
fn release_that_stays_after_an_aborted_rollback_is_one_to_go_back_to() {
    let (mut world, file) = World::with_fleet(4, FILE);
    let first = world.deployed(1, &file);
    let second = world.deployed(2, &file);
    let back = world.start(&first, Purpose::Rollback).unwrap();
    assert_eq!(world.deployment().quarantined.len(), 1);
    world.ok(abort(back));
    assert_eq!(
        (world.rollout(back).state, world.deployment().quarantined),
        (RolloutState::Canceled, Vec::new())
    );
    let third = world.deployed(3, &file);
    assert_eq!(world.deployment().former(Some(&third)), Some(&second));
}

#[test]
fn rollback_to_the_stable_release_undoes_a_rollout() {
    let (mut world, file) = World::with_fleet(4, FILE);
    let stable = world.deployed(1, &file);
    assert_eq!(world.start(&stable, Purpose::Rollback).unwrap_err().code(), "already_deployed");
    let next = world.release(2, &file);
    let forward = world.start(&next, Purpose::Deploy).unwrap();
    world.change_wave(forward);

    let back = world.start(&stable, Purpose::Rollback).unwrap();
    world.change_wave(back);
    assert!(
        world.rollout(back).sets.healthy.is_empty(),
        "what they reported before does not answer this"
    );

    (0..4).for_each(|target| world.report(target, Some(&stable), Progress::Healthy, true));
    world.judge(back, Verdict::Pass).unwrap();
    assert_eq!(world.rollout(back).state, RolloutState::Deployed);
}

#[test]
fn rollback_is_refused_to_a_newer_release_that_was_never_deployed() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let old = world.release(1, &file);
    let first = world.release(2, &file);
    assert_eq!(world.start(&first, Purpose::Rollback).unwrap_err().code(), "no_former_release");

    let id = world.start(&first, Purpose::Deploy).unwrap();
    world.complete(id);
    let new = world.release(3, &file);
    assert_eq!(
        world.start(&new, Purpose::Rollback).unwrap_err().code(),
        "never_ran",
        "that is a deploy without its gates"
    );

    let canceled = world.start(&new, Purpose::Deploy).unwrap();
    world.ok(abort(canceled));
    assert_eq!(
        world.start(&new, Purpose::Rollback).unwrap_err().code(),
        "never_ran",
        "its rollout did not get through"
    );
    let back = world.start(&old, Purpose::Rollback).unwrap();
    assert_eq!(world.rollout(back).plan.waves.len(), 1);
}

#[test]
fn rollback_leads_to_a_newer_release_that_was_deployed_before() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let old = world.release(1, &file);
    let new = world.deployed(2, &file);
    let id = world.start(&old, Purpose::Deploy).unwrap();
    world.complete(id);
    let back = world.start(&new, Purpose::Rollback).unwrap();
    assert_eq!(world.rollout(back).state, RolloutState::Deploying);
}

#[test]
fn failed_rollback_stays_and_aborted_rollback_goes_back() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let first = world.deployed(1, &file);
    let second = world.deployed(2, &file);
    let mut other = world.clone();
    world.report(0, Some(&second), Progress::Failed, false);
    let back = world.start(&first, Purpose::Rollback).unwrap();
    world.change_wave(back);
    world.judge(back, Verdict::Fail).unwrap();
    assert_eq!(
        (world.rollout(back).state, world.assigned(0)),
        (RolloutState::Failed, Some(first.clone()))
    );
    assert_eq!(
        world.start(&second, Purpose::Deploy).unwrap_err().code(),
        "quarantined",
        "nobody withdrew the rollback"
    );

    let back = other.start(&first, Purpose::Rollback).unwrap();
    other.change_wave(back);
    other.report(0, Some(&first), Progress::Failed, false);
    other.ok(abort(back));
    revert_all(&mut other, back);
    other.report(0, Some(&second), Progress::Failed, false);
    miss_deadline(&mut other, back);
    other.ok(finish(back, &[]));
    assert_eq!(
        (other.rollout(back).state, other.assigned(0)),
        (RolloutState::Failed, Some(second))
    );
}

#[test]
fn failed_rollback_retains_no_target_that_left() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let first = world.deployed(1, &file);
    let _ = world.deployed(2, &file);
    let back = world.start(&first, Purpose::Rollback).unwrap();
    world.change_wave(back);
    world.leave(0);
    world.judge(back, Verdict::Fail).unwrap();
    assert_eq!(world.deployment().retained, [(Some(first), RoaringBitmap::from([1, 2]))]);
}

#[test]
fn failed_rollback_leaves_targets_that_it_did_not_change_alone() {
    let (mut world, file) = World::with_fleet(10, FILE);
    let first = world.deployed(1, &file);
    let second = world.deployed(2, &file);
    let back = world.start(&first, Purpose::Rollback).unwrap();
    let moved = (0..5).collect::<RoaringBitmap>();
    let others = 5..10;
    world.ok(RolloutAction::AssignTargets {
        rollout: back,
        targets: moved.clone(),
        left_out: Default::default(),
    });
    moved.iter().for_each(|target| world.report(target, Some(&first), Progress::Failed, false));
    world.judge(back, Verdict::Fail).unwrap();
    assert_eq!(world.rollout(back).state, RolloutState::Failed);
    assert!(moved.iter().all(|target| world.assigned(target) == Some(first.clone())));
    assert!(
        others.clone().all(|target| world.assigned(target) == Some(second.clone())),
        "they serve"
    );

    // The next deploy applies to all targets, whichever release they were left on.
    let third = world.deployed(3, &file);
    assert!((0..10).all(|target| world.assigned(target) == Some(third.clone())));
}

#[test]
fn rollback_knows_a_canary_through_every_further_rollback() {
    let (mut world, file) = World::with_fleet(6, FILE);
    let oldest = world.deployed(1, &file);
    let first = world.deployed(2, &file);
    let second = world.deployed(3, &file);
    let third = world.release(4, &file);
    let forward = world.start(&third, Purpose::Deploy).unwrap();
    world.change_wave(forward);

    let canary = world.wave_targets(forward);
    let others = RoaringBitmap::from_iter(0..6) - &canary;
    let moved = others.min().unwrap();
    let change = |rollout| RolloutAction::AssignTargets {
        rollout,
        targets: [moved].into(),
        left_out: Default::default(),
    };
    let preempted = world.start(&first, Purpose::Rollback).unwrap();
    world.ok(change(preempted));

    let back = world.start(&oldest, Purpose::Rollback).unwrap();
    let before = [(Some(first), [moved].into()), (Some(third.clone()), canary.clone())];
    assert_eq!(
        (world.rollout(back).before, world.deployment().retained),
        (before.to_vec(), Vec::new())
    );

    // The rollback fails before it has reached all targets. Each target keeps its assigned release.
    world.ok(change(back));
    let assigned = assigned_sets(&world.deployment(), Some(&world.rollout(back)), &world.members());
    let rest = &others - &RoaringBitmap::from([moved]);
    let expected =
        [(oldest.clone(), [moved].into()), (second.clone(), rest), (third.clone(), canary.clone())];
    assert_eq!(assigned.into_iter().collect::<Vec<_>>(), expected);

    let planned: RolloutPlanTargets = world.get(key(back.0).then(0_u32));
    assert_eq!(planned.targets(), world.members());
    world.judge(back, Verdict::Fail).unwrap();
    assert!(canary.iter().all(|target| world.assigned(target).as_ref() == Some(&third)));
    assert_eq!(
        (world.assigned(moved), world.assigned(others.max().unwrap())),
        (Some(oldest), Some(second))
    );
}

#[test]
fn rollback_passes_without_lost_targets_and_a_deploy_does_not() {
    let (mut world, file) =
        World::with_fleet(3, &FILE.replace("[1, \"50%\", \"100%\"]", "[\"100%\"]"));
    let first = world.deployed(1, &file);
    world.deployed(2, &file);

    let third = world.release(3, &file);
    world.connect(1, &(0..2).collect());
    world.ok(FleetAction::DeclareLost { targets: [2].into() });
    for (release, purpose) in [(&third, Purpose::Deploy), (&first, Purpose::Rollback)] {
        let mut world = world.clone();
        let id = world.start(release, purpose).unwrap();
        world.change_wave(id);
        (0..2).for_each(|target| world.report(target, Some(release), Progress::Healthy, true));
        assert_eq!(
            world.judge(id, Verdict::Pass).is_ok(),
            purpose == Purpose::Rollback,
            "{purpose:?}"
        );
    }
}

#[test]
fn abort_reads_the_same_number_of_records_however_many_targets_were_changed() {
    let reads = |chunks: u32| {
        let (mut world, file) = World::with_sparse_fleet(
            chunks,
            1,
            &FILE.replace("[1, \"50%\", \"100%\"]", "[\"100%\"]"),
        );
        let release = world.release(1, &file);
        let id = world.start(&release, Purpose::Deploy).unwrap();
        world.change_wave(id);
        assert_eq!(world.rollout(id).counts.changed, u64::from(chunks));
        world.ok(abort(id));
        world.reads
    };
    assert_eq!(reads(1), reads(5));
}

#[test]
fn history_keeps_a_good_release_whatever_failed_since() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let first = world.deployed(1, &file);
    let second = world.deployed(2, &file);
    let mut deployment = world.deployment();
    for number in 0..200 {
        let release = swell_values::ids::ReleaseId { number: 100 + number, ..second.clone() };
        deployment.remember(PastRollout {
            is_duplicate: false,
            release,
            rollout: RolloutId(number),
            end: RolloutState::RolledBack,
            at: Timestamp(0),
        });
    }

    assert_eq!(deployment.history.len(), HISTORY_MAX);
    assert_eq!(deployment.former(Some(&second)), Some(&first));
    world.tables.put(&deployment).unwrap();
    world.start(&first, Purpose::Rollback).unwrap();
}

#[test]
fn history_keeps_former_releases_however_often_the_stable_one_is_deployed_again() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let [first, second, third] = [1, 2, 3].map(|number| world.deployed(number, &file));
    let mut deployment = world.deployment();
    let again = deployment.history[0].clone();
    (0..swell_records::rollout::HISTORY_MAX).for_each(|_| deployment.remember(again.clone()));
    assert_eq!(deployment.rollback_candidates(), [&third, &second, &first]);
}

#[test]
fn quarantine_forgets_releases_without_artifacts() {
    let (mut world, file) = World::with_fleet(2, FILE);
    world.deployed(1, &file);
    let mut deployment = world.deployment();
    for number in 2..60 {
        let release = world.release(number, &file);
        let kept: Release = world.get(release_key(&release));
        let mut artifact: Artifact = world.get(key(kept.artifact.hex().as_str()));
        artifact.deleted_at = (number < 55).then_some(Timestamp(1));
        world.tables.put(&artifact).unwrap();
        deployment.quarantined.push(Quarantined {
            release,
            rollout: RolloutId(1),
            reason: reason(),
            at: Timestamp(0),
            was_working: false,
        });
    }

    world.tables.put(&deployment).unwrap();
    let bad = world.release(70, &file);
    let id = world.start(&bad, Purpose::Deploy).unwrap();
    world.change_wave(id);
    world.ok(RolloutAction::Abort { rollout: id, why: Some("no".repeat(5000)) });

    let quarantined = world.deployment().quarantined;
    assert_eq!(quarantined.len(), 6, "those that are still there, and the newest");
    let newest = quarantined.last().map(|kept| &kept.reason);
    assert!(
        matches!(newest, Some(RollbackReason::Aborted { why: Some(text), .. }) if text.len() <= 2000),
        "{newest:?}"
    );
}

#[test]
fn rollback_takes_nothing_over_from_a_rollout_that_changed_nothing() {
    let (mut world, forward, _, _) = begun();
    let stable = world.rollout(forward).head.stable.unwrap();
    let back = world.start(&stable, Purpose::Rollback).unwrap();
    assert_eq!(world.rollout(back).before, []);
}
