//! Follows the remedies of refusals, and checks that the refused command then succeeds.

use swell_records::{
    rejection::Rejection,
    remedy::{Step, Wait},
};
use swell_values::testing::name;

use super::*;
use crate::testing::{FILE, World};

/// Proposes the command of the first remedy that is a command, and returns that remedy.
fn follow(world: &mut World, refused: &Action) -> Remedy {
    let refusal = world.try_apply(refused.clone()).unwrap_err();
    for remedy in refusal.remedies() {
        if let Some(action) = action(&world.tables, &remedy, Some(refused)).unwrap() {
            world.ok(action);
            return remedy;
        }
    }
    panic!("no remedy of `{refusal}` is a command");
}

fn deployed(targets: u32) -> World {
    let (mut world, file) = World::with_fleet(targets, FILE);
    world.deployed(1, &file);
    world
}

fn undeploy() -> Action {
    EnvironmentAction::Undeploy { name: name("production"), pipeline: name("shop"), why: None }
        .into()
}

#[test]
fn freeze_is_ended_by_its_remedy() {
    let mut world = deployed(2);
    world.ok(EnvironmentAction::Freeze { name: name("production"), why: "sale".into() });

    assert_eq!(follow(&mut world, &undeploy()), Remedy::Unfreeze(name("production")));
    world.ok(undeploy());
}

#[test]
fn unfreezing_is_no_remedy_for_a_freeze_window() {
    let refusal =
        Rejection::FrozenByWindow { environment: name("production"), window: "weekend".into() };
    assert_eq!(refusal.remedies()[0], Wait::Freeze.into());
}

#[test]
fn connected_target_is_removed_after_its_remedies() {
    let mut world = deployed(2);
    let target = crate::testing::info(0).name;
    let remove: Action = FleetAction::Remove { name: target.clone() }.into();
    let refusal = world.try_apply(remove.clone()).unwrap_err();
    assert_eq!(refusal.remedies(), [Step::StopAgent(target.clone()).into()]);

    let others = world.members().iter().skip(1).collect();
    world.connect(1, &others);
    assert_eq!(follow(&mut world, &remove), Remedy::Cordon(target));
    world.ok(remove);
}

#[test]
fn drain_of_the_last_target_is_repeated_with_consent() {
    let mut world = deployed(1);
    let name = crate::testing::info(0).name;
    let drain = FleetAction::Drain { name, why: None, allow_outage: false };
    assert_eq!(follow(&mut world, &drain.into()), Repeat::AllowOutage.into());
}

#[test]
fn rollback_to_a_release_that_never_ran_becomes_its_deploy() {
    let (mut world, file) = World::with_fleet(2, FILE);
    world.deployed(1, &file);
    let release = world.release(2, &file);

    follow(&mut world, &create(name("production"), release.clone(), Purpose::Rollback, None));
    let rollout = world.rollouts().pop().unwrap();
    assert_eq!(rollout.release, release);
    assert_eq!(rollout.purpose, Purpose::Deploy);
}

#[test]
fn consent_keeps_the_earlier_ones_and_fits_only_commands_that_take_it() {
    let world = World::new();
    let older = Consent { allows_older: true, ..Consent::default() };
    let apply = |consent| {
        let remedy = Remedy::start(&name("shop+db/production"), consent);
        Action::with_data_loss(as_given(remedy).unwrap(), true)
    };
    let repeat = |refused: &Action| {
        action(&world.tables, &Repeat::AllowEmptyData.into(), Some(refused)).unwrap()
    };

    assert_eq!(repeat(&apply(older)), Some(apply(Consent { allows_empty_data: true, ..older })));
    assert_eq!(repeat(&undeploy()), None);
}
