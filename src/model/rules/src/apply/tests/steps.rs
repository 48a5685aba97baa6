//! The steps that a plan gives each wave, and the traffic of each step.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    fleet::{Environment, EnvironmentAction, EnvironmentEdit},
    gate::Gate,
    rollout::{Purpose, Unsplit, plan::PlannedWave, state::Step},
    tables::key,
};
use swell_values::{testing::name, units::Amount};

use super::splits::{second_deploy, text};
use crate::{
    rollout::{
        plan::{PlanInput, PlanTarget, plan, steps::set_steps},
        planning::{plan_shape, planned},
    },
    testing::*,
};

/// Formats a wave as its size and its steps, each step with its traffic and its checks.
fn shown(wave: &PlannedWave) -> String {
    let step = |step: &Step| {
        let checks: String =
            step.checks.iter().map(|check| format!(" +{}", check.name())).collect();
        format!("{} {}{checks}", step.gate.name(), step.weight)
    };
    format!(
        "{}: {}",
        wave.targets.len(),
        wave.steps.iter().map(step).collect::<Vec<_>>().join(", ")
    )
}

/// The waves of a second deploy to `count` targets in two regions.
fn waves_within(max_first_wave: Option<Amount>, count: u32, deploy: &str) -> Vec<String> {
    let (mut world, file) = World::with_fleet(1, &text(deploy));
    let production = name("production");
    world.deployed(1, &file);
    let release = world.release(2, &file);
    world.ok(EnvironmentAction::Edit {
        name: name("production"),
        edit: EnvironmentEdit { max_first_wave, ..Default::default() },
    });

    let settings = planned(&world.tables, &production, &release, Purpose::Deploy).unwrap().settings;
    let deploy = file.deploy_to(&production);
    let environment = world.get::<Environment>(key("production"));
    let target = |index: u32| {
        let region = ["eu", "us"][index as usize % 2].into();
        PlanTarget { index, region, zone: "a".into(), serves_healthy: true, connected: true }
    };
    let input = PlanInput {
        targets: (0..count).map(target).collect(),
        ..plan_shape(&deploy, &environment, Purpose::Deploy, count)
    };
    let mut plan = plan(&input).unwrap();
    set_steps(&mut plan, &input, &deploy, &settings);
    plan.waves.iter().map(shown).collect()
}

fn waves(count: u32, deploy: &str) -> Vec<String> {
    waves_within(None, count, deploy)
}

#[test]
fn canary_on_one_or_two_targets_keeps_the_steps_that_only_add_traffic() {
    assert_eq!(waves(1, ""), ["1: convergence 0%, bake 5% +analysis, bake 50% +analysis"]);
    assert_eq!(
        waves(2, ""),
        [
            "1: convergence 0%, bake 5% +analysis, bake 25% +analysis",
            "1: convergence 25%, bake 50% +analysis"
        ]
    );
}

#[test]
fn canary_gets_half_the_share_of_its_targets_and_at_most_five_percent_at_first() {
    assert_eq!(
        waves(6, ""),
        [
            "1: convergence 0%, bake 5% +analysis, bake 8.3% +analysis",
            "2: convergence 8.3%, bake 25% +analysis",
            "3: convergence 25%, bake 50% +analysis"
        ]
    );

    assert_eq!(
        waves(50_000, ""),
        [
            "1: convergence 0%, bake 0.001% +analysis",
            "4999: convergence 0.001%, bake 5% +analysis",
            "20000: convergence 5%, bake 25% +analysis",
            "25000: convergence 25%, bake 50% +analysis"
        ]
    );
}

#[test]
fn traffic_of_the_file_is_used_up_to_the_share_of_changed_targets() {
    assert_eq!(
        waves(1, "traffic = ['1%', '5%', '5%', '80%']"),
        ["1: convergence 0%, bake 1% +analysis, bake 5% +analysis, bake 80% +analysis"]
    );
    assert_eq!(
        waves(10, "waves = [1, '100%']\ntraffic = ['30%', '100%']"),
        ["1: convergence 0%, bake 10% +analysis", "9: convergence 10%, bake 100% +analysis"]
    );
}

#[test]
fn wave_of_a_policy_comes_first_and_leaves_the_file_its_traffic() {
    assert_eq!(
        waves_within(
            Some(Amount::Count(1)),
            10,
            "waves = ['50%', '100%']\ntraffic = ['10%', '60%']"
        ),
        [
            "1: convergence 0%, bake 5% +analysis",
            "4: convergence 5%, bake 10% +analysis",
            "5: convergence 10%, bake 60% +analysis"
        ]
    );
}

#[test]
fn blue_green_switches_everything_at_once_and_then_bakes() {
    assert_eq!(waves(6, "strategy = 'blue-green'"), ["6: convergence 0%, bake 100% +analysis"]);
}

#[test]
fn rolling_deploy_moves_no_traffic_and_bakes_only_for_its_gates() {
    assert_eq!(waves(6, "strategy = 'rolling'"), ["6: convergence 0%"]);
    assert_eq!(
        waves(6, "strategy = 'rolling'\ngates = [{ http = '/deep' }]"),
        ["6: convergence 0%, bake 0% +http"]
    );
}

#[test]
fn canary_without_a_bake_is_not_analyzed_and_its_traffic_follows_the_waves() {
    assert_eq!(
        waves(6, "waves = [1, '50%', '100%']\nbake = '0s'"),
        ["1: convergence 0%", "2: convergence 5%", "3: convergence 25%"]
    );
}

const GATES: &str = "waves = [1, '100%']
gates = [{ prometheus = 'up', above = 0 }, { http = '/deep' }, { prometheus = 'cpu{release=\"${release}\"}', compare = 'not-higher' }]";

#[test]
fn http_gate_checks_new_instances_before_they_get_traffic_and_every_gate_runs_in_each_bake() {
    assert_eq!(
        waves(2, GATES),
        [
            "1: convergence 0%, check 0% +http, bake 5% +analysis +prometheus +http +prometheus",
            "1: convergence 5%, check 5% +http, bake 50% +analysis +prometheus +http +prometheus"
        ]
    );
}

#[test]
fn first_deploy_runs_the_gates_that_need_no_old_release_and_a_rollback_runs_none() {
    let (mut world, file) = World::with_fleet(2, &text(GATES));
    let first = world.release(1, &file);
    let id = world.start(&first, Purpose::Deploy).unwrap();
    assert_eq!(
        world.rollout(id).plan.waves[1].steps[1].checks,
        [Gate::Prometheus(0), Gate::Http(1)]
    );

    world.complete(id);
    world.deployed(2, &file);
    let back = world.start(&first, Purpose::Rollback).unwrap();
    assert_eq!(
        world.rollout(back).plan.waves.iter().map(shown).collect::<Vec<_>>(),
        ["2: convergence 0%"]
    );
}

#[test]
fn each_region_begins_again_without_traffic() {
    let region = ["1: convergence 0%, bake 5% +analysis", "3: convergence 5%, bake 50% +analysis"];
    assert_eq!(waves(8, "waves = [1, '100%']\norder = 'region'"), [region, region].concat());
}

#[test]
fn rollout_that_splits_no_traffic_says_why() {
    let in_place = FILE.replace("[service.web]\n", "[service.web]\nstart = 'in-place'\n");
    let fixed_port = FILE.replace("http = \"auto\" }", "http = 8080 }\nstart = 'beside'");
    let no_http = FILE
        .replace("{ http = \"auto\" }", "{ tcp = \"auto\" }")
        .replace("\"http\", http = \"/healthz\"", "\"tcp\"");
    let rolling = text("strategy = 'rolling'");
    for (old, new, why) in [
        (FILE, FILE, None),
        (FILE, rolling.as_str(), Some(Unsplit::Rolling)),
        (FILE, in_place.as_str(), Some(Unsplit::InPlace)),
        (FILE, fixed_port.as_str(), Some(Unsplit::InPlace)),
        (FILE, no_http.as_str(), Some(Unsplit::NoHttp)),
        (in_place.as_str(), FILE, Some(Unsplit::OldRelease)),
    ] {
        let (mut world, old) = World::with_fleet(2, old);
        world.deployed(1, &old);
        let release = world.release(2, &PipelineFile::parse(new).unwrap());
        let id = world.start(&release, Purpose::Deploy).unwrap();
        assert_eq!(
            (world.rollout(id).settings.unsplit, world.deployment().split.is_some()),
            (why, why.is_none()),
            "{new}"
        );
    }
}

#[test]
fn first_deploy_and_a_deploy_of_the_stable_release_split_nothing() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let release = world.release(1, &file);
    for why in [Unsplit::FirstDeploy, Unsplit::SameRelease] {
        let id = world.start(&release, Purpose::Deploy).unwrap();
        assert_eq!(
            (world.rollout(id).settings.unsplit, world.deployment().split),
            (Some(why), None)
        );
        world.complete(id);
    }
}

#[test]
fn rollout_runs_the_steps_that_its_plan_showed() {
    let deploy = second_deploy(6, "");
    assert_eq!(
        deploy.world.rollout(deploy.id).plan.waves.iter().map(shown).collect::<Vec<_>>(),
        waves(6, "")
    );
}
