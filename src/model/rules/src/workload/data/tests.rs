//! Tests of snapshots, restores and moves, with agents that do what they are told.

mod clones;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    condition::ConditionKind,
    data::{
        Cause, DataAction, FailureKind, Fingerprint, JobReport, Method, Moment, RestoreRequest,
        Stage, Until, Volume, Work,
    },
    fleet::{
        EnvironmentAction, EnvironmentEdit, FleetAction, PolicyLimits, TargetInfo, connected,
        observation::{Progress, Report},
    },
    remedy::{DataRemedy, Remedy},
    rollout::{Deployment, OpenRollout, Purpose, RolloutAction},
    tables::key,
    task::{Effect, TaskExit},
};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, ReleaseId, RolloutId},
    principal::Role,
    testing::name,
    units::{Millis, Timestamp},
};

use super::{testing::stored, *};
use crate::{
    monitoring::{condition::find_in_state, remedy::for_deployment},
    testing::{World, info},
    workload::{assignment::desired, task::lifecycle::needs_migration},
};

const FILE: &str = "[service.web]\ncommand = ['web']\nports.http = 'auto'\n\
    [accessory.db]\ncommand = ['mariadbd']\nports.sql = 3306\ndata = ['rows']\n";
const MIGRATION: &str = "[task.migrate]\ncommand = ['migrate']\n[deploy.production]\nbefore = 'migrate'\nstrategy = 'rolling'\n";
const SHOP: &str = "shop/production";
const DB: &str = "shop+db/production";
const HOUR: u64 = 3_600_000;

/// Three targets that run an application and its database, whose first snapshot is due.
struct Site {
    world: World,
}

impl Site {
    fn new(more: &str) -> Self {
        let mut world = World::with_fleet(3, FILE).0;
        let release = world.release(1, &PipelineFile::parse(&format!("{FILE}{more}")).unwrap());
        world.start(&release, Purpose::Deploy).unwrap();
        for _ in 0..4 {
            for id in OpenRollout::all(&world.tables).unwrap() {
                world.drive(id);
            }
            (0..3).for_each(|target| world.report_all(target, Progress::Healthy));
        }
        world.ok(EnvironmentAction::MoveInstances {
            name: name("production"),
            pipeline: name("shop+db"),
        });
        world.takes_snapshots = false;
        let mut site = Self { world };
        site.converge();
        site
    }

    fn with_snapshot(method: Method) -> Self {
        let mut site = Self::new("");
        site.store(method);
        site
    }

    fn volume(&self) -> Volume {
        Volume::of(&self.world.tables, &name(DB)).unwrap().remove(0)
    }

    fn stage(&self) -> Stage {
        self.volume().transfer.unwrap().stage
    }

    fn work(&self) -> Option<Work> {
        self.volume().job.map(|job| job.work)
    }

    fn spare(&self) -> u32 {
        (self.volume().home.index + 1) % 3
    }

    /// The targets that are told to run an instance of a deployment.
    fn running(&self, id: &str) -> Vec<u32> {
        let runs = |target: &u32| !self.world.desired_instances_of(&name(id), *target).is_empty();
        (0..3).filter(runs).collect()
    }

    /// Lets the connected agents converge once, and the leader take the steps that follow.
    fn converge(&mut self) {
        for target in connected(&self.world.tables).unwrap() {
            for id in [name(SHOP), name(DB)] {
                let report = self.converged(&id, target);
                let action = self.world.reports(vec![(target, report)]);
                self.world.ok(action);
            }
        }
        let db = Deployment::load(&self.world.tables, &name(DB)).unwrap();
        if let Some(action) = advance::due(&self.world.tables, &db, self.world.now).unwrap() {
            self.world.ok(action);
        }
    }

    fn converged(&self, id: &DeploymentId, target: u32) -> Report {
        let state = desired(&self.world.tables, &self.world.get(key(target)), 0).unwrap();
        let release = state.deployments.get(id).map(|desired| desired.release.clone());
        Report {
            pipeline: id.pipeline.clone(),
            environment: id.environment.clone(),
            progress: if release.is_some() { Progress::Healthy } else { Progress::Stopped },
            serving: release.is_some(),
            release,
            assigned_by: state.assigned_by.get(id).copied(),
            instances: self.world.desired_instances_of(id, target),
            failure: None,
            switch: state.deployments.get(id).and_then(|it| Some(it.switch.as_ref()?.step)),
        }
    }

    fn report(&mut self, report: JobReport) {
        let volume = self.volume();
        let job = volume.job.as_ref().unwrap();
        let action = DataAction::Report { volume: volume.volume_key(), job: job.number, report };
        self.world.by(Role::Agent, info(job.target).name.as_str(), action).unwrap();
    }

    fn store(&mut self, method: Method) {
        self.report(stored(method));
    }

    fn fail(&mut self, kind: FailureKind) {
        self.report(JobReport::Failed { kind, why: "it broke".to_owned() });
    }

    fn confirm_wal(&mut self) {
        let volume = self.volume();
        let snapshot = volume.open_chains().last().unwrap();
        let from = snapshot.wal.as_ref().unwrap().end;
        let action = DataAction::ExtendWal {
            volume: volume.volume_key(),
            snapshot: snapshot.number,
            from,
            end: from + 1,
            head: Some(Digest::of(b"wal")),
            age: Some(Millis(0)),
        };
        self.world.by(Role::Agent, volume.home.name.as_str(), action).unwrap();
    }

    fn wait(&mut self, millis: u64) {
        self.world.now.0 += millis;
        self.converge();
    }

    fn restoring(&self, moment: Moment, to: Option<u32>) -> RestoreRequest {
        RestoreRequest {
            volume: self.volume().volume_key(),
            moment,
            to: to.map(|to| info(to).name),
            allows_revoked_secrets: false,
            why: None,
        }
    }

    fn begin_move(&mut self, to: u32) {
        let volume = self.volume().volume_key();
        self.world.ok(DataAction::Move { volume, to: info(to).name, why: None });
    }

    /// Does the jobs of the transfer until it reaches `stage`.
    fn run_to(&mut self, stage: Stage) {
        for _ in 0..20 {
            match self.work() {
                _ if self.stage() >= stage => return assert_eq!(self.stage(), stage),
                Some(Work::Snapshot { .. }) => self.store(Method::Stopped),
                Some(_) => self.report(JobReport::Done),
                None => self.converge(),
            }
        }
        panic!("the transfer stays at {:?}", self.stage());
    }

    fn lose(&mut self, target: u32) {
        let targets = roaring::RoaringBitmap::from([target]);
        self.world.connect(1, &(connected(&self.world.tables).unwrap() - &targets));
        self.world.ok(FleetAction::DeclareLost { targets });
    }

    fn deploy_migration(&mut self) -> (ReleaseId, RolloutId) {
        let file = PipelineFile::parse(&format!("{FILE}{MIGRATION}")).unwrap();
        let release = self.world.release(2, &file);
        let rollout = self.world.start(&release, Purpose::Deploy).unwrap();
        (release, rollout)
    }

    fn conditions(&self) -> Vec<ConditionKind> {
        let found = find_in_state(&self.world.tables, self.world.now).unwrap();
        found.iter().map(|finding| finding.kind).collect()
    }
}

#[test]
fn snapshot_is_taken_after_the_first_start_and_then_daily() {
    let mut site = Site::new("");
    assert_eq!(site.work(), Some(Work::Snapshot { cause: Cause::Schedule, is_stopped: false }));
    site.store(Method::Frozen);
    site.wait(23 * HOUR);
    assert_eq!(site.work(), None);
    site.wait(HOUR);
    assert!(site.work().is_some());
    assert_eq!(site.conditions(), [ConditionKind::NoDestination]);
}

#[test]
fn cache_gets_no_snapshot_and_no_condition() {
    let site = Site::new("backup = false\n");
    assert_eq!(site.work(), None);
    assert_eq!(site.conditions(), []);
}

#[test]
fn two_months_of_snapshots_leave_seven_daily_and_four_weekly_ones() {
    let mut site = Site::with_snapshot(Method::Frozen);
    for _ in 0..60 {
        site.wait(24 * HOUR);
        site.store(Method::Frozen);
    }
    let now = site.world.now;
    let ages = site.volume().snapshots.into_iter().rev().map(|it| now.since(it.at).0 / (24 * HOUR));
    let ages = Vec::from_iter(ages);
    assert_eq!(ages[..7], [0, 1, 2, 3, 4, 5, 6]);
    assert!((9..=10).contains(&ages.len()), "{ages:?}");
    assert!((21..=27).contains(ages.last().unwrap()), "{ages:?}");
}

#[test]
fn failure_is_a_condition_until_a_later_attempt_succeeds() {
    let mut site = Site::new("");
    site.fail(FailureKind::TargetFull);
    assert!(site.conditions().contains(&ConditionKind::DataSnapshotFailed));
    assert_eq!(site.work(), None);
    site.wait(61_000);
    site.store(Method::Frozen);
    assert!(!site.conditions().contains(&ConditionKind::DataSnapshotFailed));
}

#[test]
fn backup_that_failed_its_test_is_a_condition_and_an_untested_one_is_not() {
    use swell_records::clone::{BackupTest, Obstacle, TestOutcome};

    let mut site = Site::new("");
    site.store(Method::Frozen);
    for (outcome, is_raised) in [
        (TestOutcome::Failed("it does not start".into()), true),
        (TestOutcome::Untested(Obstacle::NoTarget), false),
    ] {
        let test = Some(BackupTest { snapshot: 1, at: site.world.now, outcome });
        site.world.put(&Volume { test, ..site.volume() });
        assert_eq!(site.conditions().contains(&ConditionKind::DataTestFailed), is_raised);
    }
}

#[test]
fn only_the_target_of_a_job_is_believed_and_gets_orders() {
    let mut site = Site::new("");
    let volume = site.volume();
    let other = site.spare();
    let job = volume.job.as_ref().unwrap().number;
    let report = stored(Method::Frozen);
    let action = DataAction::Report { volume: volume.volume_key(), job, report };
    let refused = site.world.by(Role::Agent, info(other).name.as_str(), action).unwrap_err();
    assert_eq!(refused.code(), "not_worker");
    assert!(orders_for(&site.world.tables, &volume, other).is_err());
    assert!(orders_for(&site.world.tables, &volume, volume.home.index).is_ok());
}

#[test]
fn migration_waits_for_the_local_copy_and_not_for_the_upload() {
    let mut site = Site::with_snapshot(Method::Frozen);
    let (_, rollout) = site.deploy_migration();
    assert_eq!(site.world.drive(rollout), "snapshot");
    site.report(JobReport::Copied);
    assert_eq!(site.world.drive(rollout), "task");
}

#[test]
fn migration_waits_for_a_person_only_if_snapshots_have_worked_before() {
    let mut site = Site::new("");
    let (_, rollout) = site.deploy_migration();
    site.world.drive(rollout);
    site.fail(FailureKind::TooSlow);
    assert_eq!(site.world.drive(rollout), "task");

    let mut site = Site::with_snapshot(Method::Frozen);
    let (_, rollout) = site.deploy_migration();
    site.world.drive(rollout);
    site.fail(FailureKind::TooSlow);
    assert_eq!(site.world.drive(rollout), "snapshot");
    site.world.ok(RolloutAction::SkipBakes { rollout, force: false, why: Some("go".into()) });
    assert_eq!(site.world.drive(rollout), "task");
}

#[test]
fn restore_point_stands_for_the_snapshot_and_a_restore_undoes_the_migration() {
    let mut site = Site::with_snapshot(Method::BaseBackup);
    site.confirm_wal();
    let (release, rollout) = site.deploy_migration();
    site.world.drive(rollout);
    assert_eq!(site.work(), Some(Work::Mark));
    site.report(JobReport::Marked { position: 7 });
    site.world.drive(rollout);
    site.world.now.0 += 1000;
    site.world.finish_run(TaskExit::Status(0));
    assert_eq!(site.world.drive(rollout), "deployed");

    let request = site.restoring(Moment::Before(rollout), None);
    let plan = plan_restore(&site.world.tables, &request, site.world.now).unwrap();
    assert_eq!(plan.until, Until::Position(7));
    assert_eq!(plan.application, Some(name("shop@1")));
    assert_eq!(plan.undone_migrations.len(), 1);

    let lacks_migration = |site: &Site| {
        let release = site.world.get(swell_records::release::release_key(&release));
        needs_migration(&site.world.tables, &release, &name("production")).unwrap()
    };
    site.world.ok(DataAction::Restore(request));
    site.run_to(Stage::Done);
    assert!(lacks_migration(&site));
    site.world.ok(DataAction::Restore(site.restoring(Moment::Undo, None)));
    site.run_to(Stage::Done);
    assert!(!lacks_migration(&site));
}

/// A fingerprint whose digests are made of `parts`. A zero stands for none.
fn fingerprint(parts: [u8; 3]) -> Fingerprint {
    let [schema, applied, contents] = parts.map(|it| (it > 0).then(|| Digest::of(&[it])));
    Fingerprint { schema, applied, contents }
}

/// The effect of a migration with the variables `env`, between two fingerprints of the accessory.
fn effect(env: &str, before: [u8; 3], exit: TaskExit, after: [u8; 3]) -> Effect {
    let mut site = Site::with_snapshot(Method::BaseBackup);
    site.confirm_wal();
    let file = format!("{FILE}{MIGRATION}[task.migrate.env]\n{env}");
    let release = site.world.release(2, &PipelineFile::parse(&file).unwrap());
    let rollout = site.world.start(&release, Purpose::Deploy).unwrap();
    site.world.drive(rollout);
    site.report(JobReport::Inspected(fingerprint(before)));
    site.report(JobReport::Marked { position: 7 });
    site.world.drive(rollout);
    site.world.finish_run(exit);
    assert_eq!(site.work(), Some(Work::Inspect));
    site.report(JobReport::Inspected(fingerprint(after)));
    assert_eq!(site.work(), None);
    site.world.runs()[0].effect
}

#[test]
fn migration_changed_nothing_only_if_its_list_of_steps_or_all_rows_are_as_before() {
    let effect = |before, after| effect("", before, TaskExit::Status(0), after);
    assert_eq!(effect([1, 1, 1], [1, 1, 2]), Effect::Unchanged);
    assert_eq!(effect([1, 0, 1], [1, 0, 1]), Effect::Unchanged);
    assert_eq!(effect([1, 1, 1], [2, 1, 1]), Effect::Changed);
    assert_eq!(effect([1, 1, 1], [1, 2, 1]), Effect::Changed);
    assert_eq!(effect([1, 0, 1], [1, 0, 2]), Effect::Unknown);
    assert_eq!(effect([1, 0, 0], [1, 0, 0]), Effect::Unknown);
    assert_eq!(effect([0, 0, 1], [0, 0, 1]), Effect::Unknown);
}

#[test]
fn effect_is_unknown_after_a_failure_and_beside_an_outside_database() {
    let effect = |env, status| effect(env, [1, 1, 1], TaskExit::Status(status), [1, 1, 1]);
    assert_eq!(effect("", 1), Effect::Unknown);
    assert_eq!(effect("DB_HOST = 'db.example.com'", 0), Effect::Unknown);
    assert_eq!(effect("STORE = 'postgres://db:secret@elsewhere/db'", 0), Effect::Unknown);
    assert_eq!(effect("DATABASE_URL = 'postgres://shop@db:5432/shop'", 0), Effect::Unchanged);
}

#[test]
fn time_that_the_saved_wal_lacks_is_fetched_from_the_database_first() {
    let mut site = Site::with_snapshot(Method::BaseBackup);
    site.confirm_wal();
    site.wait(5000);
    let at = Timestamp(site.world.now.0 - 1000);
    site.world.ok(DataAction::Restore(site.restoring(Moment::At(at), None)));
    assert_eq!(site.work(), Some(Work::Mark));
    site.report(JobReport::Marked { position: 2 });
    let Some(Work::Stage(source)) = site.work() else { panic!("{:?}", site.work()) };
    assert_eq!(source.until, Until::Time(at));
}

#[test]
fn gap_in_the_wal_is_a_condition_and_brings_a_new_base_backup() {
    let mut site = Site::with_snapshot(Method::BaseBackup);
    let volume = site.volume();
    let kind = FailureKind::WalLost;
    let why = "a gap".to_owned();
    let action = DataAction::FailWal { volume: volume.volume_key(), kind, why };
    site.world.by(Role::Agent, volume.home.name.as_str(), action).unwrap();
    assert!(site.conditions().contains(&ConditionKind::WalBroken));
    site.wait(61_000);
    site.store(Method::BaseBackup);
    site.confirm_wal();
    assert!(!site.conditions().contains(&ConditionKind::WalBroken));
}

#[test]
fn move_stops_the_application_first_and_starts_it_last() {
    let mut site = Site::with_snapshot(Method::Frozen);
    let from = site.volume().home.index;
    let to = site.spare();
    site.begin_move(to);
    site.run_to(Stage::Fetching);
    assert_eq!(site.running(SHOP), [0, 1, 2]);
    site.run_to(Stage::StoppingUsers);
    assert!(site.running(SHOP).is_empty());
    assert_eq!(site.running(DB), [from]);
    site.run_to(Stage::Installing);
    assert!(site.running(DB).is_empty());
    site.run_to(Stage::Starting);
    assert_eq!(site.running(DB), [to]);
    assert!(site.running(SHOP).is_empty());
    site.run_to(Stage::Done);
    assert_eq!(site.running(SHOP), [0, 1, 2]);
}

#[test]
fn failure_of_any_job_of_a_move_leaves_the_old_copy_in_charge() {
    use Stage::{Completing, Fetching, Installing, Preparing, Saving};
    for stage in [Preparing, Fetching, Saving, Completing, Installing] {
        let mut site = Site::with_snapshot(Method::Frozen);
        let from = site.volume().home.index;
        site.begin_move(site.spare());
        site.run_to(stage);
        site.fail(FailureKind::Other);
        assert_eq!(site.stage(), Stage::Failed);
        assert_eq!(site.running(DB), [from], "{stage:?}");
        assert_eq!(site.running(SHOP), [0, 1, 2], "{stage:?}");
    }
}

#[test]
fn restore_from_a_lost_target_needs_another_one_and_fences_the_old_copy() {
    let mut site = Site::with_snapshot(Method::Frozen);
    let from = site.volume().home.index;
    let to = site.spare();
    site.lose(from);
    let in_place = DataAction::Restore(site.restoring(Moment::Newest, None));
    assert_eq!(site.world.refused(in_place), "data_unreachable");

    site.world.ok(DataAction::Restore(site.restoring(Moment::Newest, Some(to))));
    site.run_to(Stage::Done);
    assert_eq!(site.running(DB), [to]);
    assert!(site.world.accessory("db").fence.targets.contains(from));
    assert!(site.conditions().contains(&ConditionKind::OldCopy));
}

#[test]
fn target_that_falls_silent_while_it_installs_in_place_keeps_the_service_stopped() {
    let mut site = Site::with_snapshot(Method::Frozen);
    site.world.ok(DataAction::Restore(site.restoring(Moment::Newest, None)));
    site.run_to(Stage::Installing);
    let cancel = DataAction::Cancel { volume: site.volume().volume_key() };
    assert_eq!(site.world.refused(cancel.clone()), "data_busy");
    site.lose(site.volume().home.index);
    site.wait(48 * HOUR);
    assert_eq!(site.stage(), Stage::Installing);
    site.world.ok(cancel);
}

#[test]
fn deploys_and_undeploys_wait_for_a_transfer() {
    let mut site = Site::with_snapshot(Method::Frozen);
    site.begin_move(site.spare());
    let (_, rollout) = site.deploy_migration();
    assert_eq!(site.world.drive(rollout), "data-transfer");
    let pipeline = name("shop+db");
    let undeploy = EnvironmentAction::Undeploy { name: name("production"), pipeline, why: None };
    assert_eq!(site.world.refused(undeploy), "data_busy");
}

#[test]
fn restore_of_a_lost_database_does_not_wait_for_the_rollout_that_needs_it() {
    let mut site = Site::with_snapshot(Method::Frozen);
    let (_, rollout) = site.deploy_migration();
    site.world.drive(rollout);
    site.store(Method::Frozen);
    assert_eq!(site.world.drive(rollout), "task");
    let restore = DataAction::Restore(site.restoring(Moment::Newest, Some(site.spare())));
    assert_eq!(site.world.refused(restore.clone()), "held");

    site.lose(site.volume().home.index);
    site.world.ok(restore);
    site.run_to(Stage::Done);
}

#[test]
fn snapshot_that_a_jumping_clock_has_dated_ahead_does_not_end_the_schedule() {
    let mut site = Site::with_snapshot(Method::Frozen);
    let mut volume = site.volume();
    volume.snapshots[0].at.0 += 1000 * HOUR;
    site.world.put(&volume);
    site.wait(25 * HOUR);
    assert!(site.work().is_some());
}

#[test]
fn flood_of_requests_pushes_out_no_snapshot() {
    let mut site = Site::with_snapshot(Method::Frozen);
    let request = DataAction::TakeSnapshot { volume: site.volume().volume_key() };
    for _ in 0..retention::REQUESTS_MAX {
        site.world.ok(request.clone());
        site.store(Method::Frozen);
    }
    assert_eq!(site.world.refused(request), "invalid");
    assert_eq!(site.volume().snapshots.len(), retention::REQUESTS_MAX + 1);
}

#[test]
fn newest_data_just_after_a_restore_is_not_the_data_that_was_given_up() {
    let mut site = Site::with_snapshot(Method::Frozen);
    let restored = site.volume().snapshots[0].number;
    site.wait(1000);
    site.world.ok(DataAction::Restore(site.restoring(Moment::Snapshot(restored), None)));
    site.run_to(Stage::Done);
    let newest = site.restoring(Moment::Newest, None);
    assert_eq!(
        plan_restore(&site.world.tables, &newest, site.world.now).unwrap().snapshot,
        restored
    );
}

/// A site whose database's target has gone over to staging, where it is needed.
fn with_data_in_staging() -> Site {
    let mut site = Site::with_snapshot(Method::Frozen);
    let home = site.volume().home.index;
    let role = |role: &str| [("role".to_owned(), role.to_owned())].into();
    for target in 0..3 {
        let labels = role(if target == home { "staging" } else { "web" });
        site.world.ok(FleetAction::Join { info: TargetInfo { labels, ..info(target) } });
    }
    let selector = Some(role("web"));
    let edit = EnvironmentEdit { allow_outage: true, selector, ..EnvironmentEdit::default() };
    site.world.ok(EnvironmentAction::Edit { name: name("production"), edit });
    site.world.ok(EnvironmentAction::Create {
        name: name("staging"),
        selector: role("staging"),
        policy: PolicyLimits::default(),
    });
    let release = name("shop@1");
    site.world.report_on(&name("shop/staging"), home, Some(&release), Progress::Healthy, true);
    site.converge();
    site
}

#[test]
fn move_that_finds_no_data_is_followed_by_the_advice_to_restore() {
    let mut site = with_data_in_staging();
    let advice = |site: &Site| {
        let db = Deployment::load(&site.world.tables, &name(DB)).unwrap();
        for_deployment(&site.world.tables, &db).unwrap().remove(0)
    };
    assert!(matches!(advice(&site), Remedy::Data(DataRemedy::Move { .. })));

    site.begin_move(site.spare());
    site.fail(FailureKind::Other);
    site.run_to(Stage::Saving);
    site.report(JobReport::NoData);
    assert_eq!(site.stage(), Stage::Failed);
    assert!(matches!(advice(&site), Remedy::Data(DataRemedy::Restore { .. })));
}
