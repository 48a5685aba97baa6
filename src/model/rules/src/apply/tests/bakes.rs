//! Tests which bakes a rollout plans for its traffic.

use swell_records::{
    failing_requests::{FailureRate, LastMinute},
    fleet::{EnvironmentAction, EnvironmentEdit, ObservedTargets, observation::Progress},
    gate::Gate,
    rollout::Purpose,
};
use swell_values::{ids::ReleaseId, testing::name, units::Millis};

use crate::{rollout::planning::planned_for_traffic, testing::*};

/// A release that follows `earlier` deploys, with only these `keys` in its `[deploy.production]`.
pub(super) fn next_release(targets: u32, earlier: u8, keys: &str) -> (World, ReleaseId) {
    let (head, _) = FILE.split_once("waves = ").unwrap();
    let (mut world, file) = World::with_fleet(targets, &format!("{head}{keys}"));
    for commit in 1..=earlier {
        world.deployed(commit, &file);
    }
    let release = world.release(earlier + 1, &file);
    (world, release)
}

fn bakes(world: &World, release: &ReleaseId, requests: u64) -> String {
    let recent = Some(LastMinute {
        requests,
        serving: FailureRate { requests, errors: 0 },
        callees: FailureRate::default(),
    });
    let planned =
        planned_for_traffic(&world.tables, &name("production"), release, Purpose::Deploy, recent)
            .unwrap();
    let steps = planned.plan.waves.iter().flat_map(|wave| &wave.steps);
    let bakes = steps.filter(|step| step.gate == Gate::Bake);
    Vec::from_iter(bakes.map(|step| format!("{} at {}", planned.settings.bake, step.weight)))
        .join(", ")
}

#[test]
fn small_site_bakes_as_long_as_its_traffic_can_teach_something() {
    for (targets, earlier, keys, requests, expected) in [
        (3, 0, "", 0, ""),
        (1, 1, "", 0, ""),
        (1, 1, "", 3, ""),
        (1, 1, "irreversible = true", 0, "1m at 50%"),
        (1, 1, "analysis = { inconclusive = 'pause' }", 0, "1m at 50%"),
        (3, 1, "", 6, "5m at 50%"),
        (1, 1, "", 600, "5m at 5%, 5m at 50%"),
        (1, 1, "bake = '5m'", 0, "5m at 5%, 5m at 50%"),
        (4, 0, "", 0, "5m at 0%, 5m at 0%"),
    ] {
        let (world, release) = next_release(targets, earlier, keys);
        assert_eq!(bakes(&world, &release, requests), expected, "{targets} targets, {keys}");
    }
}

#[test]
fn minimum_of_the_environment_holds_for_each_wave() {
    let (mut world, release) = next_release(2, 1, "");
    let edit = EnvironmentEdit { min_bake: Some(Millis::from_secs(120)), ..Default::default() };
    world.ok(EnvironmentAction::Edit { name: name("production"), edit });
    assert_eq!(bakes(&world, &release, 0), "2m at 25%, 2m at 50%");
}

#[test]
fn release_that_replaces_one_without_instances_gets_no_canary_and_only_the_required_bakes() {
    for keys in ["", "bake = '10m'"] {
        let (mut world, release) = next_release(2, 1, keys);
        world.report(0, world.assigned(0).as_ref(), Progress::Unhealthy, false);
        assert_ne!(bakes(&world, &release, 600), "", "one target still serves");
        world.report(1, world.assigned(1).as_ref(), Progress::Unhealthy, false);
        assert_eq!(bakes(&world, &release, 600), "");

        let min_bake = Some(Millis::from_secs(120));
        let edit = EnvironmentEdit { min_bake, ..Default::default() };
        world.ok(EnvironmentAction::Edit { name: name("production"), edit });
        assert_eq!(bakes(&world, &release, 600), "2m at 0%");
        let id = world.start(&release, Purpose::Deploy).unwrap();
        assert_eq!((world.deployment().rollout, world.deployment().split), (Some(id), None));
    }
}

#[test]
fn release_that_keeps_crashing_counts_as_down_only_while_it_fails_its_users() {
    let (mut world, release) = next_release(1, 1, "");
    let is_split = |world: &World, errors| {
        let recent = Some(LastMinute {
            requests: 10,
            serving: FailureRate { requests: 10, errors },
            callees: FailureRate::default(),
        });
        let place = name("production");
        let planned = planned_for_traffic(&world.tables, &place, &release, Purpose::Deploy, recent);
        planned.unwrap().settings.unsplit.is_none()
    };
    assert!(is_split(&world, 9));

    let mut observed = ObservedTargets::load(&world.tables, 0, &name("shop/production")).unwrap();
    observed.restarts.insert(0, 2);
    world.put(&observed);
    assert_eq!([is_split(&world, 0), is_split(&world, 9)], [true, false]);
}
