//! Tests of rehearsals, of the plans that they choose, and of tested backups.

use swell_records::{
    clone::{
        CloneAction, ClonePurpose, CloneReport, DataClone, Doubt, Findings, Lock, MigrationTrial,
        Obstacle, OpenRequest, ProcessFailure, RehearsalOutcome, RehearsalPlan, ReleaseTrial,
        TestOutcome,
    },
    command::Action,
    data::{DestinationAction, DestinationSettings},
    protection::{Protection, ProtectionAction},
    rollout::RolloutState,
    task::TaskAction,
};

use super::*;

/// A migration of two seconds, after which both releases work.
fn harmless() -> Findings {
    let migration = MigrationTrial { took: Millis(2000), effect: Effect::Changed, failure: None };
    let works = ReleaseTrial { start: Some(Millis(3000)), ..ReleaseTrial::default() };
    Findings { migration: Some(migration), old: works.clone(), new: works, ..Findings::default() }
}

fn breaking() -> Findings {
    let mut findings = harmless();
    findings.old.failed = 3;
    findings
}

impl Site {
    /// A deploy whose clone has its data.
    fn rehearsing() -> (Self, RolloutId) {
        let mut site = Self::with_snapshot(Method::Frozen);
        site.world.rehearses = true;
        let (_, id) = site.deploy_migration();
        assert_eq!(site.world.drive(id), "rehearsal");
        assert_eq!(site.the_clone().worker(), None, "the snapshot has to be fresh");
        site.store(Method::Frozen);
        site.tend_clones();
        site.world.takes_snapshots = true;
        (site, id)
    }

    fn clones(&self) -> Vec<DataClone> {
        DataClone::of(&self.world.tables, &name(SHOP)).unwrap()
    }

    fn the_clone(&self) -> DataClone {
        self.clones().remove(0)
    }

    fn tend_clones(&mut self) {
        for action in self.world.due_actions() {
            if matches!(action, Action::Clone(_)) {
                self.world.ok(action);
            }
        }
    }

    fn end_clone(&mut self, report: CloneReport, requests_per_minute: u64) {
        let DataClone { key: clone, target, .. } = self.the_clone();
        let action = CloneAction::Report { clone, report: Box::new(report), requests_per_minute };
        self.world.by(Role::Agent, target.name.as_str(), action).unwrap();
        assert_eq!(self.clones(), []);
    }

    fn find(&mut self, findings: Findings) {
        self.end_clone(CloneReport::Rehearsed(Box::new(findings)), 60);
    }

    fn outcome(&self, id: RolloutId) -> RehearsalOutcome {
        self.world.rollout(id).head.clearance.rehearsal.unwrap().outcome.unwrap()
    }

    /// A switch whose old release has stopped, and whose migration is queued.
    fn holding() -> (Self, RolloutId) {
        let (mut site, id) = Self::rehearsing();
        site.find(breaking());
        for running in [3, 3, 0] {
            assert_eq!(site.world.drive(id), "switch");
            assert_eq!(site.running(SHOP).len(), running);
            assert_eq!(site.world.runs(), []);
            site.converge();
        }
        assert_eq!(site.world.drive(id), "task");
        (site, id)
    }

    fn end_migration(&mut self, exit: TaskExit) {
        self.world.finish_run(exit);
        self.converge();
        if self.work() == Some(Work::Inspect) {
            self.report(JobReport::Inspected(Fingerprint::default()));
        }
    }
}

#[test]
fn failed_rehearsal_ends_the_deploy_before_its_migration() {
    let failure = ProcessFailure { exit: Some(TaskExit::Status(1)), output: "no".into() };
    let mut failed_migration = harmless();
    failed_migration.migration.as_mut().unwrap().failure = Some(failure);
    let mut failed_pages = breaking();
    failed_pages.new.failed = 1;

    for findings in [failed_migration, failed_pages] {
        let (mut site, id) = Site::rehearsing();
        site.find(findings);
        assert_eq!(site.world.drive(id), "canceled");
        assert_eq!(site.world.runs(), []);
    }
}

#[test]
fn what_is_not_short_at_the_present_traffic_waits_for_a_person() {
    let locking = |seconds| {
        let lock = Lock { time: Millis::from_secs(seconds), table: None };
        Findings { lock: Some(lock), ..harmless() }
    };
    let mut unstarted = breaking();
    unstarted.new.start = None;
    for (findings, requests_per_minute, plan, doubts) in [
        (harmless(), 60_000, RehearsalPlan::Usual, vec![]),
        (locking(10), 60, RehearsalPlan::Usual, vec![]),
        (locking(10), 6000, RehearsalPlan::Usual, vec![Doubt::LongLock]),
        (locking(60), 0, RehearsalPlan::Usual, vec![Doubt::LongLock]),
        (breaking(), 600, RehearsalPlan::Switch, vec![]),
        (breaking(), 6000, RehearsalPlan::Switch, vec![Doubt::LongSwitch]),
        (unstarted, 0, RehearsalPlan::Switch, vec![Doubt::UnknownSwitch]),
    ] {
        let (mut site, id) = Site::rehearsing();
        site.end_clone(CloneReport::Rehearsed(Box::new(findings)), requests_per_minute);
        let outcome = site.outcome(id);
        assert_eq!((outcome.plan, &outcome.doubts), (plan, &doubts));
        assert_eq!(site.world.drive(id) == "rehearsal-doubts", !doubts.is_empty());
        if !doubts.is_empty() {
            site.world.ok(RolloutAction::Promote { rollout: id, force: false, why: None });
            site.world.drive(id);
        }
        assert_ne!(site.world.rollout(id).state, RolloutState::Blocked);
    }
}

#[test]
fn switch_migrates_while_nothing_runs_and_then_changes_all_targets() {
    let (mut site, id) = Site::holding();
    site.world.refused(RolloutAction::Pause { rollout: id, why: None });
    site.end_migration(TaskExit::Status(0));
    assert_eq!(site.world.drive(id), "deployed");
    assert_eq!(site.running(SHOP).len(), 3);
    assert_eq!(site.world.deployment().switch, None);
}

#[test]
fn old_release_resumes_if_the_migration_of_a_switch_fails_or_waits_for_a_person() {
    for exit in [TaskExit::Status(1), TaskExit::Vanished] {
        let (mut site, id) = Site::holding();
        let old = site.world.deployment().stable;
        site.end_migration(exit);
        site.world.drive(id);
        assert_eq!(site.running(SHOP).len(), 3);
        assert_eq!(site.world.assigned(0), old);
    }
}

#[test]
fn new_release_that_fails_after_a_switch_is_not_rolled_back() {
    let (mut site, id) = Site::holding();
    site.end_migration(TaskExit::Status(0));
    assert_eq!(site.world.drive_with(id, |_| false).unwrap().code(), "paused");
}

#[test]
fn deploy_goes_on_when_its_clone_stays_silent_or_loses_its_target() {
    let (mut site, id) = Site::rehearsing();
    site.world.now.0 += HOUR;
    site.tend_clones();
    assert!(matches!(site.outcome(id).findings.obstacles[..], [Obstacle::TimeLimit(_)]));
    assert_eq!(site.clones(), []);
    assert_eq!(site.world.drive(id), "task");

    let (mut site, id) = Site::rehearsing();
    site.lose(site.the_clone().target.index);
    site.tend_clones();
    assert!(matches!(site.outcome(id).findings.obstacles[..], [Obstacle::TargetLost(_)]));
}

#[test]
fn skipping_needs_a_reason_and_an_abort_ends_the_clone() {
    let (mut site, id) = Site::rehearsing();
    site.world.refused(RolloutAction::Promote { rollout: id, force: false, why: None });
    site.world.ok(RolloutAction::Promote { rollout: id, force: false, why: Some("late".into()) });
    assert_eq!(site.clones(), []);
    assert_eq!(site.world.drive(id), "task");

    let (mut site, id) = Site::rehearsing();
    site.world.ok(RolloutAction::Abort { rollout: id, why: None });
    site.tend_clones();
    assert_eq!(site.clones(), []);
}

#[test]
fn only_the_target_of_a_clone_is_believed() {
    let (mut site, _) = Site::rehearsing();
    let DataClone { key: clone, target, .. } = site.the_clone();
    let report = Box::new(CloneReport::Rehearsed(Box::new(harmless())));
    let action = CloneAction::Report { clone, report, requests_per_minute: 0 };
    let other = info((target.index + 1) % 3).name;
    assert!(site.world.by(Role::Agent, other.as_str(), action).is_err());
}

#[test]
fn protected_environment_rehearses_after_the_approval_and_keeps_its_canary() {
    let mut site = Site::with_snapshot(Method::Frozen);
    site.world.rehearses = true;
    let protection = Protection { approvals: 1, ..Protection::default() };
    site.world.ok(ProtectionAction::Protect {
        environment: name("production"),
        protection,
        why: None,
    });
    let (_, id) = site.deploy_migration();
    assert_eq!(site.world.drive(id), "approval");
    site.world.refused(RolloutAction::Rehearse { rollout: id });
    assert_eq!(site.clones(), []);

    for approver in ["bob", "cy"] {
        let approval = ProtectionAction::Approve { rollout: id, why: None };
        site.world.by(Role::Developer, approver, approval).ok();
    }
    assert_eq!(site.world.drive(id), "rehearsal");
    site.store(Method::Frozen);
    site.tend_clones();
    site.find(breaking());
    assert_eq!(site.outcome(id).doubts, [Doubt::NoCanary]);
}

#[test]
fn backup_is_tested_once_it_is_at_the_destination_and_then_weekly() {
    let mut site = Site::with_snapshot(Method::Frozen);
    site.tend_clones();
    assert_eq!(site.clones(), []);

    site.world.ok(DestinationAction::Set(Box::new(DestinationSettings {
        location: "/backups".to_owned(),
        recipients: vec!["age1".to_owned()],
        ..DestinationSettings::default()
    })));
    let volume = site.volume();
    let snapshot = volume.snapshots[0].number;
    let until = Some(site.world.now);
    site.world.ok(DataAction::RecordCopy { volume: volume.volume_key(), snapshot, until });
    site.tend_clones();
    assert_eq!(site.the_clone().purpose, ClonePurpose::BackupTest);
    site.end_clone(CloneReport::Healthy(Millis(41_000)), 0);
    assert_eq!(site.volume().test.unwrap().outcome, TestOutcome::Healthy(Millis(41_000)));

    for (days, count) in [(6, 0), (2, 1)] {
        site.world.now.0 += days * 24 * HOUR;
        site.tend_clones();
        assert_eq!(site.clones().len(), count);
    }
    site.end_clone(CloneReport::Broken { deployment: name(DB), why: "exit 1".into() }, 0);
    assert!(site.conditions().contains(&ConditionKind::DataTestFailed));
}

#[test]
fn opened_data_goes_with_its_command() {
    let mut site = Site::with_snapshot(Method::Frozen);
    site.world.ok(CloneAction::Open(OpenRequest {
        volume: site.volume().volume_key(),
        moment: Moment::Newest,
        command: vec!["mariadb".into()],
        timeout: None,
        input: None,
    }));
    site.tend_clones();
    let ClonePurpose::Inspection(id) = site.the_clone().purpose else { panic!() };
    site.world.ok(TaskAction::Cancel { id, why: None });
    site.tend_clones();
    assert_eq!(site.clones(), []);
}
