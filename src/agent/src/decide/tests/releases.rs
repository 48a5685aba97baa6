//! Tests of how releases are fetched, started, replaced and removed from the disk.

use super::*;

#[test]
fn first_release_is_fetched_started_proven_and_switched_to() {
    let world = {
        let mut world = World::new();
        world.desire(Desired::Release(Box::new(release(1, false))));
        assert_eq!(progress(&world.view()).0, Progress::Fetching);
        world.rest();
        world
    };
    let names: Vec<String> = world
        .steps
        .iter()
        .map(|step| format!("{step:?}").split([' ', '(']).next().unwrap().to_owned())
        .collect();
    assert_eq!(names, ["Fetch", "Start", "Switch"]);
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
    assert!(is_serving(&world.view()));
}

#[test]
fn rollback_reuses_instance_that_is_still_draining() {
    let mut world = World::serving(1);
    world.desire(Desired::Release(Box::new(release(2, false))));
    while !world.steps.contains(&Step::Switch) {
        if let Some(at) = world.reconcile() {
            world.now = at;
        }
        world.complete_pending();
    }

    world.steps.clear();
    world.desire(Desired::Release(Box::new(release(1, false))));
    world.reconcile();
    assert_eq!(world.steps, [Step::Return(1), Step::Switch, Step::Drain(2)]);
    assert!(world.serving_api());
    world.rest();
    assert_eq!(world.journal.instances.len(), 1);
}

#[test]
fn release_that_has_the_number_of_another_since_a_restore_replaces_it() {
    let mut world = World::serving(1);
    let artifact = digest(9);
    world.desire(Desired::Release(Box::new(DesiredRelease { artifact, ..release(1, false) })));
    assert_eq!(progress(&world.view()).0, Progress::Fetching);
    world.rest();
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
    assert_eq!(
        world.journal.instances.iter().map(|instance| instance.artifact).collect::<Vec<_>>(),
        [artifact]
    );
}

#[test]
fn instance_leaves_the_port_to_another_pipeline_that_has_it_from_before_the_target_joined_again() {
    let mut world = World::new();
    world.ports_elsewhere.insert(1);
    world.desire(Desired::Release(Box::new(release(1, false))));
    world.rest();

    let ports: Vec<u16> = world
        .journal
        .instances
        .iter()
        .flat_map(|instance| instance.ports.values().copied())
        .collect();
    assert_eq!(ports, [2]);

    world.desire(Desired::Release(Box::new(release(2, false))));
    world.rest();
    let ports: Vec<u16> = world
        .journal
        .instances
        .iter()
        .flat_map(|instance| instance.ports.values().copied())
        .collect();

    assert_eq!(
        ports,
        [99],
        "the other pipeline still has one of its ports, and its old instance had the other"
    );
}

#[test]
fn target_that_moves_to_another_environment_replaces_its_instance_though_the_release_is_the_same() {
    let mut world = World::serving(1);
    let environment: EnvironmentName = "production".parse().unwrap();
    world.desire(Desired::Release(Box::new(DesiredRelease {
        environment: environment.clone(),
        ..release(1, false)
    })));
    assert_eq!(progress(&world.view()).0, Progress::Starting);
    world.rest();
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
    let running: Vec<_> =
        world.journal.instances.iter().map(|instance| &instance.environment).collect();
    assert_eq!(running, vec![&environment], "the release was on the disk");
    assert_eq!(world.fetches, 1, "the release was on the disk");
}

#[test]
fn older_releases_than_three_are_removed_from_disk() {
    let mut world = World::new();
    for number in 1..=5 {
        world.desire(Desired::Release(Box::new(release(number, false))));
        world.rest();
    }
    assert_eq!(world.on_disk, [3, 4, 5].map(digest).into());
    let fetches = world.fetches;
    world.desire(Desired::Release(Box::new(release(3, false))));
    world.rest();
    assert_eq!(world.fetches, fetches, "going back moved bytes");
}

#[test]
fn renamed_service_starts_once_the_one_that_had_its_fixed_port_is_gone() {
    let mut world = World::new();
    world.desire(Desired::Release(Box::new(release(1, true))));
    world.rest();
    let mut renamed = release(2, false);
    renamed.services.insert("mailer".parse().unwrap(), service(Start::InPlace, &[9]));
    world.desire(Desired::Release(Box::new(renamed)));
    world.rest();
    let is_start =
        |step: &Step| matches!(step, Step::Start { service, .. } if service.as_str() == "mailer");
    let start = world.steps.iter().position(is_start).unwrap();
    assert!(world.steps[..start].contains(&Step::Forget(2)), "{:?}", world.steps);
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
}

#[test]
fn service_that_starts_beside_gets_its_fixed_port_back_from_one_in_place() {
    let only = |number, name: &str, start| {
        let services = [(name.parse().unwrap(), service(start, &[9]))].into();
        Desired::Release(Box::new(DesiredRelease { services, ..release(number, false) }))
    };
    let mut world = World::new();
    for desired in [
        only(1, "shop", Start::Beside),
        only(2, "web", Start::InPlace),
        only(1, "shop", Start::Beside),
    ] {
        world.steps.clear();
        world.desire(desired);
        world.rest();
    }

    let start = world.steps.iter().position(|step| matches!(step, Step::Start { .. })).unwrap();
    assert!(world.steps[..start].contains(&Step::Forget(2)), "{:?}", world.steps);
    assert_eq!(progress(&world.view()).0, Progress::Healthy);
}

#[test]
fn ballast_is_for_the_way_back() {
    let mut world = World::new();
    let desired = |number| Desired::Release(Box::new(release(number, false)));
    let may_use = |world: &World| {
        [Step::Switch, Step::Restart(1)].map(|step| may_use_ballast(&world.view(), &step))
    };
    world.desire(desired(1));
    world.rest();
    world.desire(desired(2));
    assert_eq!(may_use(&world), [false, false]);
    world.desire(desired(1));
    assert_eq!(may_use(&world), [true, false]);
}

#[test]
fn service_without_an_old_instance_serves_while_the_probe_of_another_waits_for_it() {
    let mut with_proxy = release(1, false);
    with_proxy.services.insert("proxy".parse().unwrap(), service(Start::Beside, &[3, 4]));
    let mut world = World::new();
    world.desire(Desired::Release(Box::new(with_proxy)));
    world.until_up(2);
    let since = world.now;
    world.observed.get_mut(&2).unwrap().process =
        Process::Up { since, passing_since: None, failures: 1, passed: false, stopping: false };
    assert!(!world.serving_api(), "it has not proven itself yet");

    world.now = world.reconcile().unwrap();
    world.reconcile();
    assert!(world.serving_api() && !world.steps.contains(&Step::Switch));

    // The model refuses to stop an instance that gateways still route to.
    world.die(2);
    world.reconcile();
    assert_eq!(world.journal.instance(1).map(|api| api.role), Some(Role::Leaving));
}
