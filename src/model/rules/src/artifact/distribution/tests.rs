//! Tests each rule of distribution on its own. The benchmarks' simulator tests the rules together.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use swell_records::{
    gate::Gate,
    rollout::{Purpose, RolloutState},
};
use swell_values::ids::RolloutId;
use swell_wire::distribution::{FetchReport, FetchRole, Ledger, Participant, Spread, fetch_role};

use super::*;
use crate::testing::{FILE, World};

fn zone(members: impl IntoIterator<Item = u32>) -> Neighborhood {
    let mut zone = Neighborhood::default();
    members.into_iter().for_each(|member| zone.insert(member));
    zone
}

#[test]
fn neighbors_are_mutual_at_most_twenty_and_connect_the_zone() {
    for size in [1, 2, 3, 10, 3000] {
        let zone = zone(0..size);
        let mut reached = BTreeSet::from([0]);
        let mut frontier = vec![0];
        let mut hops = 0;
        while reached.len() < size as usize {
            frontier = frontier
                .iter()
                .flat_map(|member| zone.neighbors(*member))
                .filter(|next| reached.insert(*next))
                .collect();
            hops += 1;
            assert!(hops <= 4, "a zone of {size} is not crossed in four hops");
        }
        for member in 0..size {
            let neighbors = zone.neighbors(member);
            assert!(neighbors.len() <= 20 && !neighbors.contains(&member));
            assert!(neighbors.iter().all(|other| zone.neighbors(*other).contains(&member)));
        }
    }
}

#[test]
fn member_that_leaves_changes_only_the_lists_of_its_neighbors() {
    let before = zone(0..500);
    let mut after = zone((0..500).rev());
    after.remove(77);
    let changed = (0..500).filter(|member| before.neighbors(*member) != after.neighbors(*member));
    assert_eq!(changed.collect::<Vec<_>>(), before.neighbors(77));
}

#[test]
fn others_fetch_once_the_canary_has_started_and_only_the_canary_asks_upstream() {
    let (mut world, file) = World::with_fleet(6, FILE);
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    let mut rollout = world.rollout(id).head;
    rollout.settings.canary = true;
    rollout.counts.changed = 500;
    let later = Participant {
        is_assigned: false,
        is_seed: false,
        has_neighbors: true,
        environment_size: 50_000,
    };
    let assigned = Participant { is_assigned: true, ..later };
    assert_eq!(
        [assigned, later].map(|target| fetch_role(&rollout, target)),
        [Some(FetchRole::Direct), None]
    );

    rollout.gate = Gate::Bake;
    assert_eq!(fetch_role(&rollout, later), Some(FetchRole::Member));
    assert_eq!(fetch_role(&rollout, Participant { is_seed: true, ..later }), Some(FetchRole::Seed));
    assert_eq!(
        fetch_role(&rollout, Participant { environment_size: 3, ..later }),
        Some(FetchRole::Direct)
    );
    assert_eq!(
        fetch_role(&rollout, Participant { has_neighbors: false, ..later }),
        Some(FetchRole::Direct)
    );

    rollout.wave = 1;
    rollout.gate = Gate::Convergence;
    assert_eq!(fetch_role(&rollout, assigned), Some(FetchRole::Member));
    rollout.wave = 0;
    rollout.settings.canary = false;
    assert_eq!(
        fetch_role(&rollout, assigned),
        Some(FetchRole::Direct),
        "the first batch of a rolling deploy"
    );
    rollout.counts.changed = 50_000;
    assert_eq!(
        fetch_role(&rollout, assigned),
        Some(FetchRole::Member),
        "a whole fleet at once is no canary"
    );
    rollout.purpose = Purpose::Rollback;
    assert_eq!(fetch_role(&rollout, later), Some(FetchRole::Direct));
    rollout.state = RolloutState::RollingBack;
    assert_eq!(fetch_role(&rollout, assigned), None);
}

#[test]
fn false_accusations_of_one_target_do_not_hide_a_true_one() {
    let mut ledger = Ledger::default();
    for (by, dropped) in [(7, Vec::from_iter(100..164)), (1, vec![7])] {
        ledger.record(
            by,
            FetchReport { rollout: Some(RolloutId(1)), dropped, ..FetchReport::default() },
        );
    }
    assert_eq!(ledger.spreads(None)[&RolloutId(1)].dropped, [(100, 7), (7, 1)].into());
}

#[test]
fn port_is_blocked_until_anybody_reaches_it_in_the_same_or_a_later_rollout() {
    let mut ledger = Ledger::default();
    let connected = RoaringBitmap::from_iter(0..4);
    let mut report = |rollout, reached: &[u32], unreachable: &[u32]| {
        let reached = reached.to_vec();
        let unreachable = unreachable.to_vec();
        ledger.record(
            0,
            FetchReport {
                rollout: Some(RolloutId(rollout)),
                reached,
                unreachable,
                ..FetchReport::default()
            },
        );
        Spread::of_ports(ledger.spreads(None).into_values())
            .blocked(&connected)
            .into_iter()
            .collect::<Vec<_>>()
    };

    assert_eq!(report(1, &[3], &[1, 2, 9]), [1, 2]);
    assert_eq!(report(1, &[2], &[]), [1]);
    assert_eq!(report(2, &[1], &[3]), [3]);
}
