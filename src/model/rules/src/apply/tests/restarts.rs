//! Tests restarts that users request: their batches, their ends, and rollouts that interrupt them.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{
        EnvironmentAction, FleetAction,
        observation::{AssignedBy, Progress},
    },
    rollout::{BlockReason, Purpose, RestartState, RolloutState},
};
use swell_values::{testing::name, units::Millis};

use super::{
    backward::in_place,
    waits::{LATE, set},
};
use crate::{rollout::budget::Budget, testing::*, workload::reconcile::steps::restart as next};

fn restart(target: Option<&str>) -> EnvironmentAction {
    EnvironmentAction::Restart {
        name: name("production"),
        pipeline: name("shop"),
        target: target.map(name),
        why: None,
    }
}

/// Four targets in two zones with an in-place service. The stable release allows `max_unavailable`
/// targets of one zone to stop at a time.
fn running(max_unavailable: impl std::fmt::Display) -> World {
    let (mut world, file) = World::with_fleet(4, FILE);
    world.deployed(1, &file);
    let file = in_place(&format!(
        "strategy = \"rolling\"\nspread = \"zone\"\nmax_unavailable = {max_unavailable}\n"
    ));
    let mut deployment = world.deployment();
    deployment.stable = Some(world.release(2, &file));
    world.put(&deployment);
    answer(&mut world, 0..4, Progress::Healthy);
    world
}

fn answer(world: &mut World, targets: impl IntoIterator<Item = u32>, progress: Progress) {
    let stable = world.deployment().stable;
    targets.into_iter().for_each(|target| {
        world.report(target, stable.as_ref(), progress, progress == Progress::Healthy)
    });
}

/// Lets the leader take a step, and returns the targets that are then asked to restart.
fn step(world: &mut World, waited_secs: u64) -> RoaringBitmap {
    if let Some(action) =
        next(&world.tables, &world.deployment(), Millis::from_secs(waited_secs)).unwrap()
    {
        world.ok(action);
    }
    (0..4)
        .filter(|target| matches!(world.assigned_by(*target), Some(AssignedBy::Restart(_))))
        .collect()
}

fn outcome(world: &World) -> (RestartState, u64) {
    world.deployment().restart.map(|restart| (restart.state, restart.restarted)).unwrap()
}

#[test]
fn restart_of_a_pipeline_that_is_not_deployed_or_has_no_targets_is_refused() {
    let (mut world, file) = World::with_fleet(1, FILE);
    assert_eq!(world.refused(restart(None)), "not_deployed");
    world.deployed(1, &file);
    world.leave(0);
    assert_eq!(world.refused(restart(None)), "invalid");
}

#[test]
fn restart_takes_one_zone_at_a_time_and_believes_no_earlier_report() {
    let mut world = running(3);
    for _ in 0..2 {
        world.ok(restart(None));
        assert_eq!(world.refused(restart(None)), "restarting");
        for [one, other] in [[0, 2], [1, 3]] {
            assert_eq!(step(&mut world, 0), set([one, other]));
            answer(&mut world, [one], Progress::Healthy);
            let forced = EnvironmentAction::AdvanceRestart {
                name: name("production"),
                pipeline: name("shop"),
                overdue: set([]),
            };
            assert!(world.ok(forced).events.is_empty(), "the other one has not answered");
            answer(&mut world, [other], Progress::Healthy);
        }
        assert_eq!((step(&mut world, 0), outcome(&world)), (set([]), (RestartState::Restarted, 4)));
    }
}

#[test]
fn restart_that_fails_stops_and_breaks_no_further_target_when_repeated() {
    let mut world = running(1);
    world.ok(restart(None));
    assert_eq!(step(&mut world, 0), set([0]));
    answer(&mut world, [0], Progress::Healthy);
    assert_eq!(step(&mut world, 0), set([2]));
    answer(&mut world, [2], Progress::Failed);
    assert_eq!(step(&mut world.clone(), LATE), set([]), "it has failed and is late");
    assert_eq!((step(&mut world, 0), outcome(&world)), (set([]), (RestartState::Failed, 1)));
    world.ok(restart(None));
    assert_eq!([step(&mut world, 0), step(&mut world, 1)], [set([2]), set([2])]);
    assert_eq!((step(&mut world, LATE), outcome(&world)), (set([]), (RestartState::Failed, 0)));
}

#[test]
fn batch_of_a_restart_has_all_of_its_deadline() {
    let mut world = running(1);
    world.ok(restart(None));
    step(&mut world, 0);
    let deadline = Budget::of(&world.tables, &world.deployment()).unwrap().unwrap().deadline;
    let after = |waited| next(&world.tables, &world.deployment(), waited).unwrap();
    let late = EnvironmentAction::AdvanceRestart {
        name: name("production"),
        pipeline: name("shop"),
        overdue: set([0]),
    };
    assert_eq!((after(deadline), after(Millis(deadline.0 + 1))), (None, Some(late)));
}

#[test]
fn restart_begins_in_the_zone_of_a_straggler_that_is_on_its_way() {
    let mut world = running(3);
    let mut deployment = world.deployment();
    deployment.catching_up = set([1]);
    world.put(&deployment);
    world.report(1, Some(&name("shop@1")), Progress::Healthy, true);
    world.ok(restart(None));
    assert_eq!(step(&mut world, 0), set([1, 3]));
}

#[test]
fn restart_leaves_out_lost_targets_and_cordoned_ones_that_it_does_not_name() {
    let mut world = running(2);
    world.ok(FleetAction::Cordon { name: name("web-1"), why: "disk".into() });
    world.connect(1, &set(0..3));
    world.ok(restart(None));
    assert_eq!(step(&mut world, 0), set([0, 2]));

    answer(&mut world, [0, 2], Progress::Healthy);
    step(&mut world, LATE);
    assert_eq!(outcome(&world).0, RestartState::Restarting, "the last one may return");
    world.ok(FleetAction::DeclareLost { targets: set([3]) });
    assert_eq!((step(&mut world, 0), outcome(&world)), (set([]), (RestartState::Restarted, 2)));

    world.ok(restart(Some("web-3")));
    assert_eq!(
        (step(&mut world, 0), outcome(&world)),
        (set([]), (RestartState::Failed, 0)),
        "it reached no target"
    );

    world.leave(0);
    assert_eq!(
        [world.refused(restart(Some("web-0"))), world.refused(restart(Some("web-9")))],
        ["invalid", "not_found"]
    );
    world.ok(restart(Some("web-1")));
    assert_eq!(step(&mut world, 0), set([1]));
}

#[test]
fn deploy_waits_for_the_batch_of_a_restart_and_rollback_takes_it_over() {
    let mut world = running(1);
    world.ok(restart(None));
    step(&mut world, 0);
    let mut other = world.clone();
    let former = name("shop@1");
    let deploy = world.start(&former, Purpose::Deploy).unwrap();
    assert_eq!(
        (step(&mut world, 0), world.rollout(deploy).head.blocked),
        (set([0]), Some(BlockReason::Restart))
    );
    answer(&mut world, [0], Progress::Healthy);
    assert_eq!((step(&mut world, 0), outcome(&world)), (set([]), (RestartState::Superseded, 1)));
    world.begin(deploy);
    assert_eq!(
        (world.rollout(deploy).state, world.refused(restart(None))),
        (RolloutState::Deploying, "held")
    );

    let rollback = other.start(&former, Purpose::Rollback).unwrap();
    assert_eq!(
        (other.rollout(rollback).sets.disturbed, outcome(&other)),
        (set([0]), (RestartState::Superseded, 0))
    );
}

#[test]
fn restart_takes_its_share_of_targets_in_service_and_respects_a_later_cordon() {
    let mut world = running("\"50%\"");
    let cordon = |target| FleetAction::Cordon { name: name(target), why: "disk".into() };
    world.ok(cordon("web-1"));
    world.ok(cordon("web-3"));
    world.ok(restart(None));
    assert_eq!(step(&mut world, 0), set([0]));
    world.ok(cordon("web-2"));
    answer(&mut world, [0], Progress::Healthy);
    assert_eq!((step(&mut world, 0), outcome(&world)), (set([]), (RestartState::Restarted, 1)));
}
