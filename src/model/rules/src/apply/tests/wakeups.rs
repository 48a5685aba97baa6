//! Tests which changes and which deadlines wake the actor of a waiting rollout, and which let it
//! sleep.

use swell_records::{
    change::Change,
    fleet::{chunk::CHUNK_TARGETS, observation::Progress},
    rollout::{RolloutAction, Verdict, WaitReason},
    tables::{Table, key},
};
use swell_values::{ids::RolloutId, testing::name, units::Millis};

use super::{
    backward::{revert, rolling_back},
    waits::{begun, decide_at, set, verdict, waits},
};
use crate::{
    rollout::decide::{ChangedInputs, Conditions, RolloutInputs, next_due},
    testing::*,
};

/// The time until which the actor sleeps when it has decided at `elapsed`.
fn due(world: &World, id: RolloutId, elapsed: Millis) -> Option<Millis> {
    let rollout = world.rollout(id);
    let seen = Conditions::from_state(&world.tables, &rollout, elapsed).unwrap();
    next_due(&world.tables, &rollout, &seen, &decide_at(world, id, elapsed)).unwrap()
}

#[test]
fn rollout_wakes_for_each_record_that_it_reads_and_one_elsewhere_sleeps() {
    let (world, id, _, _) = begun();
    let inputs = RolloutInputs::from_tables(&world.tables, &world.rollout(id)).unwrap();
    let elsewhere = RolloutInputs {
        environment: name("staging"),
        targets: set([CHUNK_TARGETS]),
        ..inputs.clone()
    };
    let woken = |changed: ChangedInputs| {
        (changed.affects(id, &inputs), changed.affects(RolloutId(77), &elsewhere))
    };

    let last = |is_of_kind: fn(&Change) -> bool| {
        world
            .applied
            .iter()
            .flat_map(|applied| &applied.changes)
            .rfind(|change| is_of_kind(change))
            .unwrap()
            .clone()
    };

    let read = [
        last(|change| matches!(change, Change::Rollout(_))),
        last(|change| matches!(change, Change::Deployment(_))),
        last(|change| matches!(change, Change::Environment(_))),
        last(|change| matches!(change, Change::EnvironmentMembers(_))),
        last(|change| matches!(change, Change::Target(_))),
        last(|change| matches!(change, Change::PortLeases(_))),
        last(|change| matches!(change, Change::Observation(_))),
        Change::Removed(Table::EnvironmentMembers, key("production").then(0_u32)),
        Change::Removed(Table::PortLeases, key(0_u32).then("shop")),
        Change::Removed(Table::Targets, key(3_u32)),
    ];

    for change in &read {
        assert_eq!(woken(ChangedInputs::of([change], set([]))), (true, false), "{change:?}");
    }
    let build = last(|change| matches!(change, Change::Build(_)));
    assert_eq!(woken(ChangedInputs::of([&build], set([]))), (false, false));
    assert_eq!(
        woken(ChangedInputs::of([&build], set([3]))),
        (true, false),
        "one of its targets disconnected"
    );
}

#[test]
fn batch_has_its_whole_deadline_and_fails_right_after() {
    let (mut world, id, _, _) = begun();
    world.change_wave(id);
    let deadline = world.rollout(id).settings.batch_deadline;
    let over = Millis(deadline.0 + 1);
    assert_eq!(
        [Millis(0), deadline, over].map(|elapsed| due(&world, id, elapsed)),
        [Some(over), Some(over), None]
    );
    assert!(matches!(verdict(&decide_at(&world, id, over)), Some((Verdict::Fail, _))));

    world.connect(1, &set([]));
    assert_eq!(
        due(&world, id, Millis(0)),
        Some(over),
        "from then on it says that it waits for a connection"
    );
}

#[test]
fn rollout_wakes_at_the_end_of_its_bake_unless_it_is_paused() {
    let (mut world, id, canary, release) = begun();
    world.change_wave(id);
    world.report(canary, Some(&release), Progress::Healthy, true);
    world.judge(id, Verdict::Pass).unwrap();
    assert_eq!(due(&world, id, Millis(0)), Some(Millis::from_secs(10)));
    world.ok(RolloutAction::Pause { rollout: id, why: None });
    assert_eq!(due(&world, id, Millis(0)), None);
}

#[test]
fn step_of_a_rollback_has_its_whole_deadline() {
    let (mut world, id, _) = rolling_back();
    world.ok(revert(id, [0, 2]));
    let elapsed = world.rollout(id).settings.rollback_deadline;
    let record =
        RolloutAction::RecordElapsed { rollout: id, wave: 0, step: 0, clock_starts: 8, elapsed };

    world.ok(record.clone());
    // A leader that got no answer proposes the same action again.
    world.ok(record);
    assert!(matches!(waits(&decide_at(&world, id, elapsed)), WaitReason::Restoration { .. }));
    assert_eq!(due(&world, id, elapsed), Some(Millis(elapsed.0 + 1)));
}
