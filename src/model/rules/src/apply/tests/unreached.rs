//! Tests that a rollout reports success only if it has reached a target, and lists the others.

use roaring::RoaringBitmap;
use swell_pipeline_file::PipelineFile;
use swell_records::{
    fleet::{FleetAction, observation::Progress},
    rollout::{EndReason, Evidence, Purpose, RolloutAction, RolloutState, Verdict, default_goal},
};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    units::Millis,
};

use super::{
    backward::in_place,
    waits::{decide_at, sample, set},
};
use crate::testing::*;

fn beside() -> PipelineFile {
    PipelineFile::parse(FILE).unwrap()
}

fn lose(world: &mut World, targets: RoaringBitmap) {
    world.connect(1, &(world.members() - &targets));
    world.ok(FleetAction::DeclareLost { targets });
}

/// Takes the leader's steps until the rollout waits or has ended.
fn drive(world: &mut World, id: RolloutId) {
    for _ in 0..10 {
        let Some(action) = decide_at(world, id, Millis(0)).action else { return };
        world.ok(action);
    }
    panic!("the rollout does not come to rest");
}

/// A rollback from a deployed release, with the good release and the bad one.
fn rolling_back(targets: u32, file: &PipelineFile) -> (World, RolloutId, ReleaseId, ReleaseId) {
    let (mut world, _) = World::with_fleet(targets, FILE);
    let good = world.deployed(1, file);
    let bad = world.deployed(2, file);
    let id = world.start(&good, Purpose::Rollback).unwrap();
    (world, id, good, bad)
}

#[test]
fn rollback_whose_targets_are_all_lost_fails_and_applies_when_they_return() {
    for is_changed_first in [false, true] {
        let (mut world, id, good, bad) = rolling_back(2, &beside());
        if is_changed_first {
            world.change_wave(id);
        }
        lose(&mut world, set([0, 1]));
        drive(&mut world, id);

        let rollout = world.rollout(id);
        assert_eq!(rollout.state, RolloutState::Failed);
        let Some(EndReason::Verdict { evidence, .. }) = &rollout.end_reason else { panic!() };
        assert_eq!(*evidence, Evidence::NoneReached { targets: sample([0, 1]) });
        assert_eq!(world.assigned(0), Some(good.clone()));
        assert_eq!(world.assigned(1), Some(good.clone()));
        assert!(world.deployment().is_quarantined(&bad));

        // The same command repeats the rollback, and does not go back further.
        assert_eq!(default_goal(&world.tables, &world.deployment()).unwrap(), Some(good.clone()));
        world.connect(1, &world.members());
        let again = world.start(&good, Purpose::Rollback).unwrap();
        world.complete(again);
        assert_eq!(world.deployment().stable, Some(good));
        assert!(world.deployment().retained.is_empty());
    }
}

#[test]
fn failed_rollback_in_place_applies_by_itself_only_if_there_is_one_target() {
    for targets in [1, 2] {
        let (mut world, id, good, bad) = rolling_back(targets, &in_place(""));
        lose(&mut world, set(0..targets));
        drive(&mut world, id);
        assert_eq!(world.rollout(id).state, RolloutState::Failed);
        assert_eq!(world.assigned(0), Some(if targets == 1 { good } else { bad }));
    }
}

#[test]
fn failed_rollback_of_a_running_deploy_leaves_no_target_assigned_its_release() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let good = world.deployed(1, &file);
    let bad = world.release(2, &file);
    let deploy = world.start(&bad, Purpose::Deploy).unwrap();
    world.change_wave(deploy);
    let id = world.start(&good, Purpose::Rollback).unwrap();
    lose(&mut world, set([0]));
    drive(&mut world, id);
    assert_eq!(world.rollout(id).state, RolloutState::Failed);
    assert_eq!(world.assigned(0), Some(good));
}

#[test]
fn passing_verdict_without_a_healthy_target_is_refused() {
    let (mut world, id, ..) = rolling_back(1, &beside());
    world.change_wave(id);
    lose(&mut world, set([0]));
    assert_eq!(world.judge(id, Verdict::Pass).unwrap_err().code(), "illegal_transition");
}

#[test]
fn not_even_force_ends_a_rollout_that_changed_no_target() {
    let (mut world, id, ..) = rolling_back(1, &beside());
    lose(&mut world, set([0]));
    world.ok(RolloutAction::AssignTargets { rollout: id, targets: set([]), left_out: set([0]) });
    let promote = RolloutAction::Promote { rollout: id, force: true, why: Some("now".into()) };
    assert_eq!(world.refused(promote), "illegal_transition");
}

#[test]
fn successful_rollback_lists_the_targets_that_it_did_not_reach() {
    let (mut world, id, good, _) = rolling_back(3, &beside());
    lose(&mut world, set([2]));
    drive(&mut world, id);
    lose(&mut world, set([1, 2]));
    world.report(0, Some(&good), Progress::Healthy, true);
    drive(&mut world, id);

    assert_eq!(world.rollout(id).state, RolloutState::Deployed);
    assert_eq!(world.rollout(id).sets.unreached, set([1, 2]));
}
