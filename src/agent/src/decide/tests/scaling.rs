//! Tests of several instances of a service, of services that come and go within a release, and of
//! who has a data directory open.

use swell_values::testing::name;

use super::*;

fn in_state(world: &World, state: InstanceState) -> Vec<u64> {
    let instances = world.journal.instances.iter();
    instances
        .filter(|one| instance_state(&world.view(), one) == Some(state))
        .map(|one| one.id)
        .collect()
}

fn serving(world: &World) -> Vec<u64> {
    in_state(world, InstanceState::Serving)
}

fn deploy(world: &mut World, release: DesiredRelease, count: u32) {
    world.steps.clear();
    world.desire(Desired::Release(Box::new(release)));
    world.scale(count);
    world.rest();
}

fn add_worker(world: &mut World) {
    world.place(|services| drop(services.insert(name("worker"), service(Start::InPlace, &[9]))));
}

#[test]
fn scaling_starts_and_stops_only_the_difference() {
    let mut world = World::serving(1);
    world.scale(4);
    world.reconcile();
    assert_eq!(serving(&world), [1], "the others are not proven yet");
    assert_eq!(progress(&world.view()).0, Progress::Starting);
    world.rest();
    assert_eq!(serving(&world), [1, 2, 3, 4]);

    world.die(2);
    world.scale(2);
    world.rest();
    assert_eq!(serving(&world), [1, 3], "the one that was down went first");
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
}

#[test]
fn surplus_waits_for_gateways_and_returns_if_it_is_needed_again() {
    let mut world = World::new();
    deploy(&mut world, release(1, true), 2);
    world.has_server = false;
    deploy(&mut world, release(1, false), 1);
    assert_eq!(world.steps, [Step::Dismiss(3), Step::Dismiss(2)]);
    assert!(world.view().leaving().all(|instance| instance.departure == Departure::Routed));
    assert!(is_serving(&world.view()));

    deploy(&mut world, release(1, true), 2);
    assert_eq!(world.steps, [Step::Admit(2), Step::Admit(3)]);
}

#[test]
fn failing_newcomer_holds_up_no_other_service() {
    let mut world = World::serving(1);
    add_worker(&mut world);
    world.reconcile();
    world.die(2);
    world.undead.insert(2);
    world.scale(2);
    world.reconcile();
    world.now += Health::default().min_healthy.0;
    world.reconcile();
    assert_eq!(serving(&world), [1, 3]);
    assert!(is_serving(&world.view()));
    assert_eq!(progress(&world.view()).0, Progress::Unhealthy);

    world.mend();
    world.rest();
    assert_eq!(serving(&world), [1, 2, 3]);
    assert_eq!(world.journal.attempt, None);
}

#[test]
fn refused_newcomer_without_secrets_holds_up_no_other_service() {
    let mut world = World::serving(1);
    add_worker(&mut world);
    world.refused.insert(name("worker"), Refusal::new("no", "ask"));
    world.lacks_secrets = true;
    world.scale(2);
    world.reconcile();
    assert!(matches!(world.steps[..], [Step::Add { .. }, Step::Refuse]), "{:?}", world.steps);
}

#[test]
fn all_instances_stay_warm_through_scaling_and_return_in_a_rollback() {
    let mut world = World::new();
    deploy(&mut world, release(1, false), 3);
    deploy(&mut world, beside(release(2, false), 1), 3);
    deploy(&mut world, beside(release(2, false), 1), 4);
    assert_eq!(in_state(&world, InstanceState::Warm), [1, 2, 3]);
    assert_eq!(serving(&world), [4, 5, 6, 7]);

    deploy(&mut world, release(1, false), 4);
    assert_eq!(serving(&world), [1, 2, 3, 8]);
}

#[test]
fn service_in_place_without_a_predecessor_does_not_wait_for_those_that_may_need_it() {
    for mut world in [World::new(), World::serving(1)] {
        world.broken.insert(2);
        world.on_disk.insert(digest(2));
        world.desire(Desired::Release(Box::new(release(2, true))));
        world.reconcile();
        assert!(matches!(world.steps[..], [Step::Start { .. }, Step::Start { .. }]));
    }
}

#[test]
fn restart_replaces_every_instance() {
    let mut world = World::new();
    deploy(&mut world, release(1, false), 3);
    deploy(&mut world, beside(release(2, false), 1), 3);
    world.journal.instances.iter_mut().for_each(|instance| instance.is_outdated = true);
    world.rest();
    assert_eq!(world.journal.staying(), [7, 8, 9]);
}

#[test]
fn old_and_new_have_data_open_together_only_if_both_start_beside() {
    let starts = [Start::Beside, Start::InPlace];
    for (old, new) in starts.into_iter().flat_map(|old| starts.map(|new| (old, new))) {
        for new_name in ["db", "renamed"] {
            let mut world = World::new();
            for (number, service_name, start) in [(1, "db", old), (2, new_name, new)] {
                let mut db = service(start, &[3, 4]);
                db.settings.data = vec!["rows".to_owned()];
                world.steps.clear();
                world.desire(Desired::Release(Box::new(release(number, false))));
                world.place(|services| *services = [(name(service_name), db)].into());
                world.rest();
            }

            let start = world.steps.iter().position(|step| matches!(step, Step::Start { .. }));
            let were_together = !world.steps[..start.unwrap()].contains(&Step::Forget(1));
            assert_eq!(were_together, old == Start::Beside && new == Start::Beside);
        }
    }
}
