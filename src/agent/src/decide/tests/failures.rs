//! Tests of instances that hang, die, are killed or fail their probes.

use super::*;

#[test]
fn instance_that_does_not_die_holds_nobody_up() {
    let mut world = World::new();
    world.desire(Desired::Release(Box::new(release(2, true))));
    world.rest();
    // The old api leaves but cannot be cleaned up. Meanwhile its successor dies, and then the
    // worker.
    world.desire(Desired::Release(Box::new(release(3, true))));
    for _ in 0..1_000 {
        match next(&world.view()) {
            Next::Do(Step::Forget(1)) => break,
            Next::Do(step) => world.take(step),
            Next::Wait(_) if world.publish() => {}
            Next::Wait(at) => {
                world.now = at.unwrap_or(world.now);
                world.complete_pending();
            }
        }
    }

    let staying = world.journal.staying();
    staying.iter().for_each(|id| world.die(*id));
    // One of the dead instances cannot be restarted either.
    world.undead = [1, staying[0]].into();
    world.steps.clear();
    world.now += 120_000;
    world.reconcile();
    assert_eq!(
        world.steps,
        [Step::Forget(1), Step::Restart(staying[0]), Step::Restart(staying[1])]
    );

    // A newly desired release is still fetched.
    world.desire(Desired::Release(Box::new(release(4, false))));
    world.reconcile();
    assert!(world.steps.contains(&Step::Fetch), "{:?}", world.steps);

    // If the release needs the port of the hung instance, a failure is reported.
    world.observed.get_mut(&1).unwrap().failed_steps = STUCK_AFTER_FAILED_STEPS;
    world.complete_pending();
    world.reconcile();
    assert_eq!(progress(&world.view()).0, Progress::Failed);

    // The release is eventually retried.
    world.mend();
    world.rest();
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
    assert_eq!(world.journal.instances.len(), 1);
}

#[test]
fn failed_release_is_tried_again_while_old_one_serves() {
    let mut world = World::serving(1);
    world.broken.insert(2);
    world.desire(Desired::Release(Box::new(release(2, false))));
    for _ in 0..60 {
        if let Some(at) = world.reconcile() {
            world.now = at;
        }
        world.complete_pending();
        assert!(world.serving_api());
    }

    let starts = world.steps.iter().filter(|step| matches!(step, Step::Start { .. })).count();
    assert!(starts > 2, "{starts}");
    assert_eq!(progress(&world.view()).0, Progress::Failed);
    world.broken.clear();
    world.rest();
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
}

#[test]
fn instance_that_dies_is_restarted_while_desired_state_is_unknown() {
    let mut world = World::serving(1);
    world.desire(Desired::Unknown);
    world.die(1);
    world.rest();
    assert_eq!(world.steps, [Step::Restart(1)]);
    assert!(is_serving(&world.view()));
}

#[test]
fn killed_instance_is_started_again_and_tells_nothing_of_its_release() {
    let mut world = World::serving(1);
    world.kill(1);
    assert_eq!(progress(&world.view()).0, Progress::Starting);
    assert!(!is_serving(&world.view()));

    world.rest();
    assert_eq!(&world.steps[..], &[Step::Restart(1)][..]);
    assert_eq!(progress(&world.view()).0, Progress::Healthy);

    // An instance that does not come back counts as unhealthy.
    world.broken.insert(1);
    world.kill(1);
    world.rest();
    assert_eq!(progress(&world.view()).0, Progress::Unhealthy);
}

#[test]
fn killed_instance_whose_restart_keeps_failing_is_unhealthy_and_not_starting() {
    let mut world = World::serving(1);
    world.kill(1);
    world.observed.get_mut(&1).unwrap().failed_steps = STUCK_AFTER_FAILED_STEPS;
    assert_eq!(progress(&world.view()).0, Progress::Unhealthy);
}

/// A target on which release 2 is to replace release 1, just after the new instance has started.
fn starting_the_next_release() -> World {
    let mut world = World::serving(1);
    world.desire(Desired::Release(Box::new(release(2, false))));
    world.until_up(2);
    world
}

#[test]
fn release_is_switched_to_though_its_new_instance_was_killed() {
    let mut world = starting_the_next_release();
    world.kill(2);
    world.rest();
    assert!(
        world.steps.contains(&Step::Restart(2))
            && !world.steps.iter().any(|step| matches!(step, Step::Fail { .. }))
    );
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
}

#[test]
fn release_fails_when_its_new_instance_dies_or_is_killed_again_and_again() {
    let mut world = starting_the_next_release();
    world.die(2);
    world.reconcile();
    assert_eq!(progress(&world.view()).0, Progress::Failed);

    let mut world = starting_the_next_release();
    for _ in 0..KILLS_EXCUSED {
        world.kill(2);
        world.reconcile();
        assert_eq!(progress(&world.view()).0, Progress::Starting);
        world.until_up(2);
    }
    world.kill(2);
    world.reconcile();
    assert_eq!(progress(&world.view()).0, Progress::Failed);
}

#[test]
fn instance_is_unhealthy_after_three_failed_probes_in_a_row() {
    let mut world = World::serving(1);
    let mut fail = |failures| {
        world.observed.get_mut(&1).unwrap().process =
            Process::Up { since: 0, passing_since: None, failures, passed: true, stopping: false };
        progress(&world.view()).0
    };
    assert_eq!(fail(1), Progress::Healthy);
    assert_eq!(fail(UNHEALTHY_AFTER_FAILURES), Progress::Unhealthy);
}

#[test]
fn two_services_in_place_that_die_are_each_reported_once_and_started_again() {
    let mut world = World::new();
    world.desire(Desired::Release(Box::new(release_with_two_in_place(1))));
    world.until_up(3);
    world.die(2);
    world.die(3);
    world.rest();
    let is_of_a_death = |step: &&Step| matches!(step, Step::Fail { .. } | Step::Restart(_));
    let steps: Vec<Step> = world.steps.iter().filter(is_of_a_death).cloned().collect();
    let fail = |id| Step::Fail { id, fault: Fault::Died };
    assert_eq!(steps, [fail(2), fail(3), Step::Restart(2), Step::Restart(3)]);
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
}

#[test]
fn service_in_place_whose_old_instance_is_gone_is_started_though_its_sibling_failed() {
    let mut world = World::new();
    world.desire(Desired::Release(Box::new(release_with_two_in_place(1))));
    world.rest();
    // The old worker is slow to go, so the new mailer starts first.
    world.undead.insert(3);
    world.desire(Desired::Release(Box::new(release_with_two_in_place(2))));
    for _ in 0..100 {
        let at = world.reconcile();
        if world.journal.instance(5).is_some() {
            break;
        }
        world.now = at.unwrap_or(world.now);
        world.complete_pending();
    }

    world.die(5);
    world.steps.clear();
    world.reconcile();
    assert_eq!(world.steps, [Step::Fail { id: 5, fault: Fault::Died }, Step::Stop(4)]);

    world.undead.clear();
    world.observed.get_mut(&3).unwrap().retry_at = world.now;
    world.steps.clear();
    world.reconcile();

    let start = Step::Start {
        service: "worker".parse().unwrap(),
        ports: [("http".parse().unwrap(), 9)].into(),
    };
    assert_eq!(world.steps, [Step::Forget(3), start]);
}
