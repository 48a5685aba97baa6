//! Tests in which the `api` of an earlier release stays warm beside the desired one, returns, or
//! leaves.

use InstanceState::{Draining, Serving, Starting, Unhealthy, Warm};

use super::*;

/// The id of release 1's `api`.
const OLD: u64 = 1;

fn desire(world: &mut World, release: DesiredRelease) {
    world.steps.clear();
    world.desire(Desired::Release(Box::new(release)));
}

/// Release 2 serves, with the `api` of release 1 beside it.
fn warm(with_worker: bool) -> World {
    let mut world = World::new();
    for release in [release(1, with_worker), beside(release(2, with_worker), 1)] {
        desire(&mut world, release);
        world.rest();
    }
    world.steps.clear();
    world
}

/// The release and the reported state of each instance of `service`, the oldest first.
fn states(world: &World, service: &str) -> Vec<(u64, InstanceState)> {
    let instances =
        world.journal.instances.iter().filter(|instance| instance.service.as_str() == service);
    instances
        .filter_map(|instance| {
            Some((instance.release.number, instance_state(&world.view(), instance)?))
        })
        .collect()
}

fn fail_probes(world: &mut World, id: u64, count: u32) {
    let Process::Up { passing_since, failures, .. } =
        &mut world.observed.get_mut(&id).unwrap().process
    else {
        panic!("is down")
    };
    *passing_since = None;
    *failures = count;
}

/// Takes steps and advances time until `until` holds. Asserts before each step that the old `api`
/// is in the routes.
fn run_with_old_api_routed(world: &mut World, until: impl Fn(&World) -> bool) {
    for _ in 0..1_000 {
        if until(world) {
            return;
        }
        assert!(world.is_routable(world.journal.instance(OLD).unwrap()), "{:?}", world.steps);
        match next(&world.view()) {
            Next::Do(step) => world.take(step),
            Next::Wait(_) if world.publish() => {}
            Next::Wait(at) => {
                world.now = at.unwrap_or(world.now);
                world.complete_pending();
            }
        }
    }
    panic!("does not get there: {:?}", world.steps);
}

/// A target that is rolling back to release 1, whose worker does not start.
fn going_back_in_vain() -> World {
    let mut world = warm(true);
    world.broken.insert(1);
    desire(&mut world, release(1, true));
    run_with_old_api_routed(&mut world, |world| {
        world.steps.iter().filter(|step| matches!(step, Step::Fail { .. })).count() == 2
    });
    world
}

#[test]
fn switch_keeps_the_named_service_warm_and_replaces_the_worker() {
    let world = warm(true);
    assert_eq!(states(&world, "api"), vec![(1, Warm), (2, Serving)]);
    assert_eq!(states(&world, "worker"), vec![(2, Serving)]);
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
}

/// The time from the assignment of `release` until its `api` serves.
fn ms_until_switch(release: DesiredRelease) -> u64 {
    let mut world = World::serving(1);
    let began = world.now;
    desire(&mut world, release);
    loop {
        world.reconcile();
        world.complete_pending();
        let at = world.reconcile();
        if world.steps.contains(&Step::Switch) {
            return world.now - began;
        }
        world.now = at.unwrap();
    }
}

#[test]
fn judged_instance_needs_one_second_of_probes_unless_the_file_sets_another_time() {
    assert_eq!(ms_until_switch(release(2, false)), 10_000);
    let mut judged = beside(release(2, false), 1);
    assert_eq!(ms_until_switch(judged.clone()), 1000);
    for service in judged.services.values_mut() {
        service.settings.health.min_healthy = swell_values::units::Millis(7000);
    }
    assert_eq!(ms_until_switch(judged), 7000);
}

#[test]
fn only_a_first_start_gets_more_time_for_its_progress_and_at_most_five_minutes() {
    for (mut world, expected_ms) in [(World::new(), 300_000), (World::serving(1), 90_000)] {
        world.broken.insert(2);
        desire(&mut world, release(2, false));
        world.reconcile();
        world.complete_pending();
        let began = world.now;
        while !world.steps.iter().any(|step| matches!(step, Step::Fail { .. })) {
            world.reconcile();
            world.now += 15_000;
            world.observed.values_mut().for_each(|observed| observed.progressed_at = world.now);
        }
        assert_eq!(world.now - 15_000 - began, expected_ms);
    }
}

#[test]
fn instance_of_another_environment_is_not_kept() {
    let mut world = World::serving(1);
    desire(
        &mut world,
        DesiredRelease {
            environment: "production".parse().unwrap(),
            ..beside(release(2, false), 1)
        },
    );
    world.rest();
    assert_eq!(states(&world, "api"), [(2, Serving)]);
}

#[test]
fn warm_instance_that_dies_is_restarted_and_tells_nothing_of_the_desired_release() {
    let mut world = warm(false);
    world.die(OLD);
    assert_eq!(states(&world, "api"), [(1, Unhealthy), (2, Serving)]);
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
    assert!(is_serving(&world.view()));
    assert_eq!(world.reconcile(), Some(world.now + TIMING.restart_first.0));
    world.rest();
    assert_eq!(world.steps, [Step::Restart(OLD)]);
    world.die(2);
    assert_eq!(states(&world, "api"), vec![(1, Warm), (2, Unhealthy)]);
    assert!(!is_serving(&world.view()));
}

#[test]
fn warm_instance_leaves_by_the_routes_when_it_is_named_no_more() {
    let mut world = warm(false);
    world.has_server = false;
    desire(&mut world, release(2, false));
    world.rest();
    assert_eq!(states(&world, "api"), [(1, Draining), (2, Serving)]);
    assert_eq!(world.journal.instance(OLD).unwrap().departure, Departure::Routed);
    world.has_server = true;
    world.rest();
    assert_eq!(
        world.steps,
        [Step::Leave(OLD), Step::Drain(OLD), Step::Stop(OLD), Step::Forget(OLD)]
    );
}

#[test]
fn next_release_takes_the_port_of_the_warm_instance() {
    let mut world = warm(false);
    desire(&mut world, beside(release(3, false), 2));
    world.rest();
    assert_eq!(states(&world, "api"), [(2, Warm), (3, Serving)]);
}

#[test]
fn next_release_beside_the_warm_one_takes_the_port_of_the_one_that_was_given_up() {
    let mut world = warm(false);
    desire(&mut world, beside(release(3, false), 1));
    run_with_old_api_routed(&mut world, |world| world.steps.contains(&Step::Switch));
    assert_eq!(states(&world, "api"), [(1, Warm), (3, Serving)]);
}

#[test]
fn warm_instance_gives_way_to_a_restart() {
    let mut world = warm(false);
    world.journal.begin_restart(1);
    world.rest();
    assert_eq!(states(&world, "api"), vec![(2, Serving)]);
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
}

#[test]
fn going_back_switches_to_the_warm_instance_at_once_also_after_an_agent_restart() {
    let mut world = warm(false);
    world.restart_agent();
    world.complete_pending();
    desire(&mut world, release(1, false));
    world.reconcile();
    assert_eq!(world.steps, [Step::Return(OLD), Step::Switch, Step::Drain(2)]);
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
}

#[test]
fn going_back_survives_a_single_failed_probe() {
    let mut world = warm(false);
    world.now += 3_600_000;
    fail_probes(&mut world, OLD, 1);
    desire(&mut world, release(1, false));
    run_with_old_api_routed(&mut world, |world| world.steps.contains(&Step::Switch));
    assert_eq!(world.steps, [Step::Return(OLD), Step::Switch]);
}

#[test]
fn going_back_keeps_the_instance_serving_while_its_worker_fails() {
    let mut world = going_back_in_vain();
    assert_eq!(states(&world, "api"), vec![(1, Serving), (2, Serving)]);
    assert_eq!(progress(&world.view()).0, Progress::Failed);
    world.mend();
    world.rest();
    assert_eq!(states(&world, "api"), vec![(1, Serving)]);
    assert_eq!(states(&world, "worker"), vec![(1, Serving)]);
    assert_eq!(world.journal.instance(OLD).unwrap().restarts, 0);
}

#[test]
fn instance_that_was_taken_back_serves_until_a_third_release_does() {
    let mut world = going_back_in_vain();
    desire(&mut world, release(3, true));
    run_with_old_api_routed(&mut world, |world| world.steps.contains(&Step::Switch));
    assert_eq!(states(&world, "api"), [(1, Draining), (3, Serving)]);
}

#[test]
fn instance_that_was_taken_back_is_warm_again_when_its_successor_is_desired_again() {
    let mut world = going_back_in_vain();
    desire(&mut world, beside(release(2, true), 1));
    world.rest();
    assert_eq!(states(&world, "api"), vec![(1, Warm), (2, Serving)]);
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
}

#[test]
fn going_back_restarts_a_warm_instance_that_is_down_without_a_failure() {
    let mut world = warm(false);
    world.die(OLD);
    desire(&mut world, release(1, false));
    world.reconcile();
    assert_eq!(
        world.steps,
        [Step::Return(OLD), Step::Restart(OLD)],
        "the successor stays until it has lasted"
    );
    world.rest();
    assert_eq!(states(&world, "api"), [(1, Serving)]);
}

#[test]
fn going_back_restarts_a_warm_instance_that_hangs_without_a_failure() {
    let mut world = warm(false);
    fail_probes(&mut world, OLD, UNHEALTHY_AFTER_FAILURES);
    desire(&mut world, release(1, false));
    world.rest();
    assert_eq!(
        world.steps[..4],
        [Step::Stop(OLD), Step::Return(OLD), Step::Restart(OLD), Step::Switch]
    );
}

#[test]
fn going_back_replaces_an_instance_with_a_revoked_secret_without_an_interruption() {
    let mut world = warm(false);
    world.lacks_secrets = true;
    desire(&mut world, release(1, false));
    world.reconcile();
    assert_eq!(world.steps, [Step::Return(OLD), Step::Fetch]);

    world.lacks_secrets = false;
    world.fetching = None;
    world.journal.instance_mut(OLD).unwrap().is_outdated = true;
    run_with_old_api_routed(&mut world, |world| world.journal.instance(3).is_some());
    assert_eq!(states(&world, "api"), vec![(1, Serving), (1, Starting)]);
    assert_eq!(progress(&world.view()).0, Progress::Starting);
    world.rest();
    assert_eq!(world.journal.staying(), vec![3]);
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
}

#[test]
fn draining_instance_that_returns_is_reported_as_serving_before_the_switch() {
    let mut world = warm(true);
    world.has_server = false;
    desire(&mut world, release(2, true));
    world.rest();
    desire(&mut world, release(1, true));
    world.reconcile();
    assert_eq!(states(&world, "api"), [(1, Serving), (2, Serving)]);
}

#[test]
fn change_of_what_runs_beside_is_no_other_release() {
    let desired = |release| Desired::Release(Box::new(release));
    assert!(desired(release(2, false)).is_same_release(&desired(beside(release(2, false), 1))));
    assert!(!desired(release(2, false)).is_same_release(&desired(release(3, false))));
    assert!(!desired(release(2, false)).is_same_release(&Desired::Nothing));
}
