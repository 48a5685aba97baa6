//! Tests which users get which variant, and how flags change.

use std::collections::{BTreeMap, BTreeSet};

use swell_records::{
    flag::{Flag, FlagAction, FlagEdit, FlagSet},
    fleet::EnvironmentAction,
    pipeline::PipelineAction,
    tables::key,
};
use swell_values::{testing::name, units::BasisPoints};

use crate::testing::World;

fn change(edit: FlagEdit) -> FlagAction {
    FlagAction {
        environment: name("production"),
        pipeline: name("shop"),
        name: name("checkout"),
        edit,
        why: None,
    }
}

fn shares(percents: &[(&str, u32)], users: &[(&str, &str)]) -> FlagAction {
    let shares = percents
        .iter()
        .map(|(variant, percent)| ((*variant).to_owned(), BasisPoints(percent * 100)))
        .collect();
    let users =
        users.iter().map(|(user, variant)| ((*user).to_owned(), (*variant).to_owned())).collect();
    change(FlagEdit::Set { shares, users, unlisted: BTreeSet::new() })
}

fn flag(world: &World, environment: &str, pipeline: &str) -> Option<Flag> {
    world.get::<FlagSet>(key(environment).then(pipeline)).values.flags.into_values().next()
}

/// Sets the shares, and returns which of 5,000 users get each variant.
fn users(world: &mut World, percents: &[(&str, u32)]) -> BTreeMap<String, BTreeSet<u32>> {
    world.ok(shares(percents, &[]));
    let flag = flag(world, "production", "shop").unwrap();
    let mut users = BTreeMap::<_, BTreeSet<_>>::new();
    for user in 0..5000 {
        let variant =
            flag.evaluate(&name("checkout"), Some(&format!("user-{user}"))).unwrap().variant;
        users.entry(variant.to_owned()).or_default().insert(user);
    }
    users
}

#[test]
fn rising_share_only_adds_users_and_falls_back_to_the_same_ones() {
    let (mut world, _) = World::with_fleet(0, "");
    let [few, half, again] = [10, 50, 10]
        .map(|on| users(&mut world, &[("on", on), ("off", 100 - on)]).remove("on").unwrap());
    assert!(
        (440..560).contains(&few.len()) && (2400..2600).contains(&half.len()),
        "{} and {}",
        few.len(),
        half.len()
    );
    assert!(few.is_subset(&half) && few == again);

    let before = users(&mut world, &[("a", 10), ("b", 10), ("c", 80)]);
    let after = users(&mut world, &[("a", 20), ("b", 30), ("c", 50)]);
    assert!(
        before["a"].is_subset(&after["a"])
            && before["b"].is_subset(&after["b"])
            && after["c"].is_subset(&before["c"])
    );
}

#[test]
fn listed_user_wins_and_a_split_needs_a_user() {
    let (mut world, _) = World::with_fleet(0, "");
    world.ok(shares(&[], &[("ada", "on")]));
    let variants = |world: &World| {
        let flag = flag(world, "production", "shop").unwrap();
        [Some("ada"), None]
            .map(|user| flag.evaluate(&name("checkout"), user).map(|found| found.variant == "on"))
    };
    assert_eq!(variants(&world), [Some(true), Some(false)]);
    world.ok(shares(&[("on", 1), ("off", 99)], &[]));
    assert_eq!(variants(&world), [Some(true), None]);
    assert_eq!(world.refused(shares(&[("on", 1), ("off", 98)], &[])), "invalid");
    assert_eq!(world.refused(shares(&[], &[("bob", "blue")])), "invalid");
}

#[test]
fn each_change_can_be_undone() {
    let (mut world, _) = World::with_fleet(0, "");
    let mut past = vec![None];
    for action in [
        shares(&[("on", 10), ("off", 90)], &[]),
        shares(&[("a", 50), ("b", 50)], &[]),
        change(FlagEdit::Remove),
    ] {
        world.ok(action);
        past.push(flag(&world, "production", "shop"));
    }

    for before in past.into_iter().rev().skip(1) {
        world.ok(change(FlagEdit::Undo));
        assert_eq!(flag(&world, "production", "shop"), before);
    }
    assert_eq!(world.refused(change(FlagEdit::Undo)), "invalid");
}

#[test]
fn flags_follow_a_rename_and_leave_an_empty_set_behind() {
    let (mut world, _) = World::with_fleet(0, "");
    world.ok(shares(&[("on", 100), ("off", 0)], &[]));
    world.ok(PipelineAction::Rename { name: name("shop"), to: name("store") });
    world.ok(EnvironmentAction::Rename { name: name("production"), to: name("live") });
    let found = [("production", "shop"), ("production", "store"), ("live", "store")]
        .map(|(at, of)| flag(&world, at, of).is_some());
    assert_eq!(found, [false, false, true]);
}
