//! Tests that a batch, which reads only some chunks of its rollout, has the same result as if it
//! had read all chunks.

use proptest::{collection::vec, prelude::*, sample::select};
use roaring::RoaringBitmap;
use swell_records::{
    fleet::{chunk::CHUNK_TARGETS, observation::Progress},
    rollout::{Purpose, RolloutAction, RolloutCounts, RolloutHead, RolloutState},
};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    testing::name,
    units::Millis,
};

use super::{
    backward::{in_place, revert},
    waits::set,
};
use crate::{testing::*, workload::port_leases};

const ANY_ZONES: &str = "";
const ONE_ZONE: &str = "spread = \"zone\"\n";

/// An in-place rollout that changes two of `count` targets at a time. Each target is alone in its
/// chunk. Also returns the stable release.
fn rolling(count: u32, spread: &str) -> (World, RolloutId, ReleaseId) {
    let file = in_place(&format!(
        "strategy = \"rolling\"\nmax_unavailable = 2\nrollback = {{ max_unavailable = 2 }}\n{spread}"
    ));
    let (mut world, _) = World::with_sparse_fleet(count, 1, FILE);
    let stable = world.deployed(1, &file);
    let release = world.release(2, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    (world, id, stable)
}

fn target(chunk: u32) -> u32 {
    chunk * CHUNK_TARGETS
}

fn assign(id: RolloutId, chunk: u32) -> RolloutAction {
    RolloutAction::AssignTargets { rollout: id, targets: set([target(chunk)]), left_out: set([]) }
}

/// Lets the target in `chunk` report on its assigned release.
fn report(world: &mut World, chunk: u32, progress: Progress, serving: bool) {
    let release = world.assigned(target(chunk));
    world.report(target(chunk), release.as_ref(), progress, serving);
}

#[test]
fn batch_reads_the_same_number_of_records_however_many_chunks_are_done_or_to_come() {
    let most_reads = |count: u32| {
        let (mut world, id, _) = rolling(count, ANY_ZONES);
        let pass = |world: &mut World, step: &dyn Fn(u32) -> RolloutAction| {
            let reads = |chunk| {
                world.ok(step(chunk));
                let reads = world.reads;
                report(world, chunk, Progress::Healthy, true);
                reads
            };
            (0..count).map(reads).max()
        };
        let forward = pass(&mut world, &|chunk| assign(id, chunk));
        world.ok(RolloutAction::Abort { rollout: id, why: None });
        (forward, pass(&mut world, &|chunk| revert(id, [target(chunk)])))
    };
    assert_eq!(most_reads(50), most_reads(3));
}

#[test]
fn batch_takes_port_ranges_from_the_record_that_it_reads_for_cordons() {
    let reads = |has_ports: bool| {
        let (mut world, id, _) = rolling(1, ANY_ZONES);
        if !has_ports {
            port_leases::free_all(&mut world.tables, &set([target(0)]), &name("shop/production"))
                .unwrap();
        }
        world.ok(assign(id, 0));
        world.reads
    };
    assert_eq!(reads(false), reads(true));
}

#[test]
fn batch_is_refused_while_targets_of_other_chunks_are_unavailable() {
    let (mut world, id, _) = rolling(4, ANY_ZONES);
    world.ok(assign(id, 0));
    world.ok(assign(id, 1));
    assert_eq!(world.refused(assign(id, 2)), "too_many_unavailable");

    report(&mut world, 0, Progress::Healthy, true);
    world.ok(assign(id, 2));
    report(&mut world, 1, Progress::Healthy, true);
    report(&mut world, 0, Progress::Failed, false);
    assert_eq!(
        world.refused(assign(id, 3)),
        "too_many_unavailable",
        "a chunk that was done counts again"
    );
}

#[test]
fn batch_is_refused_while_a_target_of_another_chunk_and_zone_is_unavailable() {
    let (mut world, id, _) = rolling(4, ONE_ZONE);
    world.ok(assign(id, 0));
    assert_eq!(world.refused(assign(id, 1)), "too_many_unavailable");
    world.ok(assign(id, 2));
}

const TARGETS: u32 = 6;

#[derive(Debug, Clone)]
enum Step {
    /// Changes or reverts the targets of the first set, and leaves out those of the second.
    Batch(RoaringBitmap, RoaringBitmap),
    Report(u32, Progress, bool),
    Leave(u32),
    Abort,
    MissDeadline,
    Preempt,
}

fn step() -> impl Strategy<Value = Step> {
    let targets =
        |max| vec((0..TARGETS).prop_map(target), 0..=max).prop_map(RoaringBitmap::from_iter);
    let progress = prop_oneof![Just(Progress::Starting), Just(Progress::Failed)];
    prop_oneof![
        16 => (targets(2), targets(1)).prop_map(|(targets, left_out)| Step::Batch(targets, left_out)),
        16 => (0..TARGETS).prop_map(|chunk| Step::Report(chunk, Progress::Healthy, true)),
        6 => (0..TARGETS, progress, any::<bool>()).prop_map(|(chunk, progress, serving)| Step::Report(chunk, progress, serving)),
        1 => (0..TARGETS).prop_map(Step::Leave),
        1 => Just(Step::Abort),
        2 => Just(Step::MissDeadline),
        1 => Just(Step::Preempt),
    ]
}

/// Applies `batch` to the world and to a copy, and compares the results. The copy's rollout head
/// does not list its unsettled chunks, so the copy reads all chunks.
fn assert_same_as_with_all_chunks(world: &mut World, id: RolloutId, batch: RolloutAction) {
    let mut whole = world.clone();
    whole.put(&RolloutHead { unsettled_chunks: None, ..world.rollout(id).head });
    let events = |world: &mut World| world.try_apply(batch.clone()).map(|applied| applied.events);
    assert_eq!(events(world), events(&mut whole));
    let mut rollout = world.rollout(id);
    assert_eq!(rollout.counts, RolloutCounts::of(&rollout.sets));
    rollout.unsettled_chunks = None;
    assert_eq!(rollout, whole.rollout(id));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn batch_has_the_same_outcome_as_with_all_chunks(steps in vec(step(), 40..80), spread in select(&[ANY_ZONES, ONE_ZONE])) {
        let (mut world, mut id, stable) = rolling(TARGETS, spread);
        for step in steps {
            let head = world.rollout(id).head;
            match step {
                Step::Batch(targets, _) if head.state == RolloutState::RollingBack => {
                    assert_same_as_with_all_chunks(&mut world, id, revert(id, targets));
                }
                Step::Batch(targets, left_out) => {
                    let batch = RolloutAction::AssignTargets { rollout: id, targets, left_out };
                    assert_same_as_with_all_chunks(&mut world, id, batch);
                }
                Step::Report(chunk, progress, serving) => report(&mut world, chunk, progress, serving),
                Step::Leave(chunk) => world.leave(target(chunk)),
                Step::Abort => drop(world.try_apply(RolloutAction::Abort { rollout: id, why: None })),
                Step::MissDeadline => {
                    let elapsed = Millis(head.settings.rollback_deadline.0 + 1);
                    world.try_apply(head.watched_for(elapsed)).ok();
                }
                Step::Preempt => id = world.start(&stable, Purpose::Rollback).unwrap_or(id),
            }
        }
    }
}
