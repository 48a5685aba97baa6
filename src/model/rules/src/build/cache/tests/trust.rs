//! Which caches and artifacts reach a protected environment.

use swell_records::{
    fleet::{EnvironmentAction, FleetAction},
    protection::{Protection, ProtectionAction},
    rollout::Purpose,
};

use super::*;
use crate::testing::info;

fn protect(world: &mut World, environment: &str, branches: &[&str]) {
    let protection = Protection {
        branches: branches.iter().map(ToString::to_string).collect(),
        operators: ["ada".to_owned()].into(),
        ..Protection::default()
    };
    world.ok(ProtectionAction::Protect { environment: name(environment), protection, why: None });
}

fn with_target() -> World {
    let mut world = world();
    world.ok(FleetAction::Join { info: info(0) });
    world.connect(1, &[0].into());
    world
}

fn roll_out(world: &mut World, number: u8, purpose: Purpose) -> Result<(), &'static str> {
    let id = world.start(&name(&format!("shop@{number}")), purpose).map_err(|why| why.code())?;
    world.complete(id);
    Ok(())
}

/// Production has admitted the first build, which saved a cache for the lock file 1.
fn admitted(branches: &[&str]) -> World {
    let mut world = with_target();
    protect(&mut world, "production", branches);
    push(&mut world, MAIN, 1, 1);
    roll_out(&mut world, 1, Purpose::Deploy).unwrap();
    world
}

#[test]
fn branch_that_is_always_ahead_of_production_still_gets_hits() {
    let world = &mut admitted(&["main"]);
    for number in 2..=9 {
        assert_eq!(push(world, MAIN, number, 2), Some((1, false)));
    }
    assert_eq!(push(world, TOPIC, 10, 2), Some((9, true)), "production takes no topic branch");

    roll_out(world, 7, Purpose::Deploy).unwrap();
    assert_eq!(push(world, MAIN, 11, 2), Some((7, true)));
    assert_eq!(CacheTotals::load(&world.tables).unwrap().count, 5);
}

#[test]
fn protection_without_branches_covers_every_branch_until_it_becomes_stricter() {
    let world = &mut admitted(&[]);
    push(world, TOPIC, 2, 2);
    assert_eq!(push(world, TOPIC, 3, 2), Some((1, false)));

    protect(world, "production", &["main"]);
    assert_eq!(push(world, MAIN, 4, 1), None);
}

#[test]
fn later_protection_refuses_older_work_but_no_rollback() {
    let world = &mut with_target();
    for number in 1..=3 {
        push(world, MAIN, number, number);
    }
    let reusing = request(world, MAIN, 4, Cause::Push);
    assert_eq!(start(world, reusing, 3, 3).unchanged_since, Some(BuildId(3)));
    roll_out(world, 2, Purpose::Deploy).unwrap();

    protect(world, "production", &["main"]);
    let end = AttemptEnd::Succeeded;
    world.ok(BuildAction::EndAttempt { build: reusing, attempt: 1, end, log: None });
    for number in [3, 4] {
        assert_eq!(roll_out(world, number, Purpose::Deploy), Err("untrusted_cache"));
    }

    assert_eq!(push(world, MAIN, 5, 2), None);
    roll_out(world, 5, Purpose::Deploy).unwrap();
    roll_out(world, 2, Purpose::Rollback).unwrap();
    assert_eq!(push(world, MAIN, 6, 2), None, "neither the old nor the quarantined one counts");
}

#[test]
fn only_an_admitted_artifact_is_reused() {
    let world = &mut admitted(&["main"]);
    push(world, MAIN, 2, 1);
    for (tree, expected) in [(1, Some(BuildId(1))), (2, None)] {
        let build = request(world, MAIN, 10 + tree, Cause::Push);
        assert_eq!(start(world, build, tree, 1).unchanged_since, expected);
    }
}

#[test]
fn each_protected_environment_of_the_pipeline_must_have_admitted_the_cache() {
    let world = &mut admitted(&["main"]);
    for (number, environment, expected) in [(2, "unrelated", Some((1, true))), (3, "europe", None)]
    {
        let selector = [("stage".to_owned(), environment.to_owned())].into();
        let policy = Default::default();
        world.ok(EnvironmentAction::Create { name: name(environment), selector, policy });
        protect(world, environment, &["main"]);
        assert_eq!(push(world, MAIN, number, 1), expected);
    }
}
