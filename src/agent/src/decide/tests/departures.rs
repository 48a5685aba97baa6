//! Tests that a replaced instance runs until no gateway routes to it, even without servers.

use super::*;

/// A target that has just switched from release 1 to release 2, and has had no server since.
fn switched_without_servers() -> World {
    let mut world = World::serving(1);
    world.desire(Desired::Release(Box::new(release(2, false))));
    while !world.steps.contains(&Step::Switch) {
        match next(&world.view()) {
            Next::Do(step) => world.take(step),
            Next::Wait(at) => world.now = at.unwrap_or(world.now),
        }
        world.complete_pending();
    }
    world.has_server = false;
    world.steps.clear();
    world
}

fn is_up(world: &World, id: u64) -> bool {
    matches!(world.observed[&id].process, Process::Up { stopping: false, .. })
}

/// Asserts that both instances keep running, and that the replaced one leaves once a server is
/// back.
#[track_caller]
fn assert_departs_only_with_a_server(mut world: World) {
    world.rest();
    assert_eq!(world.steps, []);
    assert!(is_up(&world, 1) && is_up(&world, 2));
    world.has_server = true;
    world.rest();
    assert_eq!(world.steps, [Step::Drain(1), Step::Stop(1), Step::Forget(1)]);
}

#[test]
fn replaced_instance_keeps_running_until_its_departure_is_routed() {
    let mut world = switched_without_servers();
    world.rest();
    world.now += 3_600_000;
    assert_departs_only_with_a_server(world);
}

#[test]
fn drain_begins_when_departure_is_confirmed() {
    let mut world = switched_without_servers();
    world.now += 3_600_000;
    world.has_server = true;
    let stops_at = world.reconcile().unwrap();
    assert_eq!(stops_at, world.now + Stop::default().drain.0);
    assert_eq!(world.steps, [Step::Drain(1)]);
    // The drain does not start over with each confirmation.
    world.now += 1;
    assert_eq!(world.reconcile(), Some(stops_at));
}

#[test]
fn replaced_instance_keeps_running_across_agent_restart_without_servers() {
    let mut world = switched_without_servers();
    world.restart_agent();
    assert_departs_only_with_a_server(world);
}

#[test]
fn replaced_instance_that_dies_before_its_departure_is_routed_is_restarted() {
    let mut world = switched_without_servers();
    world.die(1);
    world.rest();
    assert_eq!(world.steps, [Step::Restart(1)]);
    assert!(is_up(&world, 1));
}

#[test]
fn drained_instance_stays_away_after_agent_restart() {
    let mut world = switched_without_servers();
    world.has_server = true;
    world.reconcile();
    world.has_server = false;
    world.now += Stop::default().drain.0;
    world.reconcile();
    world.complete_pending();
    world.restart_agent();
    world.rest();
    assert_eq!(world.steps, [Step::Drain(1), Step::Stop(1), Step::Forget(1)]);
}

#[test]
fn rollback_without_servers_keeps_both_instances_running() {
    let mut world = switched_without_servers();
    world.desire(Desired::Release(Box::new(release(1, false))));
    world.rest();
    assert_eq!(world.steps, [Step::Return(1), Step::Switch]);
    assert!(is_up(&world, 1) && is_up(&world, 2));
    world.has_server = true;
    world.rest();
    assert_eq!(world.steps[2..], [Step::Drain(2), Step::Stop(2), Step::Forget(2)]);
}

#[test]
fn departure_needs_gateways_unless_a_successor_waits_for_its_place() {
    let served = |service: &str, ports: &[u16], start| {
        let mut world = World::serving(1);
        let instance = world.journal.instance_mut(1).unwrap();
        instance.service = service.parse().unwrap();
        instance.settings.settings.start = start;
        instance.ports = ports.iter().map(|port| ("http".parse().unwrap(), *port)).collect();
        instance.clone()
    };

    let desired = Desired::Release(Box::new(release(2, true)));
    assert_eq!(departure_of(&served("api", &[1], Start::Beside), &desired), Departure::Routed);
    assert_eq!(
        departure_of(&served("worker", &[], Start::Beside), &desired),
        Departure::Acknowledged
    );
    assert_eq!(
        departure_of(&served("db", &[9], Start::InPlace), &desired),
        Departure::Acknowledged
    );
    assert_eq!(
        departure_of(&served("api", &[1], Start::Beside), &Desired::Nothing),
        Departure::Routed
    );
    let unproven = Instance { served: false, ..served("api", &[1], Start::Beside) };
    assert_eq!(departure_of(&unproven, &desired), Departure::Immediate);
}

#[test]
fn departure_is_confirmed_by_the_report_that_shows_it_or_a_later_one() {
    let at = |acknowledged, routed| Confirmed { acknowledged, routed };
    assert!(
        !is_confirmed(Departure::Acknowledged, 5, at(4, 4))
            && is_confirmed(Departure::Acknowledged, 5, at(5, 4))
    );
    assert!(
        !is_confirmed(Departure::Routed, 5, at(9, 4))
            && is_confirmed(Departure::Routed, 5, at(9, 6))
    );
    assert!(is_confirmed(Departure::Immediate, 5, at(0, 0)));
}

#[test]
fn fenced_instance_stops_without_a_confirmation_or_a_drain() {
    let mut world = World::serving(1);
    world.desire(Desired::Nothing);
    world.take(Step::Leave(1));
    assert_eq!(next(&View { is_fenced: true, ..world.view() }), Next::Do(Step::Stop(1)));
}

#[test]
fn accessory_stops_only_after_its_application_has_left() {
    let mut world = World::serving(1);
    world.desire(Desired::Nothing);
    world.take(Step::Leave(1));
    world.observed.get_mut(&1).unwrap().confirmed = true;
    world.take(Step::Drain(1));
    world.now += 3_600_000;
    let waiting = next(&View { awaits_application: true, ..world.view() });
    assert_eq!(waiting, Next::Wait(Some(world.now + 250)));
    assert_eq!(next(&world.view()), Next::Do(Step::Stop(1)));
}
