//! Tests in-place rollbacks: the limit on unavailable targets, one zone at a time, and targets that
//! do not recover.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    fleet::{
        FleetAction, PortLeases,
        observation::{AssignedBy, Progress, Report},
    },
    rollout::{Purpose, RolloutAction, RolloutState, Verdict, WaitReason},
};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    testing::name,
    units::Millis,
};

use super::waits::{LATE, begun, decide, decide_at, miss_deadline, set, verdict, waits};
use crate::{testing::*, workload::port_leases};

/// A pipeline file whose service starts in place, with the deploy settings `deploy`.
pub(super) fn in_place(deploy: &str) -> PipelineFile {
    let text = FILE.replace("waves = [1, \"50%\", \"100%\"]\n", deploy);
    PipelineFile::parse(
        &text.replace("command = [\"bin/web\"]", "command = [\"bin/web\"]\nstart = \"in-place\""),
    )
    .unwrap()
}

/// Six targets in two zones, all changed in place to a bad release whose rollout was then aborted.
pub(super) fn rolling_back() -> (World, RolloutId, ReleaseId) {
    let file = in_place(
        "strategy = \"rolling\"\nspread = \"zone\"\nmax_unavailable = 3\nrollback = { max_unavailable = 2 }\n",
    );
    let (mut world, _) = World::with_fleet(6, FILE);
    let good = world.deployed(1, &file);
    let bad = world.release(2, &file);
    let id = world.start(&bad, Purpose::Deploy).unwrap();
    while world.rollout(id).sets.changed.len() < 6 {
        assert!(world.index < 5000, "the rollout does not get there");
        let RolloutAction::AssignTargets { targets, .. } = change(&world, id, 0).unwrap() else {
            panic!("no change")
        };
        world.ok(RolloutAction::AssignTargets {
            rollout: id,
            targets: targets.clone(),
            left_out: set([]),
        });
        targets.iter().for_each(|target| world.report(target, Some(&bad), Progress::Healthy, true));
    }
    world.ok(RolloutAction::Abort { rollout: id, why: Some("it burns".into()) });
    (world, id, good)
}

fn change(world: &World, id: RolloutId, elapsed_secs: u64) -> Option<RolloutAction> {
    decide(world, id, &set(0..6), &set([]), elapsed_secs).action
}

pub(super) fn revert(id: RolloutId, targets: impl IntoIterator<Item = u32>) -> RolloutAction {
    RolloutAction::RevertTargets { rollout: id, targets: set(targets) }
}

#[test]
fn reverted_target_is_leased_the_ports_of_the_stable_release_that_it_lacks() {
    let (mut world, id, _) = rolling_back();
    port_leases::free_all(&mut world.tables, &set([0, 2]), &name("shop/production")).unwrap();
    world.ok(revert(id, [0]));
    let leases = world.tables.records::<PortLeases>().next().unwrap();
    assert_eq!([0, 2].map(|target| leases.pair(target)), [Some([20_000, 20_001]), None]);
}

#[test]
fn in_place_rollback_takes_one_zone_after_the_other() {
    let (mut world, id, good) = rolling_back();
    let mut steps = Vec::new();
    while world.rollout(id).sets.reverted.len() < 6 {
        assert!(world.index < 5000, "the rollout does not get there");
        let Some(RolloutAction::RevertTargets { targets, .. }) = change(&world, id, 0) else {
            panic!("no step")
        };
        world.ok(revert(id, targets.clone()));
        let waiting = decide(&world, id, &set(0..6), &set([]), 1);
        assert!(matches!(waits(&waiting), WaitReason::Restoration { .. }), "{waiting:?}");
        targets
            .iter()
            .for_each(|target| world.report(target, Some(&good), Progress::Healthy, true));
        steps.push(Vec::from_iter(targets));
    }

    assert_eq!(steps, [vec![0, 2], vec![4], vec![1, 3], vec![5]]);
    world.ok(change(&world, id, 0).unwrap());
    assert_eq!(world.rollout(id).state, RolloutState::RolledBack);
}

#[test]
fn in_place_rollback_is_refused_beyond_its_bounds() {
    let (mut world, id, _) = rolling_back();
    assert_eq!(world.refused(revert(id, [0, 2, 4])), "too_many_unavailable");
    assert_eq!(world.refused(revert(id, [0, 1])), "too_many_unavailable", "they are of two zones");
    world.ok(revert(id, [0, 2]));
    assert_eq!(world.refused(revert(id, [4])), "too_many_unavailable");
    // Reverting a target that is already broken does not count against the limit.
    let bad = world.rollout(id).head.release;
    world.report(1, Some(&bad), Progress::Unhealthy, false);
    world.ok(revert(id, [1]));
}

#[test]
fn in_place_rollback_gives_up_targets_only_after_the_recorded_deadline() {
    let (mut world, id, _) = rolling_back();
    world.ok(revert(id, [0, 2]));
    let Some(RolloutAction::RecordElapsed { elapsed, .. }) = change(&world, id, LATE) else {
        panic!("not recorded first")
    };
    assert_eq!(world.refused(revert(id, [4])), "too_many_unavailable");

    let stale =
        RolloutAction::RecordElapsed { rollout: id, wave: 0, step: 0, clock_starts: 6, elapsed };
    assert_eq!(world.refused(stale), "illegal_transition", "that was the batch before");

    world.ok(RolloutAction::RecordElapsed {
        rollout: id,
        wave: 0,
        step: 0,
        clock_starts: 8,
        elapsed,
    });
    assert_eq!(change(&world, id, LATE), Some(revert(id, [4])), "the disturbed zone comes first");
    assert_eq!(
        world.refused(revert(id, [1, 4])),
        "too_many_unavailable",
        "the deadline excuses none of a later step"
    );

    world.ok(revert(id, [4]));
    assert_eq!(world.rollout(id).sets.given_up, set([0, 2]));
    assert_eq!(world.refused(revert(id, [1])), "too_many_unavailable", "the third is on its way");
}

#[test]
fn target_that_missed_the_deadline_of_a_rollback_counts_for_the_next_one() {
    let (mut world, id, good) = rolling_back();
    world.ok(revert(id, [0, 2]));
    world.report(0, Some(&good), Progress::Unhealthy, false);
    let late = change(&world, id, LATE).unwrap();
    assert!(matches!(late, RolloutAction::RecordElapsed { .. }), "{late:?}");
    world.ok(late);
    let back = world.start(&good, Purpose::Rollback).unwrap();
    assert_eq!(world.rollout(back).sets.disturbed, set([0, 2]));
    let other_zone =
        RolloutAction::AssignTargets { rollout: back, targets: set([1]), left_out: set([]) };
    assert_eq!(world.refused(other_zone), "too_many_unavailable");
}

#[test]
fn target_that_was_down_and_serves_again_counts_when_it_goes_back() {
    let file = in_place(
        "strategy = \"rolling\"\nmax_unavailable = 3\nrollback = { max_unavailable = 1 }\n",
    );
    let (mut world, _) = World::with_fleet(4, FILE);
    let good = world.deployed(1, &file);
    let bad = world.release(2, &file);
    world.report(0, Some(&good), Progress::Unhealthy, false);

    let id = world.start(&bad, Purpose::Deploy).unwrap();
    world.ok(RolloutAction::AssignTargets { rollout: id, targets: set([0, 1]), left_out: set([]) });
    world.report(1, Some(&bad), Progress::Healthy, true);
    let pipeline = name("shop");
    let release = Some(good);
    let progress = Progress::Healthy;
    let instances = Vec::new();
    let recovered = Report {
        pipeline,
        environment: "production".parse().unwrap(),
        release,
        assigned_by: None,
        progress,
        serving: true,
        instances,
        failure: None,
        switch: None,
    };

    world.ok(world.reports(vec![(0, recovered)]));
    world.ok(RolloutAction::Abort { rollout: id, why: Some("it burns".into()) });
    assert_eq!(world.refused(revert(id, [0, 1])), "too_many_unavailable");
    world.ok(revert(id, [0]));
    assert_eq!(world.refused(revert(id, [1])), "too_many_unavailable");
}

#[test]
fn first_deploy_in_place_stops_at_once_when_aborted() {
    let text =
        FILE.replace("command = [\"bin/web\"]", "command = [\"bin/web\"]\nstart = \"in-place\"");
    let (mut world, file) = World::with_fleet(4, &text.replace("[1, \"50%\", ", "["));
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(id);
    world.ok(RolloutAction::Abort { rollout: id, why: Some("no".into()) });
    let changed = world.rollout(id).sets.changed;
    assert_eq!(decide(&world, id, &set(0..4), &set([]), 0).action, Some(revert(id, changed)));
}

#[test]
fn aborted_rollback_waits_for_a_connected_target_that_its_plan_left_out() {
    let (mut world, file) = World::with_fleet(6, FILE);
    let first = world.deployed(1, &file);
    let second = world.deployed(2, &file);
    let third = world.release(3, &file);
    let forward = world.start(&third, Purpose::Deploy).unwrap();
    world.change_wave(forward);

    let canary = world.wave_targets(forward).min().unwrap();
    world.report(canary, Some(&third), Progress::Healthy, true);
    world.ok(FleetAction::Cordon { name: name(&format!("web-{canary}")), why: "disk".into() });
    let back = world.start(&first, Purpose::Rollback).unwrap();
    assert!(!world.rollout(back).plan.targets().contains(canary));

    world.ok(RolloutAction::Abort { rollout: back, why: Some("no".into()) });
    world.ok(revert(back, [canary]));
    let step = |world: &World, elapsed| decide_at(world, back, elapsed);
    let waiting = step(&world, Millis(0));
    assert!(matches!(waits(&waiting), WaitReason::Restoration { .. }), "{waiting:?}");

    let mut overdue = world.clone();
    miss_deadline(&mut overdue, back);
    let late = step(&overdue, Millis::from_secs(LATE)).action;
    assert_eq!(
        late,
        Some(RolloutAction::FinishRollback { rollout: back, unreachable: set([]) }),
        "it is connected"
    );

    world.report(canary, Some(&second), Progress::Healthy, true);
    world.ok(step(&world, Millis(0)).action.unwrap());
    let rollout = world.rollout(back);
    assert!(
        rollout.state == RolloutState::RolledBack && rollout.sets.left_out.is_empty(),
        "{rollout:?}"
    );
}

#[test]
fn rollback_counts_what_the_rollout_before_it_broke() {
    let file = in_place(
        "strategy = \"rolling\"\nmax_unavailable = 3\nmax_failures = 3\nrollback = { max_unavailable = 3 }\n",
    );
    let (mut world, _) = World::with_fleet(8, FILE);
    let step = |world: &World, id| decide(world, id, &set(0..8), &set([]), 0).action;
    let good = world.deployed(1, &file);
    let bad = world.release(2, &file);
    world.report(7, Some(&good), Progress::Unhealthy, false);

    let forward = world.start(&bad, Purpose::Deploy).unwrap();
    world.ok(step(&world, forward).unwrap());
    assert_eq!(world.rollout(forward).sets.changed, set([0, 1, 2, 7]), "one was down already");
    world.report(0, Some(&bad), Progress::Healthy, true);
    world.report(1, Some(&bad), Progress::Failed, false);

    let back = world.start(&good, Purpose::Rollback).unwrap();
    let Some(RolloutAction::AssignTargets { targets, .. }) = step(&world, back) else {
        panic!("no step")
    };
    assert_eq!(targets, set([0, 1, 2, 7]), "what is at risk or down at once, and one more");

    let too_many = RolloutAction::AssignTargets {
        rollout: back,
        targets: set([0, 1, 2, 3, 7]),
        left_out: set([]),
    };
    assert_eq!(world.refused(too_many), "too_many_unavailable");

    world.ok(RolloutAction::AssignTargets { rollout: back, targets, left_out: set([]) });
    assert_eq!(world.rollout(back).sets.down_before, set([7]));
    world.report(7, Some(&good), Progress::Failed, false);
    let next = decide(&world, back, &set(0..8), &set([]), 0);
    assert!(matches!(waits(&next), WaitReason::Convergence { .. }), "{next:?}");

    world.report(1, Some(&good), Progress::Healthy, true);
    let Some(RolloutAction::AssignTargets { targets, .. }) = step(&world, back) else {
        panic!("no step")
    };
    assert_eq!(targets, set([3]));
}

#[test]
fn target_that_a_preempted_rollout_left_changing_counts_through_every_further_preemption() {
    let (mut world, _) = World::with_fleet(4, FILE);
    let deploy = "strategy = \"rolling\"\nmax_unavailable = 1\n";
    let file =
        PipelineFile::parse(&FILE.replace("waves = [1, \"50%\", \"100%\"]\n", deploy)).unwrap();
    let good = world.deployed(1, &file);
    let again = world.start(&good, Purpose::Deploy).unwrap();
    world.ok(decide(&world, again, &set(0..4), &set([]), 0).action.unwrap());
    assert_eq!(world.rollout(again).sets.changed, set([0]));

    let first = world.start(&good, Purpose::Rollback).unwrap();
    world.ok(decide(&world, first, &set(1..4), &set([0]), 0).action.unwrap());
    assert_eq!(world.rollout(first).sets.left_out, set([0]));
    let second = world.start(&good, Purpose::Rollback).unwrap();
    world.report(0, Some(&good), Progress::Unhealthy, false);
    world.ok(decide(&world, second, &set(0..4), &set([]), 0).action.unwrap());
    (1..4).for_each(|target| world.report(target, Some(&good), Progress::Healthy, true));
    world.report(0, Some(&good), Progress::Unhealthy, false);
    assert!(
        world.rollout(second).sets.down_before.is_empty(),
        "it served until a rollout changed it"
    );
    let next = decide(&world, second, &set(0..4), &set([]), 0);
    assert!(matches!(verdict(&next), Some((Verdict::Fail, _))), "{next:?}");
}

/// Four targets with an in-place rollout that was changing `broken` when a rollback preempted it.
fn preempted(broken: u32) -> (World, RolloutId, RolloutId, ReleaseId) {
    let file = in_place(&format!(
        "strategy = \"rolling\"\nmax_unavailable = {broken}\nrollback = {{ max_unavailable = 1 }}\n"
    ));
    let (mut world, _) = World::with_fleet(4, FILE);
    let good = world.deployed(1, &file);
    let bad = world.release(2, &file);
    let forward = world.start(&bad, Purpose::Deploy).unwrap();
    world.ok(decide(&world, forward, &set(0..4), &set([]), 0).action.unwrap());
    let back = world.start(&good, Purpose::Rollback).unwrap();
    assert_eq!(world.rollout(back).sets.disturbed, set(0..broken));
    (world, forward, back, bad)
}

#[test]
fn target_that_recovers_before_the_rollback_changes_it_is_no_longer_free() {
    let (mut world, forward, back, bad) = preempted(2);
    let both =
        RolloutAction::AssignTargets { rollout: back, targets: set([0, 1]), left_out: set([]) };
    world.clone().ok(both.clone());

    let pipeline = name("shop");
    let release = Some(bad);
    let assigned_by = Some(AssignedBy::Change(forward));
    let progress = Progress::Healthy;
    let instances = Vec::new();
    let late = Report {
        pipeline,
        environment: "production".parse().unwrap(),
        release,
        assigned_by,
        progress,
        serving: true,
        instances,
        failure: None,
        switch: None,
    };

    world.ok(world.reports(vec![(0, Report { assigned_by: None, ..late.clone() })]));
    assert_eq!(world.rollout(back).sets.disturbed, set([0, 1]), "that may be from before the step");
    world.ok(world.reports(vec![(0, late)]));
    assert_eq!(world.rollout(back).sets.disturbed, set([1]));
    assert_eq!(world.refused(both), "too_many_unavailable");
}

#[test]
fn rollback_asks_the_targets_at_risk_whether_they_have_recovered() {
    let (mut world, _, back, bad) = preempted(2);
    let asked = Some(AssignedBy::TakeOver(back));
    assert_eq!([0, 1, 2].map(|target| world.assigned_by(target)), [asked, asked, None]);
    assert_eq!(world.assigned(0), Some(bad.clone()));
    world.report(0, Some(&bad), Progress::Healthy, true);
    world.report(1, Some(&bad), Progress::Failed, false);
    assert_eq!([0, 1].map(|target| world.assigned_by(target)), [None, asked]);
    let Some(RolloutAction::AssignTargets { targets, .. }) =
        decide(&world, back, &set(0..4), &set([]), 0).action
    else {
        panic!("no step")
    };
    assert_eq!(targets, set([1]), "the one that serves again waits for the one that is down");
}

#[test]
fn target_that_left_before_a_rollback_does_not_return_to_the_preempted_release() {
    let (mut world, file) = World::with_fleet(4, FILE);
    let good = world.deployed(1, &file);
    let bad = world.release(2, &file);
    let forward = world.start(&bad, Purpose::Deploy).unwrap();
    world.change_wave(forward);
    let canary = world.wave_targets(forward).min().unwrap();
    world.ok(FleetAction::Drain { name: info(canary).name, why: None, allow_outage: true });
    world.start(&good, Purpose::Rollback).unwrap();
    world.ok(FleetAction::Uncordon { name: info(canary).name });
    assert_eq!(world.assigned(canary), Some(good));
}

#[test]
fn target_that_returns_from_a_drain_during_a_rollback_does_not_wait_for_its_turn() {
    let (mut world, aborted, good) = rolling_back();
    world.ok(revert(aborted, [0, 2]));
    world.ok(FleetAction::Drain { name: info(1).name, why: None, allow_outage: true });
    world.report(1, None, Progress::Stopped, false);
    assert_eq!(change(&world, aborted, 0), None, "the limit is reached, and in another zone");
    world.ok(FleetAction::Uncordon { name: info(1).name });
    assert_eq!(change(&world, aborted, 0), Some(revert(aborted, [1])));
    world.ok(revert(aborted, [1]));
    assert_eq!(world.assigned(1), Some(good));
}

#[test]
fn preempted_release_is_quarantined_only_if_a_target_got_it() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let good = world.deployed(1, &file);
    let new = world.release(2, &file);
    let forward = world.start(&new, Purpose::Deploy).unwrap();
    let quarantined_by_rollback = |mut world: World| {
        world.start(&good, Purpose::Rollback).unwrap();
        world
            .deployment()
            .quarantined
            .into_iter()
            .map(|quarantined| quarantined.release)
            .collect::<Vec<_>>()
    };

    assert_eq!(quarantined_by_rollback(world.clone()), []);
    world.change_wave(forward);
    assert_eq!(quarantined_by_rollback(world), [new]);
}

#[test]
fn release_is_tried_again_for_a_new_step_but_not_for_a_takeover() {
    let change = AssignedBy::Change(RolloutId(2));
    let takeover = AssignedBy::TakeOver(RolloutId(2));
    assert_eq!(
        [None, Some(takeover), Some(change)].map(|before| change.is_new_attempt(before)),
        [true, true, false]
    );
    assert!(!takeover.is_new_attempt(Some(AssignedBy::Change(RolloutId(1)))));
}

#[test]
fn target_that_was_going_back_recovers_under_the_next_rollback() {
    let (mut world, aborted, good) = rolling_back();
    world.ok(revert(aborted, [0, 2]));
    let back = world.start(&good, Purpose::Rollback).unwrap();
    assert_eq!(world.rollout(back).sets.disturbed, set([0, 2]));

    let pipeline = name("shop");
    let release = Some(good);
    let assigned_by = Some(AssignedBy::Revert(aborted));
    let progress = Progress::Healthy;
    let instances = Vec::new();
    let report = Report {
        pipeline,
        environment: "production".parse().unwrap(),
        release,
        assigned_by,
        progress,
        serving: true,
        instances,
        failure: None,
        switch: None,
    };
    world.ok(world.reports(vec![(0, report)]));
    assert_eq!(world.rollout(back).sets.disturbed, set([2]));
}

#[test]
fn target_at_risk_that_was_left_out_counts_again_once_it_is_back() {
    let (mut world, _, back, _) = preempted(1);
    let change =
        |targets| RolloutAction::AssignTargets { rollout: back, targets, left_out: set([]) };
    world.connect(1, &set(1..4));
    world.ok(FleetAction::DeclareLost { targets: set([0]) });
    world.ok(RolloutAction::AssignTargets { rollout: back, targets: set([]), left_out: set([0]) });
    world.clone().ok(change(set([1])));
    world.connect(1, &set(0..4));
    assert_eq!(world.refused(change(set([1]))), "too_many_unavailable");
    let next = decide(&world, back, &set(0..4), &set([]), 0);
    assert_eq!(next.action, Some(change(set([0]))));
}

#[test]
fn report_from_before_a_step_does_not_answer_it() {
    let (mut world, file) = World::with_fleet(4, FILE);
    let good = world.deployed(1, &file);
    let bad = world.release(2, &file);
    let id = world.start(&bad, Purpose::Deploy).unwrap();
    world.change_wave(id);

    let canary = world.wave_targets(id).min().unwrap();
    world.ok(RolloutAction::Abort { rollout: id, why: Some("a mistake".into()) });
    world.ok(revert(id, [canary]));
    assert!(
        world.rollout(id).sets.restored.is_empty(),
        "it may have begun to change since it said that it is healthy"
    );

    let pipeline = name("shop");
    let release = Some(good.clone());
    let progress = Progress::Healthy;
    let instances = Vec::new();
    let before = Report {
        pipeline,
        environment: "production".parse().unwrap(),
        release,
        assigned_by: None,
        progress,
        serving: true,
        instances,
        failure: None,
        switch: None,
    };

    let late = world.reports(vec![
        (canary, Report { assigned_by: Some(AssignedBy::Change(id)), ..before.clone() }),
        (canary, before),
    ]);
    world.ok(late);

    let next = decide(&world, id, &set(0..4), &set([]), 0);
    assert!(matches!(waits(&next), WaitReason::Restoration { .. }), "{next:?}");
    world.report(canary, Some(&good), Progress::Healthy, true);
    world.ok(change(&world, id, 0).unwrap());
    assert_eq!(world.rollout(id).state, RolloutState::RolledBack);
}

#[test]
fn rollback_does_not_fail_before_its_deadline_for_a_report_that_overtook_its_end() {
    let (mut world, id, canary, _) = begun();
    world.change_wave(id);
    world.ok(RolloutAction::Abort { rollout: id, why: None });
    world.ok(revert(id, [canary]));
    let stable = world.rollout(id).head.stable;
    world.report(canary, stable.as_ref(), Progress::Healthy, true);
    let finish = decide_at(&world, id, Millis(0)).action.unwrap();
    world.report(canary, stable.as_ref(), Progress::Starting, false);
    assert_eq!(world.refused(finish.clone()), "illegal_transition");

    let deadline = world.rollout(id).settings.rollback_deadline;
    world.ok(world.rollout(id).watched_for(deadline));
    assert_eq!(world.refused(finish.clone()), "illegal_transition");
    let late = Millis(deadline.0 + 1);
    world.ok(decide_at(&world, id, late).action.unwrap());
    assert_eq!(decide_at(&world, id, late).action, Some(finish.clone()));
    world.ok(finish);
    assert_eq!(world.rollout(id).state, RolloutState::Failed);
}
