//! Selectors find the same targets by the index of labels as by the targets' own records.

use std::collections::BTreeMap;

use proptest::prelude::*;
use roaring::RoaringBitmap;
use swell_records::{
    cluster::Cluster,
    fleet::{
        EnvironmentAction, FleetAction, Target, TargetInfo, TargetsByLabel, members, selected,
    },
    tables::{Key, ReadTables, Record, Scan, Tables},
};
use swell_values::testing::name;

use super::fleet::labeled;
use crate::testing::*;

fn labels() -> impl Strategy<Value = BTreeMap<String, String>> {
    prop::collection::btree_map("[ab]|ab", "[ab]?", 0..3)
}

fn action() -> impl Strategy<Value = FleetAction> {
    (0..6, 0..4u32, labels()).prop_map(|(kind, number, labels)| {
        let name = info(number).name;
        match kind {
            0 => FleetAction::Drain { name, why: None, allow_outage: true },
            1 => FleetAction::Uncordon { name },
            2 => FleetAction::Cordon { name, why: "repair".into() },
            3 => FleetAction::Remove { name },
            _ => FleetAction::Join { info: TargetInfo { labels, ..info(number) } },
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn index_selects_what_the_records_of_targets_do(steps in prop::collection::vec((action(), labels()), 40)) {
        let mut world = World::new();
        for (action, selector) in steps {
            world.try_apply(action).ok();
            let targets: Vec<Target> = world.tables.scan(&Scan::all(), 9).unwrap();
            let expected = targets.iter().filter(|target| target.is_selected_by(&selector)).map(|target| target.index);
            prop_assert_eq!(selected(&world.tables, &selector).unwrap(), RoaringBitmap::from_iter(expected));
        }
    }
}

#[test]
fn cluster_from_before_the_index_selects_targets_that_it_lacks() {
    let mut world = World::new();
    world.ok(FleetAction::Join { info: labeled(0, "web") });
    for entry in world.tables.scan::<TargetsByLabel>(&Scan::all(), 9).unwrap() {
        world.tables.delete::<TargetsByLabel>(&entry.key()).unwrap();
    }
    world.put(&Cluster { has_label_index: false, ..world.get(Key::all()) });
    world.ok(FleetAction::Join { info: labeled(1, "database") });
    world.ok(FleetAction::Join { info: labeled(2, "web") });

    world.ok(EnvironmentAction::Create {
        name: name("web"),
        selector: labeled(0, "web").labels,
        policy: Default::default(),
    });
    assert_eq!(members(&world.tables, &name("web")).unwrap(), [0, 2].into());
}
