//! Tests of accessories through an ordinary day: deploys, changes, incidents and removals.

use std::time::Duration;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    condition::ConditionKind,
    fleet::{
        EnvironmentAction, FleetAction,
        observation::{Observation, Progress, observation_key},
    },
    pipeline::PipelineAction,
    placement::PlacementAction,
    protection::{Protection, ProtectionAction},
    release::{ArtifactAction, Release},
    restore::{Inventory, RestoreAction},
    rollout::{Deployment, EndReason, OpenRollout, Purpose, RolloutAction, Verdict},
    secret::{Content, NewVersion, SecretAction},
    tables::{ReadTables, Scan, key},
    task::{TaskAction, TaskExit, TaskHistory},
};
use swell_values::{
    ids::RolloutId, principal::Role, secret::SecretId, testing::name, units::Millis,
};

use super::{Changes, Standing, statuses};
use crate::{
    control_plane::detachment::{Comparison, StoppedJobs, attachable},
    monitoring::{
        condition::find_in_state,
        diagnosis::{AccessoryTrouble, Cause},
        health::DeploymentHealth,
    },
    network::{routing::derive::route_table, service_names::Participant},
    testing::{World, artifact, info},
    workload::{assignment::desired, placement::data_targets},
};

const APP: &str = "service.web.command = ['web']\ntask.migrate.command = ['migrate']\n";
const MIGRATES: &str = "deploy.production.before = 'migrate'\n";
const DB: &str = "[accessory.db]\ncommand = ['v1']\nports.sql = 5432\ndata = ['rows']\n\
    secrets.PASSWORD = 'password'\n";

fn password() -> SecretId {
    SecretId { name: name("password"), pipeline: Some(name("shop")) }
}

fn set_password(world: &mut World) {
    let version = Some(NewVersion { content: Content::Sealed(vec![1]), is_text: true });
    world.ok(SecretAction::Set {
        id: password(),
        environment: None,
        version,
        scope: None,
        why: None,
    });
}

fn fleet() -> World {
    let mut world = World::with_fleet(3, APP).0;
    set_password(&mut world);
    world
}

/// Three targets that run `shop@1` with its database.
fn running() -> World {
    let mut world = fleet();
    assert_eq!(deploy(&mut world, 1, DB), "deployed");
    world
}

fn request(world: &mut World, commit: u8, more: &str) -> RolloutId {
    let release = world.release(commit, &PipelineFile::parse(&format!("{APP}{more}")).unwrap());
    world.start(&release, Purpose::Deploy).unwrap()
}

/// Lets the leader and healthy agents work until only people could go on.
fn settle(world: &mut World) {
    for _ in 0..4 {
        for id in OpenRollout::all(&world.tables).unwrap() {
            world.drive(id);
        }
        (0..3).for_each(|target| world.report_all(target, Progress::Healthy));
        for action in world.due_actions() {
            world.ok(action);
        }
    }
}

/// The state of a rollout, or the code of what it waits for or was rejected with.
fn outcome(world: &mut World, id: RolloutId) -> &'static str {
    let state = world.drive(id);
    match world.rollout(id).head.end_reason {
        Some(EndReason::Rejected(rejection)) => rejection.code(),
        _ => state,
    }
}

fn deploy(world: &mut World, commit: u8, more: &str) -> &'static str {
    let id = request(world, commit, more);
    settle(world);
    outcome(world, id)
}

fn standing(world: &World) -> Standing {
    statuses(&world.tables, &name("shop")).unwrap().remove(0).standing
}

fn home(accessory: &Deployment) -> u32 {
    accessory.placement.data.values().next().unwrap().order[0]
}

fn apply() -> RolloutAction {
    World::applying("db", |_| ())
}

fn undeploy(pipeline: &str) -> EnvironmentAction {
    EnvironmentAction::Undeploy { name: name("production"), pipeline: name(pipeline), why: None }
}

/// Lets the open rollout of the database fail.
fn fail(world: &mut World) {
    let id = world.accessory("db").next.unwrap();
    world.begin(id);
    world.change_wave(id);
    world.report_all(home(&world.accessory("db")), Progress::Failed);
    world.judge(id, Verdict::Fail).unwrap();

    let targets = world.rollout(id).touched();
    world.ok(RolloutAction::RevertTargets { rollout: id, targets });
    (0..3).for_each(|target| world.report_all(target, Progress::Healthy));
    assert_eq!(world.drive(id), "rolled-back");
}

#[test]
fn migration_waits_for_a_healthy_accessory_and_other_deploys_do_not() {
    let mut world = fleet();
    let migrating = format!("{MIGRATES}{DB}");
    let first = request(&mut world, 1, &migrating);
    assert_eq!(world.drive(first), "accessory");
    assert_eq!(world.refused(world.plan(first)), "plan_outdated");
    assert!(world.runs().is_empty());

    settle(&mut world);
    let migration = world.start_run();
    assert_eq!(world.refused(apply()), "held");
    world.end_run(migration, TaskExit::Status(0));
    assert_eq!(world.drive(first), "deployed");

    world.report_all(home(&world.accessory("db")), Progress::Unhealthy);
    let second = request(&mut world, 2, &migrating);
    assert_eq!(world.drive(second), "accessory");
    let third = request(&mut world, 3, DB);
    assert!(world.rollout(third).started_at.is_some());
}

#[test]
fn accessory_that_does_not_start_cancels_the_deploy_and_the_next_one_tries_again() {
    let mut world = fleet();
    let first = request(&mut world, 1, DB);
    world.drive(first);
    fail(&mut world);
    assert_eq!(outcome(&mut world, first), "accessory_failed");

    let again = world.start(&name("shop@1"), Purpose::Deploy).unwrap();
    settle(&mut world);
    assert_eq!(outcome(&mut world, again), "deployed");
}

#[test]
fn failed_first_start_is_reported_until_the_next_try_serves() {
    let is_reported = |world: &World| {
        let found = find_in_state(&world.tables, world.now).unwrap();
        found.iter().any(|finding| finding.kind == ConditionKind::FirstDeployFailed)
    };
    let mut world = fleet();
    let first = request(&mut world, 1, DB);
    world.drive(first);
    fail(&mut world);
    world.drive(first);
    assert!(is_reported(&world));

    let again = world.start(&name("shop@1"), Purpose::Deploy).unwrap();
    world.drive(again);
    let start = world.accessory("db").next.unwrap();
    world.begin(start);
    assert!(is_reported(&world), "nothing serves yet");
    settle(&mut world);
    assert!(!is_reported(&world));
}

#[test]
fn failed_accessory_is_suspected_before_the_release_until_it_has_been_steady() {
    let accessory =
        |trouble| vec![Cause::Accessory { accessory: name("shop+db/production"), trouble }];
    let causes = |world: &World| {
        let mut causes = world.diagnosis().causes;
        causes.retain(|cause| !accessory(AccessoryTrouble::Snapshot).contains(cause));
        causes
    };
    let mut world = running();
    assert_eq!(deploy(&mut world, 2, DB), "deployed");
    world.fail_requests();
    assert_eq!(causes(&world)[0].name(), "release");

    let db = world.accessory("db");
    let mut silent = world.clone();
    silent.ok(swell_records::fleet::FleetAction::RecordSilence { targets: [home(&db)].into() });
    let target = name(&format!("web-{}", home(&db)));
    assert_eq!(causes(&silent)[..1], accessory(AccessoryTrouble::TargetAway(target)));

    let seen: Observation = world.get(observation_key(&db.id(), home(&db)));
    world.report_all(home(&db), Progress::Unhealthy);
    assert_eq!(causes(&world)[..1], accessory(AccessoryTrouble::Down));

    let mut deploying = world.clone();
    let third = request(&mut deploying, 3, DB);
    deploying.begin(third);
    let is_old_blamed = causes(&deploying).iter().any(|it| it.name() == "old-release-fails");
    assert!(!is_old_blamed, "skipping the bakes would not help");

    world.ok(world.reports(vec![(seen.target, seen.report)]));
    assert_eq!(causes(&world)[..1], accessory(AccessoryTrouble::Restarted));
    assert!(causes(&world).iter().all(|cause| cause.name() != "release"));

    world.now = world.now.plus(Millis::from_secs(300));
    set_password(&mut world);
    assert!(causes(&world).iter().any(|cause| cause.name() == "release"));
}

#[test]
fn change_is_pending_until_applied_and_a_bad_one_is_undone() {
    let mut world = running();
    let before = world.accessory("db");
    assert_eq!(world.refused(apply()), "accessory_unchanged");

    set_password(&mut world);
    assert_eq!(deploy(&mut world, 2, &DB.replace("v1", "v2")), "deployed");
    let changes = Changes { keys: ["command".into()].into(), secrets: [name("password")].into() };
    assert_eq!(standing(&world), Standing::Pending(changes));
    assert_eq!(world.accessory("db"), before);

    world.ok(apply());
    fail(&mut world);
    assert_eq!(world.accessory("db").stable, before.stable);

    world.ok(apply());
    settle(&mut world);
    assert_eq!(standing(&world), Standing::Current);
    assert_eq!(home(&world.accessory("db")), home(&before));
}

#[test]
fn removed_accessory_keeps_running_with_its_files_and_secrets() {
    let mut world = running();
    let before = world.accessory("db");
    for commit in 2..14 {
        assert_eq!(deploy(&mut world, commit, ""), "deployed");
    }
    world.ok(undeploy("shop"));
    assert_eq!(world.accessory("db"), before);
    assert_eq!(standing(&world), Standing::Unused);

    world.now.0 += 100 * 86_400_000;
    world.ok(ArtifactAction::Delete { digests: vec![artifact(2).digest] });
    world.refused(ArtifactAction::Delete { digests: vec![artifact(1).digest] });
    world.refused(SecretAction::Remove { id: password(), environment: None, force: false });
    assert_eq!(world.refused(PipelineAction::Remove { name: name("shop") }), "needed");
}

#[test]
fn new_name_never_starts_an_empty_database_without_consent() {
    let mut world = running();
    assert_eq!(deploy(&mut world, 2, &DB.replace(".db", ".pg")), "accessory_empty");
    assert_eq!(deploy(&mut world, 3, &DB.replace("accessory", "service")), "accessory_name");
    assert_eq!(deploy(&mut world, 4, &DB.replace("rows", "other")), "deployed");
    assert_eq!(world.refused(apply()), "accessory_empty");

    world.ok(World::applying("pg", |request| {
        request.release = Some(name("shop@2"));
        request.consent.allows_empty_data = true;
    }));
    assert_eq!(deploy(&mut world, 5, &DB.replace(".db", ".pg")), "deployed");
    assert!(world.accessory("db").is_in_use());

    let mut world = fleet();
    assert_eq!(deploy(&mut world, 1, &DB.replace("accessory", "service")), "deployed");
    assert_eq!(deploy(&mut world, 2, DB), "accessory_empty");
}

#[test]
fn renamed_pipeline_still_knows_where_the_data_is() {
    let mut world = running();
    let data = world.accessory("db").placement.data;
    world.ok(undeploy("shop"));
    world.ok(undeploy("shop+db"));
    world.ok(PipelineAction::Rename { name: name("shop"), to: name("store") });
    world.clean_up();

    let renamed = Deployment::load(&world.tables, &name("store+db/production")).unwrap();
    assert_eq!(renamed.placement.data, data);
    assert_eq!(world.tables.scan::<Release>(&Scan::all(), 9).unwrap().len(), 1);
    assert!(world.tables.scan::<Observation>(&Scan::all(), 1).unwrap().is_empty());
}

#[test]
fn accessory_is_neither_routed_nor_scaled_nor_drained_by_accident() {
    let mut world = running();
    let db = world.accessory("db");
    assert!(!format!("{:?}", route_table(&world.tables, 0).unwrap()).contains("shop+db"));

    let instances = [(name("db"), 2)].into();
    let scale = PlacementAction::Scale { deployment: db.id(), instances, why: None };
    assert_eq!(world.refused(scale), "accessory_name");
    let drain = FleetAction::Drain { name: info(home(&db)).name, why: None, allow_outage: false };
    assert_eq!(world.refused(drain), "outage");
}

#[test]
fn approval_of_a_deploy_covers_the_first_start_and_a_change_needs_its_own() {
    let mut world = fleet();
    let protection = Protection { approvals: 1, ..Protection::default() };
    world.ok(ProtectionAction::Protect { environment: name("production"), protection, why: None });
    let approve = |world: &mut World, rollout| {
        world.by(Role::Developer, "bob", ProtectionAction::Approve { rollout, why: None }).unwrap();
        settle(world);
        assert_eq!(world.drive(rollout), "deployed");
    };

    let first = request(&mut world, 1, DB);
    assert_eq!(world.drive(first), "approval");
    assert!(world.accessory("db").next.is_none());
    approve(&mut world, first);

    let second = request(&mut world, 2, &DB.replace("v1", "v2"));
    approve(&mut world, second);
    assert!(world.by(Role::Developer, "ada", apply()).is_err());
    world.by(Role::Admin, "root", apply()).unwrap();
    let change = world.accessory("db").next.unwrap();
    assert_eq!(world.drive(change), "approval");
    approve(&mut world, change);
}

#[test]
fn task_of_an_accessory_is_scheduled_and_run_with_it() {
    let mut world = fleet();
    let dump = "task.dump = { service = 'db', command = ['dump'], cron = '0 3 * * *' }\n";
    deploy(&mut world, 1, &format!("{dump}{DB}"));
    for (pipeline, count) in [("shop", 0), ("shop+db", 1)] {
        let history = TaskHistory::load(&world.tables, &name(pipeline), &name("production"));
        assert_eq!(history.unwrap().schedules.len(), count);
    }

    world.ok(TaskAction::Request {
        environment: name("production"),
        pipeline: name("shop"),
        task: Some("dump".into()),
        command: Vec::new(),
        service: None,
        timeout: None,
        target: None,
        input: None,
    });
    let run = world.runs().remove(0);
    assert_eq!(run.target_index(), Some(home(&world.accessory("db"))));
    assert_eq!(Some(run.release), world.accessory("db").stable);
}

#[test]
fn restored_cluster_starts_no_accessory_that_an_unknown_target_may_have() {
    let mut world = fleet();
    deploy(&mut world, 1, "");
    world.ok(RestoreAction::Begin);
    world.ok(RestoreAction::ForgetReports);
    for target in 0..3 {
        let inventory = Inventory { deployments: [].into(), ..Inventory::default() };
        world.ok(RestoreAction::SurveyTarget { target, inventory });
    }
    world.connect(1, &world.members());
    assert!(attachable(&world.tables, Duration::MAX).unwrap().is_empty());

    let id = request(&mut world, 2, DB);
    assert_eq!(outcome(&mut world, id), "accessory_empty");
}

#[test]
fn cache_keeps_its_name_on_a_drained_target_until_its_replacement_serves() {
    let mut world = fleet();
    deploy(&mut world, 1, "accessory.cache = { command = ['cache'], ports.tcp = 6379 }");
    let cache = world.accessory("cache");
    let old = cache.placement.services[0].placed.targets().min().unwrap();

    let mut seen: Observation = world.get(observation_key(&cache.id(), old));
    seen.report.instances[0].ports.insert(name("tcp"), 20_000);
    world.put(&seen);
    world.ok(FleetAction::Drain { name: info(old).name, why: None, allow_outage: false });

    let named = Participant::of(&world.tables, &world.accessory("cache")).unwrap().unwrap();
    assert_eq!(named.accessory.unwrap().ports[&6379][0].ip(), info(old).address);
}

/// Restores the servers, and lets every target but `silent` say what it runs. Since the backup, the
/// database has moved to `moved`, where its port is mapped to 20000.
fn restore_after_move(world: &mut World, moved: u32, silent: Option<u32>) {
    let db = world.accessory("db");
    let mut seen: Observation = world.get(observation_key(&db.id(), home(&db)));
    seen.report.instances[0].ports.insert(name("sql"), 20_000);
    seen.report.instances[0].has_data = true;
    let held = desired(&world.tables, &world.get(key(home(&db))), 0).unwrap().inventory(|_| None);

    world.ok(RestoreAction::Begin);
    world.ok(RestoreAction::ForgetReports);
    for target in (0..3).filter(|target| Some(*target) != silent) {
        let inventory = if target == moved { held.clone() } else { Inventory::default() };
        world.ok(RestoreAction::SurveyTarget { target, inventory });
    }
    world.ok(world.reports(vec![(moved, seen.report)]));
}

#[test]
fn name_and_data_of_a_detached_accessory_are_where_it_runs_and_not_where_the_backup_says() {
    let mut world = running();
    let old = home(&world.accessory("db"));
    let moved = (old + 1) % 3;
    let located = |world: &World| {
        let db = world.accessory("db");
        let named = Participant::of(&world.tables, &db).unwrap().unwrap().accessory;
        let data = data_targets(&world.tables, &db, &name("db")).unwrap().unwrap();
        (named.map(|named| named.ports[&5432].clone()), data)
    };

    let mut in_doubt = world.clone();
    restore_after_move(&mut in_doubt, moved, Some(old));
    assert_eq!(located(&in_doubt), (None, [old, moved].into()));

    restore_after_move(&mut world, moved, None);
    let address = (info(moved).address, 20_000).into();
    assert_eq!(located(&world), (Some(vec![address]), [moved].into()));
}

#[test]
fn untouched_accessory_attaches_although_other_targets_have_lost_its_release() {
    let mut world = running();
    let before = world.accessory("db");
    restore_after_move(&mut world, home(&before), None);
    assert_eq!(attachable(&world.tables, Duration::MAX).unwrap(), [before.id()]);

    world.ok(RestoreAction::Attach { deployment: before.id() });
    let after = world.accessory("db");
    assert_eq!((home(&after), after.stable), (home(&before), before.stable));
}

#[test]
fn health_of_a_detached_accessory_counts_only_silent_targets_that_had_it() {
    let before = running();
    let old = home(&before.accessory("db"));
    let other = (old + 1) % 3;
    for (now, silent, total) in [(old, other, 1), (other, old, 2)] {
        let mut world = before.clone();
        restore_after_move(&mut world, now, Some(silent));
        let health = DeploymentHealth::of(&world.tables, &world.accessory("db"), &[now].into());
        assert_eq!(health.unwrap().total(), total);
    }
}

#[test]
fn accessory_of_a_detached_application_says_that_the_application_comes_first() {
    let mut world = running();
    let old = home(&world.accessory("db"));
    restore_after_move(&mut world, old, None);

    assert!(super::awaits_owner(&world.tables, &world.accessory("db")).unwrap());
    assert_eq!(world.refused(apply()), "detached");
}

#[test]
fn detached_accessory_makes_its_dump_only_where_the_backup_says_and_else_names_it() {
    let mut before = fleet();
    let dump = "task.dump = { service = 'db', command = ['dump'], cron = '0 3 * * *' }\n";
    deploy(&mut before, 1, &format!("{dump}{DB}"));
    let db = before.accessory("db");
    let old = home(&db);
    let other = (old + 1) % 3;

    for (now, silent) in [(old, Some(other)), (other, None), (other, Some(old))] {
        let mut world = before.clone();
        restore_after_move(&mut world, now, silent);
        world.connect(1, &[now].into());
        assert!(attachable(&world.tables, Duration::MAX).unwrap().is_empty());

        let history = |world: &World| {
            TaskHistory::load(&world.tables, &db.pipeline, &db.environment).unwrap()
        };
        let after = history(&world).schedules["dump"].served_until;
        world.ok(TaskAction::RunScheduled {
            environment: db.environment.clone(),
            pipeline: db.pipeline.clone(),
            task: "dump".into(),
            after,
            due: Ok(after.plus(Millis(1))),
        });
        let runs = history(&world).open_runs(&world.tables).unwrap();
        let targets: Vec<_> = runs.iter().map(|run| run.target_index()).collect();
        let comparison = Comparison::of(&world.tables, &world.accessory("db")).unwrap().unwrap();
        if now == old {
            assert_eq!(targets, [Some(old)]);
            assert_eq!(comparison.stopped_jobs, StoppedJobs::Known(Vec::new()));
        } else {
            assert_eq!(targets, []);
            assert_eq!(comparison.stopped_jobs, StoppedJobs::Known(vec!["dump".into()]));
        }
    }
}
