//! Tests of what a restored state does, and refuses to do, to its fleet.

use std::time::Duration;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    flag::{FLAGS_WITHHELD, FlagAction, FlagEdit},
    fleet::{
        EnvironmentAction, FleetAction, connected,
        observation::{InstanceObserved, InstanceState, Progress, Report},
    },
    health::HealthState,
    release::{Release, release_key},
    restore::{Consent, HeldRelease, HeldService, Inventory, MigrationChoice, RestoreAction},
    rollout::{DeployOptions, Purpose, RolloutAction, RolloutState},
    secret::{Content, NewVersion, Scope, SecretAction},
    tables::key,
    task::TaskExit,
};
use swell_values::{
    ids::{DeploymentId, ReleaseId, RolloutId},
    principal::Role,
    testing::name,
    units::Timestamp,
};

use crate::{
    control_plane::detachment::{Comparison, Difference, attach, attachable, has_stale_reports},
    monitoring::health::DeploymentHealth,
    testing::{FILE, World, artifact, commit},
    workload::assignment::desired,
};

const MIGRATING: &str = "[service.app]\ncommand = ['app']\n[task.migrate]\ncommand = ['migrate']\n\
    [deploy.production]\nbefore = 'migrate'\n";
const DATABASE: &str = "[service.db]\ncommand = ['db']\ndata = ['rows']\ninstances = 1\n";

/// Two targets that ran `shop@1` at the time of the backup, and have not reported since.
fn restored(file: &str) -> (World, PipelineFile) {
    let (mut world, file) = World::with_fleet(2, file);
    world.deployed(1, &file);
    restore(&mut world);
    (world, file)
}

fn restore(world: &mut World) {
    world.ok(RestoreAction::Begin);
    world.ok(RestoreAction::ForgetReports);
}

fn shop() -> DeploymentId {
    DeploymentId::new(&name("shop"), &name("production"))
}

/// Lets `target` connect, and say that it runs `release` with the services of `file`.
fn survey(world: &mut World, target: u32, id: &DeploymentId, release: &str, file: &PipelineFile) {
    let release: ReleaseId = name(release);
    let artifact = artifact(1).digest;
    let mut held = HeldRelease {
        release: release.clone(),
        artifact,
        flags: None,
        secrets: [].into(),
        services: [].into(),
    };
    let mut instances = Vec::new();
    for (service, settings) in &file.service {
        let has_data = !settings.data.is_empty();
        let described = HeldService {
            traffic_port: None,
            has_data,
            starts_in_place: false,
            exposure: None,
            fixed_ports: [].into(),
        };
        held.services.insert(service.clone(), described);
        instances.push(InstanceObserved {
            service: service.clone(),
            release: release.clone(),
            environment: id.environment.clone(),
            ports: [].into(),
            state: InstanceState::Serving,
            restarts: 0,
            has_data,
            fails_probe: false,
            is_stalled: false,
            warnings: Vec::new(),
        });
    }

    let inventory = Inventory { deployments: [(id.clone(), held)].into(), ..Inventory::default() };
    world.ok(RestoreAction::SurveyTarget { target, inventory });
    let report = Report {
        pipeline: id.pipeline.clone(),
        environment: id.environment.clone(),
        release: Some(release),
        assigned_by: None,
        progress: Progress::Healthy,
        serving: true,
        instances,
        failure: None,
        switch: None,
    };
    world.ok(world.reports(vec![(target, report)]));
    world.connect(1, &(0..=target).collect());
}

fn survey_both(world: &mut World, release: &str, file: &PipelineFile) {
    (0..2).for_each(|target| survey(world, target, &shop(), release, file));
}

fn attaches(world: &mut World) -> bool {
    for deployment in attachable(&world.tables, Duration::MAX).unwrap() {
        world.ok(RestoreAction::Attach { deployment });
    }
    !world.deployment().is_detached()
}

/// Requests a deploy, with an answer to the question about its migration.
fn answer(world: &mut World, release: &ReleaseId, choice: MigrationChoice) -> RolloutId {
    let consent = Some(Consent { migration: Some(choice), ..Consent::default() });
    world.ok(RolloutAction::Create {
        environment: name("production"),
        release: release.clone(),
        purpose: Purpose::Deploy,
        why: None,
        if_plan: None,
        force: false,
        options: DeployOptions { consent, ..DeployOptions::default() },
    });
    world.deployment().next.unwrap()
}

fn kept(world: &World, target: u32) -> Vec<DeploymentId> {
    desired(&world.tables, &world.get(key(target)), 0).unwrap().kept.into_keys().collect()
}

#[test]
fn deployment_attaches_only_once_every_target_reports_what_the_backup_says() {
    let (mut world, file) = restored(FILE);
    assert!(connected(&world.tables).unwrap().is_empty());
    assert!(!has_stale_reports(&world.tables).unwrap());

    survey(&mut world, 0, &shop(), "shop@1", &file);
    world.ok(FleetAction::DeclareLost { targets: [1].into() });
    assert!(!attaches(&mut world));
    assert_eq!((world.assigned(0), kept(&world, 0)), (None, vec![shop()]));

    survey(&mut world, 1, &shop(), "shop@1", &file);
    assert!(attaches(&mut world));
    assert_eq!((world.assigned(0), kept(&world, 0)), (Some(name("shop@1")), vec![]));
}

#[test]
fn target_that_joins_after_the_restore_gets_the_release_that_others_confirm() {
    for file in [FILE, "[service.db]\ncommand = ['db']\ndata = ['rows']\n"] {
        let (mut world, file) = restored(file);
        world.ok(FleetAction::Join { info: crate::testing::info(2) });
        world.ok(RestoreAction::SurveyTarget { target: 2, inventory: Inventory::default() });

        let mut undeployed = world.clone();
        for target in 0..2 {
            undeployed.ok(RestoreAction::SurveyTarget { target, inventory: Inventory::default() });
        }
        assert!(!attaches(&mut undeployed));

        survey_both(&mut world, "shop@1", &file);
        assert!(attaches(&mut world));
        assert_eq!(world.assigned(2), Some(name("shop@1")));
    }
}

#[test]
fn target_of_the_backup_that_lacks_the_deployment_is_named() {
    let (mut world, file) = restored(FILE);
    survey(&mut world, 0, &shop(), "shop@1", &file);
    world.ok(RestoreAction::SurveyTarget { target: 1, inventory: Inventory::default() });
    assert!(!attaches(&mut world));

    let comparison = Comparison::of(&world.tables, &world.deployment()).unwrap().unwrap();
    let last = comparison.differences.last();
    assert!(matches!(last, Some(Difference::Absent(targets)) if targets.count == 1), "{last:?}");
}

#[test]
fn backup_of_a_detached_deployment_remembers_the_first_backup() {
    let (mut world, file) = restored(FILE);
    survey_both(&mut world, "shop@5", &file);
    assert!(!attaches(&mut world));

    restore(&mut world);
    survey_both(&mut world, "shop@1", &file);
    assert!(attaches(&mut world));
}

#[test]
fn deployment_that_was_undeployed_after_the_backup_does_not_start_again() {
    let (mut world, _) = restored(FILE);
    for target in 0..2 {
        world.ok(RestoreAction::SurveyTarget { target, inventory: Inventory::default() });
    }
    assert!(!attaches(&mut world));
    assert_eq!(world.assigned(0), None);
}

#[test]
fn unknown_pipeline_in_an_unknown_environment_is_kept_until_it_is_undeployed() {
    let (mut world, file) = restored(FILE);
    let blog = DeploymentId::new(&name("blog"), &name("staging"));
    survey(&mut world, 0, &blog, "blog@3", &file);
    assert_eq!(kept(&world, 0), [blog]);

    let pipeline = name("blog");
    let mut undeploy =
        world.command(EnvironmentAction::Undeploy { name: name("staging"), pipeline, why: None });
    undeploy.principal.role = Role::Developer;
    assert_eq!(world.propose(undeploy.clone()).unwrap_err().code(), "not_found");
    undeploy.principal.role = Role::Admin;
    world.propose(undeploy).unwrap();
    assert_eq!(kept(&world, 0), []);
}

#[test]
fn new_release_gets_an_unseen_number_and_is_not_deployed_automatically() {
    let (mut world, mut file) = restored(FILE);
    survey_both(&mut world, "shop@1500", &file);

    file.deploy.values_mut().for_each(|deploy| deploy.auto = vec!["main".parse().unwrap()]);
    assert_eq!(world.release(2, &file).number, 2501);
    assert_eq!(world.deployment().next, None);
    assert!(world.story().concat().contains("release.deploy-skipped"));
}

#[test]
fn open_rollout_of_the_backup_ends_and_assigns_nothing() {
    for is_aborted in [false, true] {
        let (mut world, file) = World::with_fleet(2, FILE);
        world.deployed(1, &file);
        let release = world.release(2, &file);
        let rollout = world.start(&release, Purpose::Deploy).unwrap();
        world.change_wave(rollout);
        if is_aborted {
            world.ok(RolloutAction::Abort { rollout, why: None });
        }

        restore(&mut world);
        assert!(world.rollout(rollout).state.is_end());
        assert_eq!([world.assigned(0), world.assigned(1)], [None, None]);
    }
}

#[test]
fn cordoned_target_keeps_its_lost_release_through_the_first_deploy() {
    let (mut world, file) = restored(FILE);
    survey_both(&mut world, "shop@5", &file);
    let target = crate::testing::info(1).name;
    world.ok(FleetAction::Cordon { name: target.clone(), why: "repair".into() });

    let release = world.deployed(2, &file);
    assert_eq!(world.deployment().history[0].end, RolloutState::Deployed);
    assert_eq!([kept(&world, 0), kept(&world, 1)], [vec![], vec![shop()]]);

    world.ok(FleetAction::Uncordon { name: target });
    assert_eq!((world.assigned(1), kept(&world, 1)), (Some(release), vec![]));
}

#[test]
fn detached_service_is_down_once_no_target_that_could_have_it_has_an_instance() {
    let (mut world, _) = restored(DATABASE);
    let is_down = |world: &World| {
        let health = DeploymentHealth::of(&world.tables, &world.deployment(), &world.members());
        health.unwrap().state() == HealthState::Down
    };
    survey(&mut world, 0, &shop(), "shop@1", &PipelineFile::default());
    assert!(!is_down(&world));

    world.ok(RestoreAction::SurveyTarget { target: 1, inventory: Inventory::default() });
    assert!(is_down(&world));
}

#[test]
fn first_deploy_waits_for_data_that_is_missing_or_has_moved() {
    let (mut world, file) = restored(DATABASE);
    let release = world.release(2, &file);
    let refusal = |world: &mut World| world.start(&release, Purpose::Deploy).unwrap_err().code();
    assert_eq!(refusal(&mut world), "data_unlocated");

    let bound = world.deployment().placement.data.values().next().unwrap().owners().min().unwrap();
    survey(&mut world, 1 - bound, &shop(), "shop@1", &file);
    assert_eq!(refusal(&mut world), "data_conflict");
    let undeploy =
        EnvironmentAction::Undeploy { name: name("production"), pipeline: name("shop"), why: None };
    assert_eq!(world.refused(undeploy), "data_conflict");
}

#[test]
fn code_of_the_backup_is_refused_before_the_reports_and_when_it_is_built_again() {
    let (mut world, file) = restored(FILE);
    let refusal = world.start(&name("shop@1"), Purpose::Deploy).unwrap_err();
    assert_eq!(refusal.code(), "older_than_fleet");

    survey_both(&mut world, "shop@5", &file);
    let again = world.release(2, &file);
    let built: Release = world.get(release_key(&again));
    world.put(&Release { commit: commit(1), ..built });
    assert_eq!(world.start(&again, Purpose::Deploy).unwrap_err().code(), "older_than_fleet");
}

#[test]
fn skipped_migration_is_asked_about_again_if_its_deploy_does_not_succeed() {
    let (mut world, file) = restored(FILE);
    survey_both(&mut world, "shop@5", &file);
    let release = world.release(2, &PipelineFile::parse(MIGRATING).unwrap());
    let rollout = answer(&mut world, &release, MigrationChoice::Skip);
    world.ok(RolloutAction::Abort { rollout, why: None });
    assert_eq!(world.start(&release, Purpose::Deploy).unwrap_err().code(), "migration_undecided");
}

#[test]
fn flag_is_withheld_until_it_is_set_even_to_the_value_of_the_backup() {
    let (mut world, _) = World::with_fleet(2, FILE);
    let edit = FlagEdit::Set { shares: [].into(), users: [].into(), unlisted: [].into() };
    let off = FlagAction {
        environment: name("production"),
        pipeline: name("shop"),
        name: name("checkout"),
        edit,
        why: None,
    };
    let revision =
        |world: &World| attach::flags_of(&world.tables, &shop()).unwrap().values.revision;
    world.ok(off.clone());
    restore(&mut world);
    assert_eq!(revision(&world), FLAGS_WITHHELD);

    world.ok(off);
    assert_eq!(revision(&world), world.index);
}

#[test]
fn absent_target_neither_undoes_an_undeploy_nor_detaches_a_later_first_deploy() {
    let (mut world, file) = restored(FILE);
    survey(&mut world, 0, &shop(), "shop@5", &file);
    world.ok(FleetAction::DeclareLost { targets: [1].into() });
    world.ok(EnvironmentAction::Undeploy {
        name: name("production"),
        pipeline: name("shop"),
        why: None,
    });

    let mut returned = world.clone();
    survey(&mut returned, 1, &shop(), "shop@5", &file);
    assert_eq!(kept(&returned, 1), []);

    let release = world.release(2, &file);
    world.start(&release, Purpose::Deploy).unwrap();
    assert!(!world.deployment().is_detached());
}

#[test]
fn first_migration_is_asked_about_although_the_deployment_has_attached_by_itself() {
    for choice in [MigrationChoice::Skip, MigrationChoice::Run] {
        let (mut world, file) = restored(FILE);
        survey_both(&mut world, "shop@1", &file);
        assert!(attaches(&mut world));
        world.deployed(2, &file);

        let migrating = PipelineFile::parse(&format!("{MIGRATING}auto = ['main']")).unwrap();
        let release = world.release(3, &migrating);
        assert_eq!(world.deployment().next, None);
        let refusal = world.start(&release, Purpose::Deploy).unwrap_err();
        assert_eq!(refusal.code(), "migration_undecided");

        let rollout = answer(&mut world, &release, choice);
        if choice == MigrationChoice::Run {
            assert_eq!(world.drive(rollout), "task");
            world.finish_run(TaskExit::Status(0));
        }
        assert_eq!(world.drive(rollout), "deployed");
        world.release(4, &migrating);
        assert!(world.deployment().next.is_some(), "one answer is enough");
    }
}

/// Adds a version to the secret `db`, and returns its time.
fn set_secret(world: &mut World) -> Timestamp {
    let scope = Scope { pipelines: [name("shop")].into(), services: true, ..Scope::default() };
    world.ok(SecretAction::Set {
        id: name("db"),
        environment: None,
        version: Some(NewVersion { content: Content::Sealed(vec![1]), is_text: true }),
        scope: Some(Box::new(scope)),
        why: None,
    });
    world.now
}

#[test]
fn secret_that_changed_after_the_backup_must_be_set_again() {
    let text = FILE.replace("[service.web]", "[service.web]\nsecrets.DB = 'db'");
    let (mut backup, file) = World::with_fleet(2, &text);
    let known = set_secret(&mut backup);
    backup.deployed(1, &file);
    restore(&mut backup);
    let holding = |set_at| {
        let mut world = backup.clone();
        let held = HeldRelease {
            release: name("shop@1"),
            artifact: artifact(1).digest,
            flags: None,
            secrets: [(name("db"), set_at)].into(),
            services: [].into(),
        };
        let inventory = Inventory { deployments: [(shop(), held)].into(), ..Inventory::default() };
        world.ok(RestoreAction::SurveyTarget { target: 0, inventory });
        survey_both(&mut world, "shop@1", &file);
        world
    };
    assert!(attaches(&mut holding(known)));

    for set_at in [backup.now, Timestamp(u64::MAX)] {
        let mut world = holding(set_at);
        assert!(!attaches(&mut world));
        let release = world.release(2, &file);
        assert_eq!(world.start(&release, Purpose::Deploy).unwrap_err().code(), "secret_stale");
        set_secret(&mut world);
        world.start(&release, Purpose::Deploy).unwrap();
    }
}
