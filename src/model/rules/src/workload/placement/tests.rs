//! Tests where instances run, through the commands that people and the leader give.

use crate::apply::effects;
use roaring::RoaringBitmap;
use swell_pipeline_file::PipelineFile;
use swell_records::{
    fleet::{
        EnvironmentAction, EnvironmentEdit, FleetAction, Target, connected, observation::Progress,
    },
    health::HealthState,
    lifecycle::Consequence,
    placement::{Absence, DataMove, MovedData, PlacementAction, Shortfall},
    rejection::{InvalidValue, Rejection},
    release::release_key,
    rollout::{Purpose, RolloutAction},
    tables::key,
};
use swell_values::{principal::Principal, testing::name, units::Millis};

use super::*;
use crate::{
    control_plane::lifecycle::consequences,
    monitoring::health::{DeploymentHealth, ServiceHealth},
    rollout::decide::{Conditions, next},
    testing::{World, info},
};

const DATA: &str = "data = ['db']\ninstances = 1";

fn text(settings: &str) -> String {
    format!("package.run = 'make'\n[service.web]\ncommand = ['web']\n{settings}\n")
}

fn file(settings: &str) -> PipelineFile {
    PipelineFile::parse(&text(settings)).unwrap()
}

fn deployed(targets: u32, settings: &str) -> World {
    let (mut world, file) = World::with_fleet(targets, &text(settings));
    world.deployed(1, &file);
    settle(&mut world);
    world
}

fn lead(world: &mut World) {
    for action in world.due_actions() {
        world.ok(action);
    }
}

/// Lets the leader and the connected targets do all that is due.
fn settle(world: &mut World) {
    for _ in 0..3 {
        lead(world);
        for target in connected(&world.tables).unwrap() {
            let release = world.assigned(target);
            let progress = if release.is_some() { Progress::Healthy } else { Progress::Stopped };
            world.report(target, release.as_ref(), progress, release.is_some());
        }
    }
    assert_eq!(world.due_actions(), []);
}

/// The target of each instance of `web` that should run.
fn running(world: &World) -> Vec<u32> {
    let on = |target: u32| {
        let instances = world.desired_instances(target);
        vec![target; instances.iter().filter(|one| one.service.as_str() == "web").count()]
    };
    (0..20).flat_map(on).collect()
}

fn health(world: &World) -> DeploymentHealth {
    let connected = connected(&world.tables).unwrap();
    DeploymentHealth::of(&world.tables, &world.deployment(), &connected).unwrap()
}

fn web(world: &World) -> ServiceHealth {
    health(world).services.pop_last().unwrap().1
}

fn drain(target: u32, allow_outage: bool) -> FleetAction {
    FleetAction::Drain { name: info(target).name, why: None, allow_outage }
}

fn label(target: u32, role: Option<&str>, allow_outage: bool) -> FleetAction {
    let labels = [("role".to_owned(), role.map(str::to_owned))].into();
    FleetAction::Relabel { name: info(target).name, labels, allow_outage }
}

fn scale(count: u32) -> PlacementAction {
    let instances = [(name("web"), count)].into();
    PlacementAction::Scale { deployment: name("shop/production"), instances, why: None }
}

fn move_to(target: u32, data: MovedData) -> PlacementAction {
    PlacementAction::Move(DataMove {
        deployment: name("shop/production"),
        service: name("web"),
        from: None,
        to: info(target).name,
        data,
        why: None,
    })
}

fn lose(world: &mut World, target: u32) {
    let targets = RoaringBitmap::from([target]);
    world.connect(1, &(connected(&world.tables).unwrap() - &targets));
    world.ok(FleetAction::DeclareLost { targets });
    settle(world);
}

fn next_batch(world: &mut World, commit: u8, file: &PipelineFile) -> RoaringBitmap {
    let release = world.release(commit, file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    let rollout = world.rollout(id);
    let seen = Conditions::from_state(&world.tables, &rollout, Millis(0)).unwrap();
    match next(&world.tables, &rollout, &seen).unwrap().action {
        Some(RolloutAction::AssignTargets { targets, .. }) => targets,
        other => panic!("no batch: {other:?}"),
    }
}

#[test]
fn instances_are_spread_over_zones_and_then_evenly_over_targets() {
    assert_eq!(running(&deployed(4, "instances = 8")), [0, 0, 1, 1, 2, 2, 3, 3]);

    let four = running(&deployed(9, "instances = 4"));
    assert_eq!(four.iter().filter(|target| info(**target).zone == "a").count(), 2, "{four:?}");
}

#[test]
fn instances_without_a_target_are_counted_and_explained() {
    let world = deployed(6, "instances = 8\nports.db = 5432");
    assert_eq!([web(&world).serving, web(&world).wanted], [6, 8]);
    assert_eq!(web(&world).shortfall, Some(Shortfall::TooFewTargets { targets: 6, per_target: 1 }));
    assert_eq!(health(&world).state(), HealthState::Degraded);
}

#[test]
fn instances_leave_a_lost_target_and_spread_out_again_when_it_returns() {
    let mut world = deployed(2, "instances = 2");
    lose(&mut world, 0);
    assert_eq!(running(&world), [1, 1]);
    assert_eq!(health(&world).state(), HealthState::Healthy);

    world.connect(1, &world.members());
    settle(&mut world);
    assert_eq!(running(&world), [0, 1]);
}

#[test]
fn scale_holds_until_the_number_in_the_file_changes() {
    let mut world = deployed(3, "instances = 2");
    world.ok(scale(5));
    assert_eq!(running(&world).len(), 5);
    assert_eq!(world.refused(scale(0)), "invalid");

    for (commit, of_file, expected) in [(2, 2, 5), (3, 1, 1), (4, 2, 2)] {
        world.deployed(commit, &file(&format!("instances = {of_file}")));
        settle(&mut world);
        assert_eq!(running(&world).len(), expected);
    }
}

#[test]
fn drained_target_serves_until_the_replacement_does() {
    let mut world = deployed(2, "instances = 1");
    let old = running(&world)[0];
    world.ok(drain(old, false));
    lead(&mut world);
    assert_eq!(running(&world), [0, 1]);
    assert!(!world.get::<Target>(key(old)).is_avoided());
    assert_eq!(world.refused(drain(1 - old, false)), "outage");

    settle(&mut world);
    assert_eq!(running(&world), [1 - old]);
    assert!(!world.members().contains(old));
}

#[test]
fn second_drain_with_the_flag_ends_the_wait_for_a_replacement() {
    let mut world = deployed(2, "instances = 1");
    let old = running(&world)[0];
    world.ok(drain(old, true));
    assert_eq!(running(&world), [0, 1]);
    world.ok(drain(old, true));
    assert_eq!(running(&world), [1 - old]);
}

#[test]
fn last_target_of_a_service_is_drained_only_with_the_flag_and_the_service_is_then_down() {
    let settings = "select.role = 'jobs'\n[service.other]\ncommand = ['other']";
    let (mut world, file) = World::with_fleet(4, &text(settings));
    world.ok(label(2, Some("jobs"), false));
    world.deployed(1, &file);
    assert_eq!(world.refused(drain(2, false)), "outage");
    assert_eq!(world.refused(label(2, None, false)), "outage");

    world.ok(drain(2, true));
    settle(&mut world);
    assert_eq!(health(&world).state(), HealthState::Down);

    world.ok(FleetAction::Uncordon { name: name("web-2") });
    settle(&mut world);
    assert_eq!(health(&world).state(), HealthState::Healthy);
}

#[test]
fn service_that_runs_everywhere_keeps_its_last_target_too() {
    let mut world = deployed(2, "");
    world.ok(drain(0, false));
    assert_eq!(world.refused(drain(1, false)), "outage");
}

#[test]
fn labels_of_an_admin_outlast_a_join_of_the_same_agent() {
    let mut world = deployed(1, "");
    world.ok(label(0, Some("db"), false));
    let mut upgraded = info(0);
    upgraded.agent_version = "1".into();
    world.ok(FleetAction::Join { info: upgraded });
    assert_eq!(world.get::<Target>(key(0u32)).info.labels["role"], "db");
}

#[test]
fn instance_with_data_is_down_while_its_target_is_away() {
    let mut world = deployed(3, DATA);
    let home = running(&world)[0];
    lose(&mut world, home);
    world.ok(scale(2));
    assert_eq!(running(&world), [home], "a second instance would stand in for the first");
    assert_eq!(health(&world).state(), HealthState::Down);
    world.ok(scale(1));

    world.connect(1, &world.members());
    assert_eq!(world.refused(drain(home, false)), "outage");
    world.ok(drain(home, true));
    settle(&mut world);
    let drained = Shortfall::DataAway { target: info(home).name, absence: Absence::Drained };
    assert!(running(&world).is_empty());
    assert_eq!(web(&world).shortfall, Some(drained));
}

#[test]
fn data_keeps_its_target_through_counts_an_undeploy_and_a_new_name_of_its_service() {
    let mut world = deployed(1, DATA);
    (1..8).for_each(|target| _ = world.ok(FleetAction::Join { info: info(target) }));
    world.connect(1, &world.members());

    let announced = effects(&world.tables, &scale(3).into(), &Principal::system("test")).unwrap();
    assert!(matches!(&announced[..], [Consequence::Instances(it)] if it.empty_starts == 2));
    world.ok(scale(3));
    world.ok(scale(1));
    assert_eq!(running(&world), [0]);

    let pipeline = name("shop");
    world.ok(EnvironmentAction::Undeploy { name: name("production"), pipeline, why: None });
    settle(&mut world);
    let renamed = text(DATA).replace("service.web", "service.db");
    world.deployed(2, &PipelineFile::parse(&renamed).unwrap());
    assert_eq!(web(&world).targets, RoaringBitmap::from([0]));
    assert!(world.deployment().placement.binding(&name("db"), 0).unwrap().existing.contains("db"));
}

#[test]
fn data_on_one_target_does_not_follow_labels_or_a_new_selector() {
    let (mut world, first) = World::with_fleet(3, &text("data = ['db']\nselect.role = 'db'"));
    world.ok(label(0, Some("db"), false));
    world.deployed(1, &first);
    world.ok(label(1, Some("db"), false));
    world.ok(label(2, Some("big"), false));
    settle(&mut world);
    assert_eq!(running(&world), [0]);

    let release = world.release(2, &file("data = ['db']\nselect.role = 'big'"));
    assert_eq!(world.start(&release, Purpose::Deploy).unwrap_err().code(), "data_not_selected");
    world.ok(label(0, None, true));
    settle(&mut world);
    assert!(running(&world).is_empty());
}

#[test]
fn data_moves_only_once_its_instance_has_stopped_or_its_target_is_gone() {
    let mut world = deployed(3, DATA);
    let first = running(&world)[0];
    let second = (first + 1) % 3;
    let binding =
        |world: &World, on| world.deployment().placement.binding(&name("web"), on).cloned();
    assert_eq!(world.refused(move_to(second, MovedData::Copied)), "instance_not_stopped");
    world.ok(drain(first, true));
    assert_eq!(world.refused(move_to(second, MovedData::Copied)), "instance_not_stopped");

    settle(&mut world);
    world.ok(move_to(second, MovedData::Copied));
    assert!(binding(&world, second).unwrap().existing.contains("db"));
    world.ok(FleetAction::Uncordon { name: info(first).name });
    settle(&mut world);
    assert_eq!(running(&world), [second]);

    world.connect(1, &(world.members() - RoaringBitmap::from([second])));
    assert_eq!(world.refused(move_to(first, MovedData::Empty)), "instance_not_stopped");
    lose(&mut world, second);
    world.ok(FleetAction::Remove { name: info(second).name });
    assert_eq!(web(&world).shortfall, Some(Shortfall::DataRemoved));
    world.ok(move_to(first, MovedData::Empty));
    assert!(binding(&world, first).unwrap().starts_empty);
    assert_eq!(running(&world), [first]);
}

#[test]
fn waves_count_only_the_targets_that_run_a_service() {
    let settings = "instances = 4\n[deploy.production]\nwaves = ['50%', '100%']";
    let mut world = deployed(12, settings);
    let batch = next_batch(&mut world, 2, &file(settings));
    assert_eq!(batch.len(), 2);
    assert!(batch.iter().all(|target| running(&world).contains(&target)));
}

#[test]
fn max_unavailable_holds_for_each_service() {
    let settings = "select.role = 'db'\nstart = 'in-place'\n[service.other]\ncommand = ['other']\n\
                    [deploy.production]\nstrategy = 'rolling'\nmax_unavailable = '50%'";
    let (mut world, file) = World::with_fleet(12, &text(settings));
    world.ok(label(0, Some("db"), false));
    world.ok(label(2, Some("db"), false));
    world.deployed(1, &file);
    let batch = next_batch(&mut world, 2, &file);
    assert!(batch.len() > 2 && batch.contains(0) && !batch.contains(2), "{batch:?}");
}

#[test]
fn target_gives_up_a_service_after_another_has_taken_it_over() {
    let on = |role: &str| {
        let rest = "[service.other]\ncommand = ['other']\n[deploy.production]\nwaves = ['100%']";
        format!("select.role = '{role}'\n{rest}")
    };
    let (mut world, first) = World::with_fleet(2, &text(&on("old")));
    world.ok(label(0, Some("old"), false));
    world.ok(label(1, Some("new"), false));
    world.deployed(1, &first);
    assert_eq!(next_batch(&mut world, 2, &file(&on("new"))), RoaringBitmap::from([1]));
}

#[test]
fn targets_that_a_release_has_deselected_never_stand_in_with_their_old_data() {
    let mut world = deployed(3, "data = ['db']");
    world.ok(label(0, Some("db"), false));
    world.deployed(2, &file("data = ['db']\nselect.role = 'db'"));
    settle(&mut world);
    assert_eq!(health(&world).state(), HealthState::Healthy);

    world.ok(label(1, Some("db"), false));
    assert_eq!(running(&world), [0]);
    world.ok(label(0, None, true));
    assert!(running(&world).is_empty());
}

#[test]
fn lower_count_does_not_trade_a_running_instance_for_an_absent_one() {
    let mut world = deployed(2, DATA);
    let first = running(&world)[0];
    world.ok(scale(2));
    lose(&mut world, first);
    assert_eq!(world.refused(scale(1)), "data_away");

    world.ok(FleetAction::Remove { name: info(first).name });
    world.ok(scale(1));
    assert_eq!(running(&world), [1 - first]);
}

#[test]
fn data_moves_to_a_target_that_once_had_an_instance() {
    let mut world = deployed(2, DATA);
    let first = running(&world)[0];
    world.ok(scale(2));
    world.ok(scale(1));
    world.ok(drain(first, true));
    settle(&mut world);
    world.ok(move_to(1 - first, MovedData::Copied));
    assert_eq!(running(&world), [1 - first]);

    world.ok(FleetAction::Uncordon { name: info(first).name });
    world.ok(scale(2));
    assert!(world.deployment().placement.binding(&name("web"), first).unwrap().starts_empty);
}

#[test]
fn selector_that_takes_a_service_down_needs_the_flag() {
    for settings in ["", DATA] {
        let mut world = deployed(2, settings);
        let selector = Some([("role".to_owned(), "new".to_owned())].into());
        let edit = EnvironmentEdit { selector, ..EnvironmentEdit::default() };
        assert_eq!(
            world.refused(EnvironmentAction::Edit { name: name("production"), edit }),
            "outage"
        );
    }
}

#[test]
fn canary_that_has_lost_its_instance_passes_no_gate() {
    let mut world = deployed(2, "instances = 1");
    let canary = next_batch(&mut world, 2, &file("instances = 1")).min().unwrap();
    let id = world.deployment().rollout.unwrap();
    world.change_wave(id);
    lose(&mut world, canary);
    world.connect(1, &world.members());
    settle(&mut world);

    let rollout = world.rollout(id);
    let seen = Conditions::from_state(&world.tables, &rollout, Millis(0)).unwrap();
    assert_eq!(next(&world.tables, &rollout, &seen).unwrap().action, None);
}

#[test]
fn previews_name_a_new_count_a_new_directory_and_forgotten_data() {
    let mut world = deployed(2, DATA);
    let id = world.release(2, &file("data = ['other']\ninstances = 2"));
    let changes = release_changes(&world.tables, &name("production"), &world.get(release_key(&id)));
    let directory = ReleaseChange::Directory { new: "other".into(), unused: "db".into() };
    assert_eq!(
        changes.unwrap(),
        [directory, ReleaseChange::Count { service: name("web"), from: 1, to: 2 }]
    );

    let removal = EnvironmentAction::Remove { name: name("production"), why: None };
    let announced = consequences(&world.tables, &removal.into()).unwrap();
    assert!(matches!(announced[0], Consequence::DataForgotten { .. }), "{announced:?}");
}

#[test]
fn drain_of_the_last_possible_canary_says_that_the_rollout_will_need_a_person() {
    let mut world = deployed(2, DATA);
    let canary = next_batch(&mut world, 2, &file(DATA)).min().unwrap();
    let announced = effects(&world.tables, &drain(canary, true).into(), &Principal::system("test"));
    assert!(matches!(announced.unwrap()[0], Consequence::RolloutStranded { .. }));
}

#[test]
fn another_target_takes_over_from_a_drained_canary_and_is_judged_with_traffic() {
    for count in ["", "instances = 1"] {
        let settings = format!("{count}\nports.http = 'auto'\nhealth.http = '/'");
        let mut world = deployed(3, &settings);
        let canary = next_batch(&mut world, 2, &file(&settings)).min().unwrap();
        let id = world.deployment().rollout.unwrap();
        assert_eq!(world.drive(id), "checks");
        let replace = RolloutAction::ReplaceCanary { rollout: id };
        assert_eq!(world.refused(replace), "illegal_transition");

        let announced =
            effects(&world.tables, &drain(canary, false).into(), &Principal::system("test"));
        let strands = |one: &Consequence| matches!(one, Consequence::RolloutStranded { .. });
        assert!(!announced.unwrap().iter().any(strands));
        world.ok(drain(canary, false));
        settle(&mut world);

        assert_eq!(world.drive(id), "checks");
        assert_eq!((world.rollout(id).sets.changed & world.members()).len(), 1);
        assert!(world.deployment().split.unwrap().weight().0 > 0);
        while world.drive(id) == "checks" {
            world.pass_checks(id).unwrap();
        }
        assert_eq!(world.drive(id), "deployed");
    }
}

#[test]
fn move_must_say_which_of_several_instances_it_means() {
    let mut world = deployed(3, "data = ['db']\ninstances = 2");
    let free = (0..3).find(|target| !running(&world).contains(target)).unwrap();
    let refusal = world.try_apply(move_to(free, MovedData::Empty)).unwrap_err();
    assert_eq!(refusal, Rejection::InvalidValue(InvalidValue::SourceAmbiguous(name("web"))));
}

#[test]
fn health_names_both_counts_while_a_rollout_changes_the_count() {
    let mut world = deployed(3, "instances = 2");
    next_batch(&mut world, 2, &file("instances = 8"));
    let id = world.deployment().rollout.unwrap();
    world.change_wave(id);
    assert_eq!(web(&world).count_change, Some(CountChange { from: 2, to: 8 }));

    world.complete(id);
    assert_eq!(web(&world).count_change, None);
}
