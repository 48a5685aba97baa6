//! Tests what happens around data that a person moves away from an unreachable target.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    cluster::Cluster,
    command::Action,
    condition::{ConditionKind, kind::LISTED_FOR},
    fleet::{
        EnvironmentAction, FleetAction, connected,
        observation::{InstanceWarning, Report},
    },
    lifecycle::Consequence,
    placement::{DataMove, MovedData, PlacementAction},
    restore::{Inventory, RestoreAction},
    rollout::{OpenRollout, Purpose},
    tables::Key,
    task::{TaskAction, TaskHistory, TaskRun},
};
use swell_values::{principal::Principal, testing::name};
use swell_wire::desired::DesiredTarget;

use super::*;
use crate::{
    apply::effects,
    control_plane::lifecycle::consequences,
    monitoring::condition::find_in_state,
    network::routing::derive::route_table,
    testing::{World, info},
    workload::assignment::desired,
};

const WEB: &str = "[service.web]\ncommand = ['web']\nports.http = 'auto'\nhealth.http = '/'\n";
const ACCESSORIES: &str = "[accessory.db]\ncommand = ['db']\nports.sql = 5432\ndata = ['rows']\n\
    [accessory.pooler]\ncommand = ['pooler']\nports.sql = 6432\n";
const OWN_DATA: &str = "data = ['rows']\ninstances = 2\n";

const SHOP: &str = "shop/production";
const DB: &str = "shop+db/production";

/// Three targets that run `web`, with `more` in the pipeline file.
fn running(more: &str) -> World {
    let mut world = World::with_fleet(3, WEB).0;
    let release = world.release(1, &PipelineFile::parse(&format!("{WEB}{more}")).unwrap());
    world.start(&release, Purpose::Deploy).unwrap();
    for _ in 0..4 {
        for id in OpenRollout::all(&world.tables).unwrap() {
            world.drive(id);
        }
        (0..3).for_each(|target| world.report_all(target, Progress::Healthy));
    }
    (0..3).for_each(|target| follow(&mut world, target));
    world
}

fn state(world: &World, target: u32) -> DesiredTarget {
    desired(&world.tables, &world.get(key(target)), world.index).unwrap()
}

/// The report of an agent that has converged on its desired state of `shop`.
fn converged(world: &World, target: u32) -> Report {
    let state = state(world, target);
    let id = name(SHOP);
    let release = state.deployments.get(&id).map(|desired| desired.release.clone());
    let mut instances = world.desired_instances(target);
    for instance in &mut instances {
        instance.ports.insert(name("http"), 20_000);
    }
    Report {
        pipeline: name("shop"),
        environment: name("production"),
        progress: if release.is_some() { Progress::Healthy } else { Progress::Stopped },
        serving: release.is_some(),
        release,
        assigned_by: state.assigned_by.get(&id).copied(),
        instances,
        failure: None,
        switch: None,
    }
}

fn send(world: &mut World, target: u32, report: Report) {
    let action = world.reports(vec![(target, report)]);
    world.ok(action);
}

/// Lets `target` converge on its present desired state.
fn follow(world: &mut World, target: u32) {
    let report = converged(world, target);
    if report.release.is_none() {
        world.report_all(target, Progress::Healthy);
    }
    send(world, target, report);
}

/// Lets `target` answer the database's fence, through the agent that target `machine` first had.
fn answer_as(world: &mut World, target: u32, machine: u32) {
    let assigned_by = Some(load(world, DB).fence.step());
    let report = Report { pipeline: name("shop+db"), assigned_by, ..converged(world, target) };
    let mut action = world.reports(vec![(target, report)]);
    let FleetAction::RecordReports { targets } = &mut action else { panic!() };
    targets[0].origin.agent = AgentId(format!("agent-{machine}"));
    world.ok(action);
}

fn routed(world: &World) -> Vec<u32> {
    let table = route_table(&world.tables, world.index).unwrap();
    let routes = table.services().values().flat_map(|route| route.releases.values().flatten());
    let names = Vec::from_iter(routes.map(|instance| instance.target.clone()));
    (0..3).filter(|target| names.contains(&info(*target).name)).collect()
}

fn load(world: &World, id: &str) -> Deployment {
    Deployment::load(&world.tables, &name(id)).unwrap()
}

fn home(world: &World, id: &str) -> u32 {
    load(world, id).placement.data.values().next().unwrap().order[0]
}

fn lose(world: &mut World, targets: &[u32]) {
    let targets = RoaringBitmap::from_iter(targets);
    world.connect(1, &(connected(&world.tables).unwrap() - &targets));
    world.ok(FleetAction::DeclareLost { targets });
}

fn moving(id: &str, service: &str, from: Option<u32>, to: u32) -> PlacementAction {
    PlacementAction::Move(DataMove {
        deployment: name(id),
        service: name(service),
        from: from.map(|from| info(from).name),
        to: info(to).name,
        data: MovedData::Empty,
        why: None,
    })
}

/// Loses the database's target. Returns that target and the two others.
fn without_database() -> (World, [u32; 3]) {
    let mut world = running(ACCESSORIES);
    let old = home(&world, DB);
    lose(&mut world, &[old]);
    (world, [old, (old + 1) % 3, (old + 2) % 3])
}

fn warnings(world: &World, now: Timestamp) -> usize {
    let found = find_in_state(&world.tables, now).unwrap();
    found.iter().filter(|finding| finding.kind == ConditionKind::OldCopy).count()
}

#[test]
fn every_user_of_a_moved_accessory_stops_before_it_gets_requests_again() {
    let (mut world, [old, new, third]) = without_database();
    world.ok(moving(DB, "db", None, new));
    assert_eq!(routed(&world), [0; 0]);
    assert_eq!(Vec::from_iter(state(&world, new).deployments.into_keys()), [name(DB)]);
    assert!(state(&world, old).deployments.is_empty());
    assert_eq!(load(&world, "shop+pooler/production").fence.targets, world.members());

    follow(&mut world, third);
    assert_eq!(routed(&world), [0; 0], "it has only stopped so far");
    follow(&mut world, third);
    assert_eq!(routed(&world), [third]);
}

#[test]
fn returning_target_gets_no_requests_for_reports_from_before_the_fence() {
    let (mut world, [old, new, _]) = without_database();
    let serving = converged(&world, old);
    world.ok(moving(DB, "db", None, new));
    world.connect(1, &world.members());

    let stopped = Report { assigned_by: None, ..converged(&world, old) };
    send(&mut world, old, stopped);
    send(&mut world, old, serving.clone());
    assert_eq!(routed(&world), [0; 0]);

    let stopping = Report {
        progress: Progress::Stopping,
        instances: serving.instances,
        ..converged(&world, old)
    };
    send(&mut world, old, stopping);
    assert_eq!(routed(&world), [0; 0]);

    follow(&mut world, old);
    follow(&mut world, old);
    assert_eq!(routed(&world), [old]);
}

#[test]
fn fenced_targets_leave_the_routes_even_if_most_targets_are_lost() {
    let (mut world, [_, new, third]) = without_database();
    lose(&mut world, &[third]);
    assert_eq!(routed(&world), [0, 1, 2]);

    world.ok(moving(DB, "db", None, new));
    follow(&mut world, new);
    follow(&mut world, new);
    assert_eq!(routed(&world), [new]);
}

#[test]
fn service_with_its_own_data_is_fenced_only_on_the_old_target() {
    let mut world = running(OWN_DATA);
    let old = home(&world, SHOP);
    let free = (0..3).find(|target| !routed(&world).contains(target)).unwrap();
    let other = 3 - old - free;
    lose(&mut world, &[old, other]);

    world.ok(moving(SHOP, "web", Some(old), free));
    assert_eq!(load(&world, SHOP).fence.targets, [old].into());
    assert_eq!(routed(&world), [other]);
}

#[test]
fn move_of_a_stopped_instance_restarts_nothing() {
    let mut world = running(ACCESSORIES);
    let old = home(&world, DB);
    world.ok(FleetAction::Drain { name: info(old).name, why: None, allow_outage: true });
    world.ok(FleetAction::Drain { name: info(old).name, why: None, allow_outage: true });
    follow(&mut world, old);

    world.ok(moving(DB, "db", None, (old + 1) % 3));
    assert!(load(&world, SHOP).fence.is_empty());
    assert_eq!(load(&world, DB).old_copies, []);
}

#[test]
fn target_that_left_the_environment_is_still_told_to_stop() {
    let (mut world, [old, new, _]) = without_database();
    world.ok(FleetAction::Drain { name: info(old).name, why: None, allow_outage: true });
    world.ok(FleetAction::Drain { name: info(old).name, why: None, allow_outage: true });
    world.ok(moving(DB, "db", None, new));
    let step = load(&world, SHOP).fence.step();
    assert_eq!(state(&world, old).assigned_by.get(&name(SHOP)), Some(&step));
}

#[test]
fn removed_target_stays_out_until_it_is_admitted_and_then_stops_first() {
    let (mut world, [old, new, _]) = without_database();
    let serving = converged(&world, old);
    let admit = || FleetAction::Admit { name: info(old).name };
    assert_eq!(world.refused(admit()), "not_removed");
    world.ok(FleetAction::Remove { name: info(old).name });
    world.ok(moving(DB, "db", None, new));
    assert_eq!(world.refused(FleetAction::Join { info: info(old) }), "target_removed");

    world.ok(admit());
    world.ok(FleetAction::Join { info: info(old) });
    world.connect(1, &world.members());
    send(&mut world, 3, serving);
    assert_eq!(routed(&world), [0; 0]);
    assert!(state(&world, 3).deployments.is_empty());

    answer_as(&mut world, 3, old);
    follow(&mut world, 3);
    follow(&mut world, 3);
    assert_eq!(routed(&world), [old]);
    assert!(load(&world, DB).old_copies[0].stopped_at.is_some());
}

#[test]
fn only_the_old_machine_ends_the_warning_when_it_gets_the_data_under_its_name() {
    for is_old_machine in [false, true] {
        let (mut world, [old, ..]) = without_database();
        world.ok(FleetAction::Remove { name: info(old).name });
        world.ok(FleetAction::Admit { name: info(old).name });
        world.ok(FleetAction::Join { info: info(old) });
        world.connect(1, &world.members());

        answer_as(&mut world, 3, if is_old_machine { old } else { 3 });
        assert_eq!(load(&world, DB).old_copies[0].stopped_at.is_some(), is_old_machine);
        world.ok(moving(DB, "db", None, old));
        assert_eq!(warnings(&world, world.now), usize::from(!is_old_machine));
    }
}

#[test]
fn removal_that_is_known_only_from_a_backup_does_not_tell_the_agent_to_stop() {
    let (mut world, [old, ..]) = without_database();
    world.ok(FleetAction::Remove { name: info(old).name });
    let mut cluster: Cluster = world.get(Key::all());
    cluster.generation += 1;
    world.put(&cluster);
    assert_eq!(world.refused(FleetAction::Join { info: info(old) }), "removed_before_restore");
}

#[test]
fn keeper_of_a_restored_release_replaces_its_instances_unless_it_has_the_old_copy() {
    let (mut world, [old, new, _]) = without_database();
    let serving = converged(&world, new);
    world.ok(moving(DB, "db", None, new));
    let retained = vec![(None, world.members())];
    let kept = Deployment { keepers: world.members(), retained, ..load(&world, DB) };
    assert!(!kept.keeps(old));
    assert!(kept.keeps(new));

    let assigned_by = Some(load(&world, SHOP).fence.step());
    send(&mut world, new, Report { assigned_by, ..serving });
    assert_eq!(routed(&world), [new]);
}

#[test]
fn fence_outlives_an_undeploy() {
    let (mut world, [old, new, _]) = without_database();
    world.ok(moving(DB, "db", None, new));
    for pipeline in ["shop", "shop+db"] {
        let pipeline = name(pipeline);
        world.ok(EnvironmentAction::Undeploy { name: name("production"), pipeline, why: None });
    }
    assert!(load(&world, SHOP).fence.targets.contains(old));
    assert!(load(&world, DB).fence.targets.contains(old));
}

#[test]
fn user_on_a_target_that_has_left_the_environment_is_fenced_until_it_has_stopped() {
    let (mut world, [_, new, leaving]) = without_database();
    world.leave(leaving);
    assert!(!world.members().contains(leaving));
    world.ok(moving(DB, "db", None, new));
    assert!(load(&world, SHOP).fence.targets.contains(leaving));
}

#[test]
fn removed_target_that_returns_before_or_after_the_move_has_an_outdated_copy() {
    for returns_first in [false, true] {
        let (mut world, [old, new, _]) = without_database();
        world.ok(FleetAction::Remove { name: info(old).name });
        world.ok(FleetAction::Admit { name: info(old).name });
        let mut steps: [Action; 2] =
            [moving(DB, "db", None, new).into(), FleetAction::Join { info: info(old) }.into()];
        if returns_first {
            steps.reverse();
        }
        steps.into_iter().for_each(|step| drop(world.ok(step)));

        let database = load(&world, DB);
        assert!(database.placement.data.values().all(|data| data.vacated.contains(3)));
        assert!(database.fence.targets.contains(3));
    }
}

/// Restores the servers. Returns what each target has from before.
fn restore(world: &mut World) -> Vec<Inventory> {
    let inventories = (0..3).map(|target| state(world, target).inventory(|_| None)).collect();
    world.ok(RestoreAction::Begin);
    world.ok(RestoreAction::ForgetReports);
    inventories
}

#[test]
fn data_does_not_move_from_a_target_that_has_been_silent_since_a_restore_until_it_is_lost() {
    let mut world = running(ACCESSORIES);
    let old = home(&world, DB);
    restore(&mut world);
    let action = moving(DB, "db", None, (old + 1) % 3);
    assert_eq!(world.refused(action.clone()), "instance_not_stopped");

    lose(&mut world, &[old]);
    world.ok(action);
    assert!(load(&world, DB).fence.targets.contains(old));
}

#[test]
fn move_during_the_first_deploy_after_a_restore_takes_the_instance_from_its_old_home() {
    let mut world = running(ACCESSORIES);
    let old = home(&world, DB);
    let new = (old + 1) % 3;
    for (target, inventory) in (0..).zip(restore(&mut world)) {
        world.ok(RestoreAction::SurveyTarget { target, inventory });
    }
    world.connect(1, &world.members());
    world.ok(World::applying("db", |request| request.force = true));
    world.begin(OpenRollout::all(&world.tables).unwrap()[0]);

    lose(&mut world, &[old]);
    world.ok(moving(DB, "db", None, new));
    assert_eq!(load(&world, DB).placement.services[0].placed.targets(), [new].into());
}

#[test]
fn target_that_first_reports_after_a_restore_and_a_move_keeps_no_old_copy() {
    let mut world = running(ACCESSORIES);
    let old = home(&world, DB);
    let mut inventories = restore(&mut world);
    world.ok(FleetAction::Cordon { name: info(old).name, why: "it goes".into() });
    world.ok(FleetAction::Remove { name: info(old).name });
    world.ok(moving(DB, "db", None, (old + 1) % 3));

    world.ok(FleetAction::Admit { name: info(old).name });
    world.ok(FleetAction::Join { info: info(old) });
    let inventory = inventories.remove(old as usize);
    world.ok(RestoreAction::SurveyTarget { target: 3, inventory });
    let desired = state(&world, 3);
    assert!(!desired.kept.contains_key(&name(DB)));
    assert_eq!(desired.assigned_by[&name(SHOP)], load(&world, SHOP).fence.step());
}

#[test]
fn status_warns_for_a_day_after_the_move_and_after_the_stop() {
    let (mut world, [old, new, _]) = without_database();
    world.ok(moving(DB, "db", None, new));
    let moved_at = load(&world, DB).old_copies[0].moved_at.unwrap();
    assert_eq!(warnings(&world, moved_at), 1);
    assert_eq!(warnings(&world, moved_at.plus(LISTED_FOR)), 0);

    follow(&mut world, old);
    let stopped_at = load(&world, DB).old_copies[0].stopped_at.unwrap();
    assert_eq!(warnings(&world, moved_at.plus(LISTED_FOR)), 1);
    assert_eq!(warnings(&world, stopped_at.plus(LISTED_FOR)), 0);
}

#[test]
fn previews_name_the_only_copy_and_the_restart() {
    let (world, [old, new, _]) = without_database();
    let removal = FleetAction::Remove { name: info(old).name };
    let only_copy =
        Consequence::OnlyCopy { deployment: name(DB), service: name("db"), target: info(old).name };
    assert_eq!(consequences(&world.tables, &removal.into()).unwrap()[0], only_copy);

    let action = moving(DB, "db", None, new).into();
    let announced = effects(&world.tables, &action, &Principal::system("test")).unwrap();
    assert!(announced.contains(&Consequence::Fenced(name(SHOP))), "{announced:?}");
}

#[test]
fn fence_discards_no_database_file_without_consent() {
    let (mut world, [_, new, _]) = without_database();
    let mut report = converged(&world, new);
    report.instances[0].warnings.push(InstanceWarning::DisposableDatabase("./db.sqlite3".into()));
    send(&mut world, new, report);

    assert_eq!(world.refused(moving(DB, "db", None, new)), "data_at_risk");
    world.ok(Action::with_data_loss(moving(DB, "db", None, new), true));
}

#[test]
fn task_that_was_given_to_the_old_target_does_not_start_there() {
    let mut world =
        running(&format!("{ACCESSORIES}[task.dump]\nservice = 'db'\ncommand = ['dump']"));
    let old = home(&world, DB);
    world.ok(TaskAction::Request {
        environment: name("production"),
        pipeline: name("shop+db"),
        task: Some("dump".into()),
        command: Vec::new(),
        service: None,
        timeout: None,
        target: None,
        input: None,
    });
    let open = |world: &World| -> Vec<TaskRun> {
        let history = TaskHistory::load(&world.tables, &name("shop+db"), &name("production"));
        history.unwrap().open_runs(&world.tables).unwrap()
    };
    assert_eq!(open(&world)[0].target_index(), Some(old));

    lose(&mut world, &[old]);
    world.ok(moving(DB, "db", None, (old + 1) % 3));
    assert_eq!(open(&world), []);
}
