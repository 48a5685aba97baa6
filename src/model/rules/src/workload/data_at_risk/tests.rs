//! Tests of what may, and may not, discard a database file in a disposable layer.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    command::Action,
    event::EventKind,
    fleet::{
        EnvironmentAction, FleetAction,
        observation::{InstanceWarning, Observation, Progress, observation_key},
    },
    placement::PlacementAction,
    release::release_key,
    rollout::{EndReason, Purpose, RolloutAction},
};
use swell_values::{ids::ReleaseId, testing::name};

use super::{lost_by_abort, lost_by_rollout};
use crate::testing::{World, info};

const FILE: &str = "[service.web]\ncommand = ['web']\ninstances = 2\n";

fn file(more: &str) -> PipelineFile {
    PipelineFile::parse(&format!("{FILE}{more}")).unwrap()
}

/// Two targets that ran `shop@1`, and now run `shop@2`.
fn running() -> World {
    let (mut world, file) = World::with_fleet(2, FILE);
    world.deployed(1, &file);
    world.deployed(2, &file);
    world
}

fn warn(world: &mut World, target: u32, warnings: Vec<InstanceWarning>) {
    let seen: Observation = world.get(observation_key(&name("shop/production"), target));
    let mut report = seen.report;
    report.instances[0].warnings = warnings;
    world.ok(world.reports(vec![(target, report)]));
}

fn write_database(world: &mut World, target: u32) {
    warn(world, target, vec![InstanceWarning::DisposableDatabase("./db/rows.sqlite3".into())]);
}

fn restart(target: Option<u32>) -> Action {
    let target = target.map(|target| info(target).name);
    let pipeline = name("shop");
    EnvironmentAction::Restart { name: name("production"), pipeline, target, why: None }.into()
}

fn drain(target: u32) -> Action {
    FleetAction::Drain { name: info(target).name, why: None, allow_outage: true }.into()
}

fn rollout(release: ReleaseId, purpose: Purpose) -> Action {
    Action::Rollout(RolloutAction::Create {
        environment: name("production"),
        release,
        purpose,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    })
}

#[test]
fn whatever_stops_the_instance_needs_consent() {
    let mut world = running();
    let next = world.release(3, &file(""));
    (0..2).for_each(|target| write_database(&mut world, target));

    let reconfigure = RolloutAction::Reconfigure {
        environment: name("production"),
        release: name("shop@2"),
        file: Box::new(file("env.LEVEL = 'debug'")),
        why: None,
        options: Default::default(),
    };
    let instances = [(name("web"), 1)].into();
    let scale =
        PlacementAction::Scale { deployment: name("shop/production"), instances, why: None };
    let undeploy =
        EnvironmentAction::Undeploy { name: name("production"), pipeline: name("shop"), why: None };

    for action in [
        restart(None),
        rollout(next, Purpose::Deploy),
        reconfigure.into(),
        scale.into(),
        drain(0),
        undeploy.into(),
    ] {
        let refusal = world.try_apply(action.clone()).unwrap_err();
        assert_eq!(refusal.code(), "data_at_risk", "{action:?}");
        assert!(refusal.to_string().contains("./db/rows.sqlite3"), "{refusal}");
        let allowed =
            crate::monitoring::remedy::action(&world.tables, &refusal.remedies()[0], Some(&action));
        let allowed = allowed.unwrap().unwrap();
        assert_eq!(allowed, Action::with_data_loss(action, true));
        world.clone().ok(allowed);
    }
}

#[test]
fn what_leaves_the_file_alone_needs_no_consent() {
    let mut world = running();
    write_database(&mut world, 0);
    warn(&mut world, 1, vec![InstanceWarning::DisposableVolume("/cache".into())]);

    let instances = [(name("web"), 4)].into();
    let grow = PlacementAction::Scale { deployment: name("shop/production"), instances, why: None };
    for action in [restart(Some(1)), drain(1), grow.into()] {
        world.clone().ok(action);
    }

    warn(&mut world, 0, Vec::new());
    assert!(world.deployment().data_at_risk.is_empty());
    world.ok(restart(None));
}

#[test]
fn automatic_deploy_is_skipped_unless_its_release_calls_the_file_disposable() {
    let mut world = running();
    write_database(&mut world, 1);
    let automatic = "[deploy.production]\nauto = ['main']";

    world.release(3, &file(&format!("disposable = ['./cache']\n{automatic}")));
    assert_eq!(world.deployment().open_rollouts().next(), None);
    let mut events = world.applied.iter().flat_map(|applied| &applied.events);
    assert!(events.any(|event| event.kind == EventKind::ReleaseDeploySkipped));

    world.release(4, &file(&format!("disposable = ['./db']\n{automatic}")));
    assert!(world.deployment().open_rollouts().next().is_some());
}

#[test]
fn deploy_that_waited_is_canceled_by_a_new_file_unless_it_has_consent() {
    for has_consent in [false, true] {
        let mut world = running();
        let next = world.release(3, &file(""));
        world.ok(Action::with_data_loss(rollout(next, Purpose::Deploy), has_consent));
        let id = world.deployment().next.unwrap();

        write_database(&mut world, 0);
        world.ok(world.plan(id));
        match world.rollout(id).head.end_reason {
            Some(EndReason::Rejected(why)) => assert!(!has_consent && why.code() == "data_at_risk"),
            _ => assert!(has_consent && world.deployment().rollout == Some(id)),
        }
    }
}

#[test]
fn rollback_gets_through_with_a_warning() {
    let mut world = running();
    write_database(&mut world, 0);
    let former = world.get(release_key(&name("shop@1")));
    assert!(lost_by_rollout(&world.tables, &world.deployment(), &former).unwrap().is_some());

    let id = world.start(&name("shop@1"), Purpose::Rollback).unwrap();
    world.complete(id);
    assert_eq!(world.deployment().stable, Some(name("shop@1")));
}

#[test]
fn abort_gets_through_with_a_warning() {
    let mut world = running();
    let next = world.release(3, &file(""));
    let id = world.start(&next, Purpose::Deploy).unwrap();
    world.begin(id);
    let canary = world.wave_targets(id).min().unwrap();
    world.change_wave(id);
    world.report(canary, Some(&next), Progress::Healthy, true);

    write_database(&mut world, canary);
    assert!(lost_by_abort(&world.tables, &world.deployment(), &next).unwrap().is_some());
    world.ok(RolloutAction::Abort { rollout: id, why: None });
}
