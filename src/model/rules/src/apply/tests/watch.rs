//! Tests the watch after a switch. Each step is decided as by a new leader, from state alone.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    failing_requests::FailureRate,
    flag::{FlagAction, FlagEdit},
    fleet::{
        EnvironmentAction, FleetAction,
        observation::{InstanceState, Observation, Progress, TargetFailure, observation_key},
    },
    placement::PlacementAction,
    restore::RestoreAction,
    rollout::{
        Healing, PauseReason, Purpose, RolloutAction, RolloutState,
        watch::{Obstacle, WatchOutcome, WatchStep},
    },
};
use swell_values::{subject::Subject, testing::name, units::Millis};

use super::{
    splits::{SecondDeploy, second_deploy},
    warm::{completed, report_old},
};
use crate::{
    monitoring::{diagnosis::Cause, failure_rise::Rise},
    rollout::watch::testing::{Fault, step_under, step_within},
    testing::*,
    workload::flag::watch::next_flag_step,
};

/// Takes at most `most` steps, and returns the new release's share after each.
fn steps(deploy: &mut SecondDeploy, fault: Fault, most: usize) -> String {
    let step = || {
        let step = step_under(&deploy.world.tables, &deploy.world.deployment(), fault)?;
        deploy.world.ok(step);
        Some(deploy.traffic())
    };
    Vec::from_iter(std::iter::from_fn(step).take(most)).join(" ")
}

fn all_steps(deploy: &mut SecondDeploy, fault: Fault) -> String {
    steps(deploy, fault, 20)
}

fn outcome(deploy: &SecondDeploy) -> WatchOutcome {
    deploy.world.deployment().watch.unwrap().outcome.unwrap()
}

fn held() -> SecondDeploy {
    let mut deploy = completed(4, "");
    assert_eq!(all_steps(&mut deploy, Fault::Above(75)), "90% 50% 50%");
    deploy
}

/// Lets `target` report that the new release fails its probes with the result `probe`.
fn fail_probe(deploy: &mut SecondDeploy, target: u32, probe: &str) {
    let Observation { mut report, .. } =
        deploy.world.get(observation_key(&name("shop/production"), target));
    report.progress = Progress::Unhealthy;
    report.serving = false;
    report.instances[1].state = InstanceState::Unhealthy;
    report.failure = Some(TargetFailure {
        service: Some(name("web")),
        missing_data: None,
        reason: "unhealthy".to_owned(),
        hint: String::new(),
        exit: None,
        probe: Some(probe.to_owned()),
        output: String::new(),
        output_blob: None,
    });
    deploy.world.ok(deploy.world.reports(vec![(target, report)]));
}

/// A blue-green rollout in its bake.
pub(super) fn switched() -> SecondDeploy {
    let mut deploy = second_deploy(4, "strategy = 'blue-green'");
    deploy.converge();
    (0..4).for_each(|target| report_old(&mut deploy, target, InstanceState::Warm));
    deploy
}

#[test]
fn release_that_is_worse_at_half_is_rolled_back_and_quarantined_without_a_hold() {
    let mut deploy = completed(4, "");
    assert_eq!(all_steps(&mut deploy, Fault::None), "");
    assert_eq!(all_steps(&mut deploy, Fault::Release), "90% 50% 50% 0%");

    let rollback = deploy.world.deployment().rollback.unwrap();
    deploy.world.begin(rollback);
    deploy.world.complete(rollback);
    let deployment = deploy.world.deployment();
    assert_eq!(deployment.quarantined[0].rollout, deploy.id);
    assert_eq!((deployment.stable, deployment.hold), (Some(deploy.old), None));
}

#[test]
fn outage_and_surge_return_the_users_and_are_looked_into_only_twice() {
    for (fault, shares) in [
        (Fault::Outage, "90% 100% 90% 100% 100%"),
        (Fault::Above(30), "90% 50% 100% 90% 50% 100% 100%"),
    ] {
        let mut deploy = completed(4, "");
        assert_eq!(all_steps(&mut deploy, fault), shares);
        assert_eq!(outcome(&deploy), WatchOutcome::Alerted(Obstacle::RechecksUsed));
    }
}

#[test]
fn failures_that_end_during_a_recheck_return_the_users_unless_that_happens_again() {
    let mut deploy = completed(4, "");
    steps(&mut deploy, Fault::Outage, 1);
    assert_eq!(all_steps(&mut deploy, Fault::None), "100%");
    assert_eq!(all_steps(&mut completed(4, ""), Fault::Above(95)), "90% 100% 90% 50% 50%");
}

#[test]
fn release_that_recovers_at_half_is_not_rolled_back() {
    let mut deploy = completed(4, "");
    steps(&mut deploy, Fault::Release, 3);
    assert_eq!(all_steps(&mut deploy, Fault::None), "50%");
}

#[test]
fn obstacle_leaves_the_users_where_they_are_whoever_proposes_a_step() {
    for (warm, keys, obstacle) in [
        (4, "irreversible = true", Obstacle::Irreversible),
        (4, "analysis.mode = 'shadow'", Obstacle::Shadow),
        (2, "", Obstacle::NotWarm),
    ] {
        let mut deploy = completed(warm, keys);
        assert_eq!(all_steps(&mut deploy, Fault::Release), "100%");
        assert_eq!(outcome(&deploy), WatchOutcome::Alerted(obstacle));

        let step = WatchStep::Begin(FailureRate::default());
        let round = deploy.split().rounds;
        deploy.world.refused(RolloutAction::Watch { rollout: deploy.id, round, step });
    }
}

#[test]
fn held_recheck_outlasts_the_warm_time_until_a_promotion_ends_the_watch() {
    let mut deploy = held();
    let rollout = deploy.id;
    let pipeline = name("shop");
    deploy.world.ok(EnvironmentAction::StopWarmRelease {
        name: name("production"),
        pipeline,
        rollout,
    });
    assert_eq!(deploy.beside(0).as_ref(), Some(&deploy.old));

    deploy.world.ok(RolloutAction::Promote { rollout, force: false, why: None });
    assert!(deploy.split().warm_until().is_some());
    assert_eq!(all_steps(&mut deploy, Fault::Release), "");
}

#[test]
fn held_recheck_ends_with_a_rollback_or_with_proof_and_a_deploy_waits_for_that() {
    let mut deploy = held();
    deploy.ask_rollback(deploy.old.clone());
    assert_eq!(deploy.traffic(), "0%");

    let mut deploy = held();
    let next = deploy.world.release(3, &PipelineFile::parse(FILE).unwrap());
    let waiting = deploy.world.start(&next, Purpose::Deploy).unwrap();
    assert_eq!(deploy.world.rollout(waiting).state, RolloutState::Blocked);
    assert_eq!(all_steps(&mut deploy, Fault::Release), "50% 0%");
    assert_eq!(deploy.world.deployment().next, Some(waiting));
}

#[test]
fn recheck_gives_the_verdict_of_a_blue_green_bake() {
    let mut bad = switched();
    assert_eq!(all_steps(&mut bad, Fault::Release), "90% 50% 50% 0%");
    assert_eq!(bad.head().state, RolloutState::RollingBack);

    let mut good = switched();
    assert_eq!(steps(&mut good, Fault::Outage, 2), "90% 100%");
    assert_eq!(good.head().pending, []);

    let mut weak = switched();
    assert_eq!(all_steps(&mut weak, Fault::Above(75)), "90% 50% 50%");
    weak.world.ok(RolloutAction::Resume { rollout: weak.id });
    assert_eq!(weak.traffic(), "100%");
}

#[test]
fn release_that_stays_down_everywhere_is_rolled_back_if_the_old_one_serves_its_users() {
    let mut deploy = completed(4, "");
    for target in 0..4 {
        assert_eq!(all_steps(&mut deploy, Fault::None), "");
        fail_probe(&mut deploy, target, "answered 500");
    }
    assert_eq!(all_steps(&mut deploy, Fault::None), "0%");
}

#[test]
fn release_whose_probes_time_out_gets_a_minute_to_work_off_its_queue() {
    let mut deploy = completed(4, "");
    (0..4).for_each(|target| fail_probe(&mut deploy, target, "no answer within 1s"));
    let world = &deploy.world;
    let step = |seconds| step_within(&world.tables, &world.deployment(), &[Fault::None], seconds);
    assert_eq!(step(50), None);
    assert!(matches!(step(80), Some(RolloutAction::Watch { step: WatchStep::RollBack(_), .. })));

    let mut restarted = world.deployment();
    restarted.healing = Some(Healing { at: world.now, round: 1, targets: [info(0).name].into() });
    assert!(step_under(&world.tables, &restarted, Fault::None).is_some(), "it hangs again");
}

#[test]
fn release_that_hangs_loses_most_users_at_once_and_is_rolled_back_unless_it_recovers() {
    assert_eq!(all_steps(&mut completed(4, ""), Fault::Hang), "90% 5% 5% 5% 5% 0%");
    assert_eq!(all_steps(&mut switched(), Fault::Hang), "90% 5% 0%", "it has never worked");

    let mut queued = completed(4, "");
    steps(&mut queued, Fault::Hang, 5);
    assert_eq!(all_steps(&mut queued, Fault::None), "50% 50%");
}

#[test]
fn relief_is_given_once_and_ends_if_the_old_release_cannot_carry_the_load() {
    let mut weak = completed(4, "");
    assert_eq!(steps(&mut weak, Fault::Release, 2), "90% 50%");
    assert_eq!(steps(&mut weak, Fault::Hang, 1), "5%");
    assert_eq!(steps(&mut weak, Fault::None, 1), "50%");
    assert_eq!(all_steps(&mut weak, Fault::Hang), "50% 0%");

    let mut surged = completed(4, "");
    steps(&mut surged, Fault::Hang, 2);
    assert_eq!(steps(&mut surged, Fault::Above(75), 1), "100%");
}

#[test]
fn outage_of_one_service_does_not_excuse_the_failures_of_another() {
    let mut deploy = completed(4, "");
    steps(&mut deploy, Fault::Outage, 1);
    let services = [Fault::Unproven, Fault::Outage];
    let step = step_within(&deploy.world.tables, &deploy.world.deployment(), &services, 40);
    deploy.world.ok(step.unwrap());
    assert_eq!(deploy.traffic(), "50%");
}

#[test]
fn recheck_goes_on_without_a_drained_or_a_lost_target() {
    let mut deploy = completed(4, "");
    steps(&mut deploy, Fault::Release, 1);
    deploy.world.ok(FleetAction::Drain { name: info(0).name, why: None, allow_outage: true });
    deploy.world.report(0, None, Progress::Stopped, false);
    assert_eq!(steps(&mut deploy, Fault::Release, 1), "50%");

    deploy.world.connect(1, &[0, 2, 3].into());
    deploy.world.ok(FleetAction::DeclareLost { targets: [1].into() });
    assert_eq!(all_steps(&mut deploy, Fault::Release), "50% 0%");
}

#[test]
fn recheck_ends_when_the_warm_instances_are_lost() {
    let mut deploy = completed(3, "");
    steps(&mut deploy, Fault::Release, 2);
    deploy.world.connect(1, &[2, 3].into());
    deploy.world.ok(FleetAction::DeclareLost { targets: [0, 1].into() });
    assert_eq!(all_steps(&mut deploy, Fault::Release), "100%");
    assert_eq!(outcome(&deploy), WatchOutcome::Alerted(Obstacle::NotWarm));
}

#[test]
fn held_recheck_allows_more_instances_and_goes_on() {
    let mut deploy = held();
    let instances = [(name("web"), 8)].into();
    let deployment = name("shop/production");
    deploy.world.ok(PlacementAction::Scale { deployment, instances, why: None });
    assert_eq!(deploy.beside(0).as_ref(), Some(&deploy.old));
    assert_eq!(all_steps(&mut deploy, Fault::Release), "50% 0%");
}

#[test]
fn restored_cluster_does_not_continue_the_recheck_of_its_backup() {
    let mut deploy = completed(4, "");
    steps(&mut deploy, Fault::Release, 3);
    let rollback = step_under(&deploy.world.tables, &deploy.world.deployment(), Fault::Release);
    deploy.world.ok(RestoreAction::Begin);
    deploy.world.refused(rollback.unwrap());
    assert_eq!(all_steps(&mut deploy, Fault::Release), "");
}

#[test]
fn rollback_pauses_the_deploy_of_the_same_release_in_another_environment() {
    let mut deploy = completed(4, "");
    deploy.world.ok(EnvironmentAction::Create {
        name: name("europe"),
        selector: Default::default(),
        policy: Default::default(),
    });
    let created = deploy.world.ok(RolloutAction::Create {
        environment: name("europe"),
        release: deploy.new.clone(),
        purpose: Purpose::Deploy,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    });
    let Subject::Rollout(following) = created.outcome.subject else { panic!("not a rollout") };
    deploy.world.begin(following);

    all_steps(&mut deploy, Fault::Release);
    let pause = deploy.world.rollout(following).head.paused.unwrap();
    assert_eq!(pause.reason, PauseReason::RolledBackIn(name("production")));
}

#[test]
fn flag_is_named_instead_of_the_release_until_its_change_is_undone() {
    let change = |edit| FlagAction {
        environment: name("production"),
        pipeline: name("shop"),
        name: name("cart"),
        edit,
        why: None,
    };
    let mut deploy = completed(4, "");
    let world = &mut deploy.world;
    world.ok(change(FlagEdit::Set { shares: [].into(), users: [].into(), unlisted: [].into() }));

    let mut rise = Rise::default();
    for second in 0..6 {
        let recent = FailureRate { requests: 1000, errors: 30 * second };
        let at = Millis::from_secs(second);
        if let Some(step) = next_flag_step(&world.deployment(), recent, &mut rise, at, world.now) {
            world.ok(step);
        }
    }
    let mut failing = world.clone();
    failing.fail_requests();
    assert_eq!(failing.diagnosis().causes, [Cause::Flag(name("cart"))]);
    assert_eq!(all_steps(&mut deploy, Fault::Release), "100%");

    deploy.world.ok(change(FlagEdit::Undo));
    assert_eq!(deploy.world.deployment().flag_watch, None);
}
