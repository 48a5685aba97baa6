//! Tests stragglers: targets that join or are disconnected while a rollout changes the others in
//! place.

use std::ops::Range;

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{EnvironmentAction, FleetAction, TargetInfo, observation::Progress},
    protection::{Protection, ProtectionAction},
    rollout::{EndReason, Purpose, RolloutAction, RolloutState, Verdict},
};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    testing::name,
    units::Millis,
};

use super::{
    backward::in_place,
    waits::{LATE, decide, set},
};
use crate::{rollout::budget::Budget, testing::*, workload::reconcile::steps::catch_up as next};

/// The leader's next action for stragglers, `waited_secs` after the last step.
fn step(world: &World, waited_secs: u64) -> Option<EnvironmentAction> {
    next(&world.tables, &world.deployment(), Millis::from_secs(waited_secs)).unwrap()
}

fn catch_up(
    targets: impl IntoIterator<Item = u32>,
    given_up: impl IntoIterator<Item = u32>,
) -> EnvironmentAction {
    let pipeline = name("shop");
    let name = name("production");
    EnvironmentAction::CatchUp { name, pipeline, targets: set(targets), given_up: set(given_up) }
}

fn on(world: &World, release: &ReleaseId) -> RoaringBitmap {
    world
        .members()
        .into_iter()
        .filter(|target| world.assigned(*target).as_ref() == Some(release))
        .collect()
}

/// Takes a rollout to its end step by step. Every target that it changes becomes healthy.
pub(super) fn finish(world: &mut World, id: RolloutId) {
    let release = world.rollout(id).head.release;
    while world.rollout(id).state != RolloutState::Deployed {
        assert!(world.index < 5000, "the rollout does not get there");
        let action = decide(world, id, &world.members(), &set([]), 0).action.unwrap();
        world.ok(action);
        world
            .rollout(id)
            .sets
            .changed
            .iter()
            .for_each(|target| world.report(target, Some(&release), Progress::Healthy, true));
    }
}

/// A fleet in which the targets `joined` were added during a rollout, and still serve the previous
/// release. Returns the old release and the new one.
fn joined_late(joined: Range<u32>, deploy: &str) -> (World, ReleaseId, ReleaseId) {
    let file = in_place(deploy);
    let (mut world, _) = World::with_fleet(joined.start, FILE);
    let old = world.deployed(1, &file);
    let new = world.release(2, &file);
    let id = world.start(&new, Purpose::Deploy).unwrap();
    joined.clone().for_each(|number| drop(world.ok(FleetAction::Join { info: info(number) })));
    world.connect(1, &set(0..joined.end));
    joined.for_each(|target| world.report(target, Some(&old), Progress::Healthy, true));
    finish(&mut world, id);
    (world, old, new)
}

const QUARTER: &str = "strategy = \"rolling\"\nmax_unavailable = \"25%\"\n";

#[test]
fn late_joiners_follow_an_in_place_rollout_step_by_step() {
    let (mut world, _, new) = joined_late(4..8, QUARTER);
    assert_eq!(on(&world, &new), set(0..4));
    assert_eq!(world.refused(catch_up([4, 5, 6], [])), "too_many_unavailable");
    assert_eq!(step(&world, 0), Some(catch_up([4, 5], [])));

    world.ok(catch_up([4, 5], []));
    assert_eq!(step(&world, 0), None, "they stop what they serve");
    world.report(4, Some(&new), Progress::Healthy, true);
    assert_eq!(step(&world, 0), Some(catch_up([6], [])));

    world.ok(catch_up([6], []));
    assert_eq!(
        step(&world, LATE),
        Some(catch_up([7], [5, 6])),
        "who does not become healthy keeps nobody waiting for ever"
    );
    world.ok(catch_up([7], [5, 6]));
    assert_eq!((on(&world, &new), world.deployment().retained), (set(0..8), Vec::new()));
}

#[test]
fn last_straggler_that_does_not_become_healthy_is_given_up() {
    let (mut world, old, new) = joined_late(4..6, QUARTER);
    world.ok(catch_up([4], []));
    world.report(4, Some(&new), Progress::Healthy, true);
    world.ok(catch_up([5], []));
    assert_eq!(step(&world, 0), None, "it has time until the deadline of its step");
    assert_eq!(step(&world, LATE), Some(catch_up([], [5])));
    assert!(world.deployment().is_catching_up());
    assert!(world.ok(catch_up([], [5])).events.is_empty());
    assert!(!world.deployment().is_catching_up());
    assert_eq!(step(&world, LATE), None);

    let id = world.start(&old, Purpose::Deploy).unwrap();
    assert_eq!(
        world.rollout(id).sets.disturbed,
        set([]),
        "it does not count against the next rollout"
    );
}

#[test]
fn step_of_stragglers_has_all_of_its_deadline() {
    for (joined, late) in [(4..5, catch_up([], [4])), (4..6, catch_up([5], [4]))] {
        let (mut world, _, _) = joined_late(joined, QUARTER);
        world.ok(catch_up([4], []));
        let deadline = Budget::of(&world.tables, &world.deployment()).unwrap().unwrap().deadline;
        let after = |waited| next(&world.tables, &world.deployment(), waited).unwrap();
        assert_eq!((after(deadline), after(Millis(deadline.0 + 1))), (None, Some(late)));
    }
}

#[test]
fn stragglers_take_what_a_restart_leaves_of_the_limit_in_its_zone() {
    let (mut world, _, new) =
        joined_late(4..8, "strategy = \"rolling\"\nspread = \"zone\"\nmax_unavailable = 3\n");
    world.ok(EnvironmentAction::Restart {
        name: name("production"),
        pipeline: name("shop"),
        target: None,
        why: None,
    });

    world.ok(EnvironmentAction::AdvanceRestart {
        name: name("production"),
        pipeline: name("shop"),
        overdue: set([]),
    });
    assert_eq!(world.deployment().restart.unwrap().batch, set([0, 2, 4]));
    world.report(0, Some(&new), Progress::Healthy, true);
    assert_eq!(step(&world, 0), Some(catch_up([4, 6], [])), "the first is at risk already");
}

#[test]
fn straggler_that_stays_away_does_not_keep_a_broken_one_at_risk_for_the_next_rollout() {
    let (mut world, old, new) = joined_late(4..6, QUARTER);
    world.connect(1, &set(0..5));
    world.ok(step(&world, 0).unwrap());
    world.report(4, Some(&new), Progress::Unhealthy, false);
    assert_eq!(step(&world, 0), None, "it has time until the deadline of its step");
    assert_eq!(step(&world, LATE), Some(catch_up([], [4])));
    world.ok(catch_up([], [4]));
    assert_eq!((step(&world, LATE), world.deployment().stragglers), (None, set([5])));
    let mut returned = world.clone();
    returned.connect(1, &set(0..6));
    assert_eq!(step(&returned, 0), Some(catch_up([5], [])));
    let id = world.start(&old, Purpose::Deploy).unwrap();
    assert_eq!(world.rollout(id).sets.disturbed, set([]));
}

#[test]
fn straggler_that_was_lost_in_its_step_counts_again_when_it_returns() {
    let (mut world, _, new) = joined_late(4..7, QUARTER);
    world.ok(catch_up([4], []));
    world.connect(1, &(set(0..7) - set([4])));
    world.ok(FleetAction::DeclareLost { targets: set([4]) });
    assert_eq!(step(&world, 0), Some(catch_up([5], [])));
    world.ok(catch_up([5], []));
    world.report(5, Some(&new), Progress::Healthy, true);
    world.connect(1, &set(0..7));
    assert_eq!(step(&world, 0), None, "it stops what it serves now");
    world.report(4, Some(&new), Progress::Healthy, true);
    assert_eq!(step(&world, 0), Some(catch_up([6], [])));
}

#[test]
fn straggler_that_was_drained_in_its_step_returns_as_any_target_that_joins() {
    let (mut world, _, new) = joined_late(4..7, QUARTER);
    world.ok(catch_up([4], []));
    world.ok(FleetAction::Drain { name: name("web-4"), why: None, allow_outage: true });
    world.ok(catch_up([5], []));
    world.report(5, Some(&new), Progress::Healthy, true);
    world.ok(uncordon(4));
    assert_eq!((world.assigned(4), step(&world, 0)), (Some(new), Some(catch_up([6], []))));
}

#[test]
fn late_joiner_that_serves_nothing_follows_at_once() {
    let file = in_place(QUARTER);
    let (mut world, _) = World::with_fleet(2, FILE);
    world.deployed(1, &file);
    let new = world.release(2, &file);
    let id = world.start(&new, Purpose::Deploy).unwrap();
    world.ok(FleetAction::Join { info: info(2) });
    finish(&mut world, id);
    assert_eq!(on(&world, &new), set(0..3));
}

#[test]
fn stragglers_on_their_way_are_at_risk_until_a_rollout_has_ended() {
    let (mut world, old, new) = joined_late(4..8, QUARTER);
    world.ok(catch_up([4, 5], []));
    // A rollout that never begins does not change which stragglers are at risk.
    world.ok(EnvironmentAction::Freeze { name: name("production"), why: "holiday".into() });

    let waits = world.start(&old, Purpose::Deploy).unwrap();
    world.ok(RolloutAction::Abort { rollout: waits, why: Some("never mind".into()) });
    world.ok(EnvironmentAction::Unfreeze { name: name("production") });
    assert_eq!(step(&world, 0), None);

    let id = world.start(&old, Purpose::Deploy).unwrap();
    assert_eq!(world.rollout(id).sets.disturbed, set([4, 5]));
    world.report(4, Some(&old), Progress::Healthy, true);
    assert_eq!(world.rollout(id).sets.disturbed, set([4, 5]), "that is what it ran before");

    world.report(4, Some(&new), Progress::Healthy, true);
    assert_eq!(world.rollout(id).sets.disturbed, set([5]));
    finish(&mut world, id);
    assert_eq!(world.deployment().catching_up, set([]));
}

#[test]
fn stragglers_of_two_zones_do_not_follow_at_once() {
    let (mut world, old, _) =
        joined_late(2..7, "strategy = \"rolling\"\nmax_unavailable = 3\nspread = \"zone\"\n");
    assert_eq!(world.deployment().stragglers, set(2..7));
    assert_eq!(step(&world, 0), Some(catch_up([2, 4, 6], [])));
    assert_eq!(world.refused(catch_up([2, 3], [])), "too_many_unavailable");
    world.ok(catch_up([2, 4], []));
    // One of the stragglers turns out to be in the other zone. A target that serves nothing may
    // still be changed.
    world.ok(FleetAction::Join { info: TargetInfo { zone: info(3).zone, ..info(4) } });
    assert_eq!(world.refused(catch_up([6], [])), "too_many_unavailable");
    world.report(3, Some(&old), Progress::Unhealthy, false);
    world.ok(catch_up([3], []));
}

/// Four targets, three of which were cordoned while a release was deployed in place to the fourth.
/// Returns both releases.
fn cordoned_meanwhile() -> (World, ReleaseId, ReleaseId) {
    let file = in_place("strategy = \"rolling\"\nmax_unavailable = 1\n");
    let (mut world, _) = World::with_fleet(4, FILE);
    let old = world.deployed(1, &file);
    for number in 1..4 {
        world.ok(FleetAction::Cordon {
            name: name(&format!("web-{number}")),
            why: "maintenance".into(),
        });
    }
    let new = world.deployed(2, &file);
    (world, old, new)
}

fn uncordon(number: u32) -> FleetAction {
    FleetAction::Uncordon { name: name(&format!("web-{number}")) }
}

#[test]
fn uncordoned_targets_follow_an_in_place_rollout_step_by_step() {
    let (mut world, old, new) = cordoned_meanwhile();
    (1..4).for_each(|number| drop(world.ok(uncordon(number))));
    assert_eq!(
        (on(&world, &old), on(&world, &new)),
        (set([1, 2, 3]), set([0])),
        "they serve, and one may stop"
    );

    let events = world.ok(uncordon(1)).events;
    assert_eq!(
        (events, on(&world, &new)),
        (Vec::new(), set([0])),
        "it is cordoned no more, and still waits for its turn"
    );
    assert_eq!(step(&world, 0), Some(catch_up([1], [])));

    world.ok(catch_up([1], []));
    assert_eq!(step(&world, 0), None);
    world.report(1, Some(&new), Progress::Healthy, true);
    assert_eq!(step(&world, 0), Some(catch_up([2], [])));
}

#[test]
fn straggler_that_is_down_still_counts_after_a_rollout_that_changed_nothing() {
    let (mut world, _, new) = cordoned_meanwhile();
    (1..4).for_each(|number| drop(world.ok(uncordon(number))));
    world.ok(catch_up([1], []));
    world.report(1, Some(&new), Progress::Starting, false);
    let file = in_place("strategy = \"rolling\"\nmax_unavailable = 1\n");
    let third = world.release(3, &file);
    let id = world.start(&third, Purpose::Deploy).unwrap();
    world.ok(RolloutAction::Abort { rollout: id, why: Some("not now".into()) });
    assert_eq!(world.rollout(id).state, RolloutState::Canceled);
    assert_eq!((step(&world, 0), world.refused(catch_up([2], []))), (None, "too_many_unavailable"));
    world.report(1, Some(&new), Progress::Healthy, true);
    assert_eq!(step(&world, 0), Some(catch_up([2], [])));
}

#[test]
fn release_that_a_straggler_kept_from_every_target_is_not_quarantined() {
    let (mut world, _, new) = cordoned_meanwhile();
    (1..4).for_each(|number| drop(world.ok(uncordon(number))));
    world.ok(catch_up([3], []));
    world.report(3, Some(&new), Progress::Starting, false);
    let third = world.release(3, &in_place("waves = [1, \"100%\"]\nmax_unavailable = 1\n"));
    world.connect(1, &set(0..3));
    let id = world.start(&third, Purpose::Deploy).unwrap();
    world.ok(decide(&world, id, &set(0..3), &set([]), LATE).action.unwrap());
    assert_eq!(world.rollout(id).end_reason, Some(EndReason::NothingChanged));
    assert_eq!(world.deployment().quarantined, []);
}

#[test]
fn uncordoned_target_that_serves_nothing_follows_at_once() {
    let (mut world, old, new) = cordoned_meanwhile();
    world.report(1, Some(&old), Progress::Unhealthy, false);
    world.ok(uncordon(1));
    assert_eq!((world.assigned(1), world.deployment().stragglers), (Some(new), set([])));
}

#[test]
fn stragglers_go_with_the_next_rollout() {
    let file = in_place("strategy = \"rolling\"\nmax_unavailable = 1\n");
    let (mut world, _) = World::with_fleet(2, FILE);
    let old = world.deployed(1, &file);
    let new = world.release(2, &file);
    let id = world.start(&new, Purpose::Deploy).unwrap();
    world.ok(FleetAction::Join { info: info(2) });
    world.connect(1, &set(0..3));
    world.report(2, Some(&old), Progress::Healthy, true);

    for target in 0..2 {
        world.ok(RolloutAction::AssignTargets {
            rollout: id,
            targets: set([target]),
            left_out: set([]),
        });
        world.report(target, Some(&new), Progress::Healthy, true);
    }

    world.judge(id, Verdict::Pass).unwrap();
    assert_eq!(world.deployment().stragglers, set([2]));
    let third = world.release(3, &file);
    let id = world.start(&third, Purpose::Deploy).unwrap();
    assert_eq!((step(&world, 0), world.refused(catch_up([2], []))), (None, "held"));

    world.ok(RolloutAction::AssignTargets { rollout: id, targets: set([2]), left_out: set([]) });
    assert_eq!(world.assigned(2), Some(third));
    world.ok(RolloutAction::Abort { rollout: id, why: Some("no".into()) });
    world.ok(RolloutAction::RevertTargets { rollout: id, targets: set([2]) });
    world.report(2, Some(&new), Progress::Healthy, true);
    world.ok(decide(&world, id, &set(0..3), &set([]), 0).action.unwrap());
    assert_eq!(
        (world.assigned(2), world.deployment().stragglers),
        (Some(new), set([])),
        "it stays where it went back to"
    );
}

#[test]
fn targets_that_were_lost_while_others_went_back_in_place_follow_step_by_step() {
    let file = in_place(
        "strategy = \"rolling\"\nmax_unavailable = 1\nrollback = { max_unavailable = 1 }\n",
    );
    let (mut world, _) = World::with_fleet(4, FILE);
    let good = world.deployed(1, &file);
    let bad = world.release(2, &file);
    let id = world.start(&bad, Purpose::Deploy).unwrap();
    for target in 0..3 {
        world.ok(RolloutAction::AssignTargets {
            rollout: id,
            targets: set([target]),
            left_out: set([]),
        });
        world.report(target, Some(&bad), Progress::Healthy, true);
    }

    world.connect(1, &set([2, 3]));
    world.ok(FleetAction::DeclareLost { targets: set([0, 1]) });
    world.ok(RolloutAction::Abort { rollout: id, why: Some("it burns".into()) });
    let connected = set([2, 3]);
    let lost = set([0, 1]);
    let back = decide(&world, id, &connected, &lost, 0).action.unwrap();
    assert_eq!(back, RolloutAction::RevertTargets { rollout: id, targets: set([2]) });

    world.ok(back);
    world.report(2, Some(&good), Progress::Healthy, true);
    let end = decide(&world, id, &connected, &lost, 0).action.unwrap();
    assert_eq!(end, RolloutAction::FinishRollback { rollout: id, unreachable: lost.clone() });

    world.ok(end);
    assert_eq!((world.rollout(id).state, on(&world, &bad)), (RolloutState::RolledBack, lost));
    assert_eq!(step(&world, 0), None, "they are away");
    world.connect(1, &set(0..4));
    assert_eq!(step(&world, 0), Some(catch_up([0], [])));

    world.ok(catch_up([0], []));
    world.report(0, Some(&good), Progress::Healthy, true);
    world.ok(step(&world, 0).unwrap());
    assert_eq!(on(&world, &good), set(0..4));
}

#[test]
fn target_that_is_lost_when_a_first_deploy_is_rolled_back_is_assigned_nothing() {
    let (mut world, _) = World::with_fleet(1, FILE);
    let bad = world.release(1, &in_place(QUARTER));
    let id = world.start(&bad, Purpose::Deploy).unwrap();
    world.change_wave(id);
    world.report(0, Some(&bad), Progress::Healthy, true);
    world.connect(1, &set([]));
    world.ok(FleetAction::DeclareLost { targets: set([0]) });
    world.ok(RolloutAction::Abort { rollout: id, why: None });
    world.ok(RolloutAction::FinishRollback { rollout: id, unreachable: set([0]) });
    assert_eq!((world.rollout(id).state, world.assigned(0)), (RolloutState::RolledBack, None));
}

#[test]
fn rollback_leaves_stragglers_where_the_preempted_rollout_took_them() {
    let (mut world, _, new) = cordoned_meanwhile();
    (1..4).for_each(|number| drop(world.ok(uncordon(number))));
    let third = world.release(3, &in_place("strategy = \"rolling\"\nmax_unavailable = 1\n"));
    let id = world.start(&third, Purpose::Deploy).unwrap();
    for target in 1..4 {
        world.ok(RolloutAction::AssignTargets {
            rollout: id,
            targets: set([target]),
            left_out: set([]),
        });
        world.report(target, Some(&third), Progress::Healthy, true);
    }
    let mut reverting = world.clone();
    world.start(&new, Purpose::Rollback).unwrap();
    assert_eq!(on(&world, &third), set(1..4), "they would all stop at once");

    reverting.ok(RolloutAction::Abort { rollout: id, why: None });
    reverting.ok(RolloutAction::RevertTargets { rollout: id, targets: set([1]) });
    reverting.start(&new, Purpose::Rollback).unwrap();
    assert_eq!((on(&reverting, &new), on(&reverting, &third)), (set([0, 1]), set([2, 3])));
}

#[test]
fn straggler_does_not_follow_the_release_that_a_failed_rollback_was_to_leave() {
    let (mut world, old, new) = joined_late(4..5, QUARTER);
    let id = world.start(&old, Purpose::Rollback).unwrap();
    world.ok(RolloutAction::AssignTargets { rollout: id, targets: set([0]), left_out: set([]) });
    world.judge(id, Verdict::Fail).unwrap();
    assert_eq!((world.rollout(id).state, on(&world, &old)), (RolloutState::Failed, set([0, 4])));
    assert!(world.rollout(id).has_failed_a_gate());
    assert_eq!((step(&world, 0), world.refused(catch_up([4], []))), (None, "quarantined"));
    world.ok(EnvironmentAction::ClearQuarantine { name: name("production"), release: new });
    assert_eq!(step(&world, 0), Some(catch_up([4], [])));
}

#[test]
fn uncordoned_target_does_not_follow_the_release_that_a_rollback_is_leaving() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let old = world.deployed(1, &file);
    world.ok(FleetAction::Cordon { name: name("web-2"), why: "maintenance".into() });
    let new = world.deployed(2, &file);
    let mut unplanned = world.clone();
    let environment = name("production");
    let release = old.clone();
    let purpose = Purpose::Rollback;
    unplanned.ok(RolloutAction::Create {
        environment,
        release,
        purpose,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    });
    unplanned.ok(uncordon(2));
    assert_eq!(unplanned.assigned(2), Some(old.clone()));

    let id = world.start(&old, Purpose::Rollback).unwrap();
    world.ok(uncordon(2));
    assert_eq!(world.assigned(2), Some(old));
    world.ok(RolloutAction::Abort { rollout: id, why: None });
    world.ok(step(&world, 0).expect("after an abort the stable release stays"));
    assert_eq!(world.assigned(2), Some(new));
}

#[test]
fn stragglers_follow_while_a_deploy_waits_for_its_approval() {
    let (mut world, _, _) = joined_late(4..8, QUARTER);
    let due = step(&world, 0);
    let protection = Protection { approvals: 1, ..Protection::default() };
    world.ok(ProtectionAction::Protect { environment: name("production"), protection, why: None });
    let release = world.release(3, &in_place(QUARTER));
    world.start(&release, Purpose::Deploy).unwrap();
    assert!(due.is_some() && world.deployment().next.is_some());
    assert_eq!(step(&world, 0), due);
}
