//! Tests that the view of a rollout agrees with the model's rules.

use roaring::RoaringBitmap;
use swell_api::rollout::{Counts, RolloutView};
use swell_records::{
    fleet::observation::Progress,
    rollout::{Purpose, Rollout, RolloutAction, RolloutState, Verdict, WaveStatus},
};
use swell_rules::testing::{FILE, World};

use super::full_rollout;
use crate::wait::waits_for;

#[test]
fn rollout_view_counts_targets_and_says_what_it_waits_for() {
    let (mut world, file) = World::with_fleet(6, FILE);
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    let canary = world.rollout(id).plan.waves[0].targets.clone();
    let change = RolloutAction::AssignTargets {
        rollout: id,
        targets: canary.clone(),
        left_out: RoaringBitmap::new(),
    };
    world.ok(change);

    let shown = |world: &World| {
        let tables = &world.tables;
        let rollout = world.rollout(id);
        full_rollout(tables, &rollout, waits_for(tables, &rollout).unwrap()).unwrap()
    };
    let view = shown(&world);
    assert_eq!(view.state, RolloutState::Deploying);
    assert_eq!((view.total, view.waves.len()), (6, 3));
    assert_eq!((view.counts.changing, view.counts.waiting), (1, 5));
    assert_eq!(view.waves[0].state, WaveStatus::Active);
    let name = &view.waves[0].targets.names[0];
    assert_eq!((view.wait_code.as_deref(), view.needs_person), (Some("convergence"), false));
    let waits_for = view.waits_for.unwrap();
    assert!(waits_for.starts_with(&format!("{name} to become healthy")), "{waits_for}");
    assert!(view.timing.unwrap().min_duration_ms >= 20_000, "two bakes of 10 s");

    world.report(canary.min().unwrap(), Some(&release), Progress::Healthy, true);
    let view = shown(&world);
    assert_eq!((view.counts.healthy, view.waves[0].counts.healthy), (1, 1));

    assert_eq!(view.quarantined, Some(false));
    world.ok(RolloutAction::Abort { rollout: id, why: None });
    assert_eq!(shown(&world).quarantined, Some(true));
}

#[test]
fn target_that_an_aborted_rollback_took_over_counts_once() {
    let (mut world, file) = World::with_fleet(6, FILE);
    let first = world.deployed(1, &file);
    world.deployed(2, &file);
    let third = world.release(3, &file);
    let deploy = world.start(&third, Purpose::Deploy).unwrap();
    world.change_wave(deploy);
    let id = world.start(&first, Purpose::Rollback).unwrap();
    world.ok(RolloutAction::Abort { rollout: id, why: None });
    let targets = world.rollout(id).touched();
    world.ok(RolloutAction::RevertTargets { rollout: id, targets });
    let view = full_rollout(&world.tables, &world.rollout(id), None).unwrap();
    let expected = Counts { waiting: 5, reverting: 1, ..Counts::default() };
    assert_eq!((&view.counts, &view.waves[0].counts), (&expected, &expected));
}

#[test]
fn counts_in_lists_are_those_of_the_targets() {
    let (mut world, file) = World::with_fleet(6, FILE);
    world.deployed(1, &file);
    let release = world.release(2, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    let mut seen = Vec::new();
    let mut compare = |world: &World| {
        let rollout = world.rollout(id);
        let listed = Rollout::without_targets(&world.tables, rollout.head.clone()).unwrap();
        assert!(listed.sets.changed.is_empty(), "its targets were read");
        let counts = RolloutView::brief(&listed, None).counts;
        assert_eq!(counts, Counts::of(&rollout, &rollout.plan.targets()));
        seen.push(counts);
    };

    compare(&world);
    world.change_wave(id);
    world.report(world.wave_targets(id).min().unwrap(), Some(&release), Progress::Healthy, true);
    (0..2).for_each(|_| drop(world.judge(id, Verdict::Pass).unwrap()));
    world.change_wave(id);

    let failed =
        (world.wave_targets(id) & world.rollout(id).plan.waves[1].targets.clone()).min().unwrap();
    world.report(failed, Some(&release), Progress::Failed, false);
    compare(&world);
    world.ok(RolloutAction::Abort { rollout: id, why: None });

    let touched = world.rollout(id).touched();
    world.ok(RolloutAction::RevertTargets { rollout: id, targets: touched.clone() });
    compare(&world);
    let stable = world.rollout(id).stable.clone();
    world.report(touched.min().unwrap(), stable.as_ref(), Progress::Healthy, true);
    compare(&world);
    assert!(
        seen[1].failed == 1
            && seen[1].healthy == 1
            && seen[2].reverting > 1
            && seen[3].restored == 1,
        "{seen:?}"
    );
}
