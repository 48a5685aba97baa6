//! Tests the rules for incidents: holds, skipped bakes, and who is to blame for a rollback.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    fleet::{
        EnvironmentAction, FleetAction,
        observation::{Observation, Progress, ReportOrigin, TargetReports, observation_key},
    },
    gate::Gate,
    protection::{Protection, ProtectionAction},
    rollout::{BlownFuse, DeployOptions, Evidence, Purpose, RolloutAction, RolloutState, Verdict},
    task::TaskExit,
};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    principal::Role,
    subject::Subject,
    testing::name,
    units::Millis,
};

use crate::{
    monitoring::{condition::notices::needs_repair, diagnosis::Cause},
    testing::{FILE, World},
};

const SCRIPT: DeployOptions = DeployOptions {
    skips_bakes: false,
    lifts_hold: false,
    consent: None,
    keeps_secrets: false,
    skips_rehearsal: false,
    only_rehearses: false,
};
const PERSON: DeployOptions = DeployOptions { lifts_hold: true, ..SCRIPT };
const NOW: DeployOptions = DeployOptions { skips_bakes: true, ..SCRIPT };

fn create(release: &ReleaseId, options: DeployOptions) -> RolloutAction {
    RolloutAction::Create {
        environment: name("production"),
        release: release.clone(),
        purpose: Purpose::Deploy,
        why: Some("an outage".into()),
        if_plan: None,
        force: false,
        options,
    }
}

fn begun(world: &mut World, action: RolloutAction) -> RolloutId {
    let Subject::Rollout(id) = world.ok(action).outcome.subject else { panic!("no rollout") };
    world.begin(id);
    id
}

/// A fleet whose second release is in its first bake.
fn baking() -> (World, PipelineFile, RolloutId) {
    let (mut world, file) = World::with_fleet(4, FILE);
    world.deployed(1, &file);
    let release = world.release(2, &file);
    let id = begun(&mut world, create(&release, SCRIPT));
    assert_eq!(world.drive(id), "checks");
    (world, file, id)
}

/// A fleet that is on hold, because its second release was aborted.
fn on_hold() -> (World, PipelineFile) {
    let (mut world, file, id) = baking();
    world.ok(RolloutAction::Abort { rollout: id, why: None });
    assert_eq!(world.drive(id), "rolled-back");
    (world, file)
}

fn is_held_after(world: &mut World, action: RolloutAction) -> bool {
    let id = begun(world, action);
    world.complete(id);
    world.deployment().hold.is_some()
}

#[test]
fn hold_ends_only_when_a_person_has_deployed_another_build() {
    let (mut world, file) = on_hold();
    let stable = world.deployment().stable.unwrap();
    assert!(is_held_after(&mut world, create(&stable, PERSON)));

    let variables = [("LOG".to_owned(), Some("debug".to_owned()))].into();
    let verbose = file.clone().with_variables(&name("production"), variables).unwrap();
    let reconfigure = RolloutAction::Reconfigure {
        environment: name("production"),
        release: stable,
        file: Box::new(verbose),
        why: None,
        options: PERSON,
    };
    assert!(is_held_after(&mut world, reconfigure));

    let scripted = world.release(3, &file);
    assert!(is_held_after(&mut world, create(&scripted, SCRIPT)));

    let broken = world.release(4, &file);
    let id = begun(&mut world, create(&broken, PERSON));
    world.drive_with(id, |_| false);
    assert!(world.deployment().hold.is_some());

    let fix = world.release(5, &file);
    assert!(!is_held_after(&mut world, create(&fix, PERSON)));
}

#[test]
fn hold_outlives_an_earlier_deploy_and_an_undeploy() {
    let (mut world, file) = on_hold();
    let fix = world.release(3, &file);
    let id = begun(&mut world, create(&fix, PERSON));
    world.ok(ProtectionAction::Hold {
        environment: name("production"),
        pipeline: name("shop"),
        why: None,
    });
    world.complete(id);
    world.ok(EnvironmentAction::Undeploy {
        name: name("production"),
        pipeline: name("shop"),
        why: None,
    });
    assert!(world.deployment().hold.is_some());
}

#[test]
fn abort_keeps_the_push_that_waits_from_being_deployed() {
    let (mut world, _, id) = baking();
    let automatic = PipelineFile::parse(&format!("{FILE}auto = ['main']")).unwrap();
    world.release(3, &automatic);
    let waiting = world.deployment().next.unwrap();
    world.ok(RolloutAction::Abort { rollout: id, why: None });
    assert_eq!(world.rollout(waiting).state, RolloutState::Canceled);
}

#[test]
fn urgent_deploy_skips_the_bakes_but_not_the_probes_or_a_freeze() {
    let (mut world, file) = on_hold();
    let fix = world.release(3, &file);
    world.ok(EnvironmentAction::Freeze { name: name("production"), why: "a sale".into() });
    let id = begun(&mut world, create(&fix, NOW));
    assert_eq!(world.drive(id), "frozen");
    world.ok(EnvironmentAction::Unfreeze { name: name("production") });

    let mut failing = world.clone();
    failing.drive_with(id, |_| false);
    assert_eq!(failing.rollout(id).state, RolloutState::RolledBack);
    assert_eq!(failing.rollout(id).counts.changed, 1);
    assert_eq!(world.drive(id), "deployed");
}

#[test]
fn urgent_deploy_of_a_baking_release_hurries_its_rollout() {
    let (mut world, _, id) = baking();
    let release = world.rollout(id).head.release;
    world.ok(RolloutAction::Pause { rollout: id, why: None });
    assert_eq!(
        world.refused(RolloutAction::SkipBakes { rollout: id, force: false, why: None }),
        "invalid"
    );
    assert_eq!(begun(&mut world, create(&release, NOW)), id);
    assert_eq!(world.drive(id), "deployed");
}

#[test]
fn only_an_operator_skips_a_bake_or_ends_a_hold_in_a_protected_environment() {
    let (mut world, file) = on_hold();
    let protection = Protection { operators: ["olga".to_owned()].into(), ..Protection::default() };
    world.ok(ProtectionAction::Protect { environment: name("production"), protection, why: None });
    let fix = world.release(3, &file);
    assert_eq!(world.refused(create(&fix, NOW)), "not_operator");

    let rollout = begun(&mut world, create(&fix, PERSON));
    world.drive(rollout);
    let skip = RolloutAction::SkipBakes { rollout, force: false, why: Some("an outage".into()) };
    assert_eq!(
        world.refused(RolloutAction::Promote { rollout, force: false, why: None }),
        "not_operator"
    );
    assert_eq!(world.refused(skip.clone()), "not_operator");
    world.by(Role::Developer, "olga", skip).unwrap();
    assert_eq!(world.drive(rollout), "deployed");

    let lift =
        ProtectionAction::LiftHold { environment: name("production"), pipeline: name("shop") };
    assert_eq!(world.refused(lift.clone()), "not_operator");
    world.by(Role::Developer, "olga", lift).unwrap();
}

/// Lets a restarted agent report on the release that its target is assigned.
fn report_after_restart(world: &mut World, target: u32, progress: Progress) {
    let Observation { mut report, origin, .. } =
        world.get(observation_key(&world.deployment().id(), target));
    report.release = world.assigned(target);
    report.assigned_by = world.assigned_by(target);
    report.progress = progress;
    report.serving = progress == Progress::Healthy;
    let origin = ReportOrigin { incarnation: 2, sequence: world.index, ..origin };
    world.ok(FleetAction::RecordReports {
        targets: vec![TargetReports { target, origin, reports: vec![report] }],
    });
}

#[test]
fn no_rollback_is_advised_for_failures_that_a_reboot_explains() {
    let cause = |world: &World| world.diagnosis().causes[0].name();
    let (mut world, file) = World::with_fleet(2, FILE);
    world.deployed(1, &file);
    world.deployed(2, &file);
    world.fail_requests();
    report_after_restart(&mut world, 0, Progress::Healthy);
    assert_eq!(cause(&world), "release", "only the agent has restarted");

    report_after_restart(&mut world, 1, Progress::Starting);
    assert_eq!(world.diagnosis().causes, [Cause::Reboot]);

    world.now = world.now.plus(Millis::from_secs(300));
    report_after_restart(&mut world, 1, Progress::Healthy);
    assert_eq!(cause(&world), "release");
}

fn lose(world: &mut World, target: u32) {
    let mut others = world.members();
    others.remove(target);
    world.connect(1, &others);
    world.ok(FleetAction::DeclareLost { targets: [target].into() });
}

#[test]
fn failed_requests_quarantine_no_release_whose_canary_rebooted_or_is_lost() {
    let (mut world, _, id) = baking();
    let canary = world.rollout(id).sets.changed.min().unwrap();
    let fuse =
        Evidence::Fuse(BlownFuse { gateway: "edge".into(), service: name("web"), failures: None });
    world.ok(world.rollout(id).verdict_of(Gate::Analysis, Verdict::Fail, fuse));
    world.ok(RolloutAction::RevertTargets { rollout: id, targets: [canary].into() });
    let is_quarantined = |mut world: World| {
        assert_eq!(world.drive(id), "rolled-back");
        !world.deployment().quarantined.is_empty()
    };

    let mut rebooted = world.clone();
    report_after_restart(&mut rebooted, canary, Progress::Starting);
    report_after_restart(&mut rebooted, canary, Progress::Healthy);
    assert!(!is_quarantined(rebooted));

    let mut lost = world.clone();
    lose(&mut lost, canary);
    assert!(!is_quarantined(lost));

    report_after_restart(&mut world, canary, Progress::Healthy);
    assert!(is_quarantined(world), "only the agent restarted");
}

#[test]
fn lost_canary_excuses_a_missed_deadline_but_not_a_failure_that_it_reported() {
    for progress in [Progress::Starting, Progress::Failed] {
        let (mut world, file) = World::with_fleet(4, FILE);
        world.deployed(1, &file);
        let release = world.release(2, &file);
        let id = begun(&mut world, create(&release, SCRIPT));
        world.change_wave(id);
        let canary = world.rollout(id).sets.changed.min().unwrap();
        world.report(canary, Some(&release), progress, true);
        lose(&mut world, canary);

        world.judge(id, Verdict::Fail).unwrap();
        assert_eq!(world.deployment().is_quarantined(&release), progress == Progress::Failed);
    }
}

#[test]
fn failed_rollout_needs_a_person_until_a_later_deploy() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let first = world.deployed(1, &file);
    world.deployed(2, &file);
    let back = world.start(&first, Purpose::Rollback).unwrap();
    world.drive_with(back, |_| false);
    assert_eq!(world.rollout(back).state, RolloutState::Failed);
    assert!(needs_repair(&world.tables, &world.deployment(), back).unwrap());

    world.deployed(3, &file);
    assert!(!needs_repair(&world.tables, &world.deployment(), back).unwrap());
}

#[test]
fn failed_rollout_needs_a_person_until_its_targets_recover() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let release = world.deployed(1, &file);
    let mut deployment = world.deployment();
    deployment.history[0].end = RolloutState::Failed;
    let id = deployment.history[0].rollout;

    world.report(0, Some(&release), Progress::Failed, false);
    assert!(needs_repair(&world.tables, &deployment, id).unwrap());
    world.report(0, Some(&release), Progress::Healthy, true);
    assert!(!needs_repair(&world.tables, &deployment, id).unwrap());
}

#[test]
fn lost_target_does_not_excuse_a_failed_task() {
    let (mut world, _, id) = baking();
    let rollout = world.rollout(id);
    lose(&mut world, rollout.sets.changed.min().unwrap());
    let task = Evidence::Task { run: None, name: "smoke".into(), exit: Some(TaskExit::Status(1)) };
    world.ok(rollout.verdict_of(rollout.gate, Verdict::Fail, task));
    assert!(world.deployment().is_quarantined(&rollout.release));
}
