//! Tests the watch after a switch. Each step is decided as by a new leader, from state alone.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    failing_requests::FailureRate,
    flag::{FlagAction, FlagEdit},
    fleet::{
        EnvironmentAction,
        observation::{InstanceState, Observation, Progress, observation_key},
    },
    rollout::{
        Purpose, RolloutAction, RolloutState,
        watch::{Obstacle, WatchOutcome, WatchStep},
    },
};
use swell_values::{testing::name, units::Millis};

use super::{
    splits::{SecondDeploy, second_deploy},
    warm::{completed, report_old},
};
use crate::{
    failing_requests::Advice,
    flag::watch::next_flag_step,
    rise::Rise,
    rollout::watch::testing::{Fault, step_under},
    testing::*,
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
        let Observation { mut report, .. } =
            deploy.world.get(observation_key(&name("shop/production"), target));
        report.progress = Progress::Unhealthy;
        report.serving = false;
        report.instances[1].state = InstanceState::Unhealthy;
        deploy.world.ok(deploy.world.reports(vec![(target, report)]));
    }
    assert_eq!(all_steps(&mut deploy, Fault::None), "0%");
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
    let advice = Advice::of(&world.tables, &world.deployment()).unwrap();
    assert_eq!(advice, Advice::UndoFlag(name("cart")));
    assert_eq!(all_steps(&mut deploy, Fault::Release), "100%");

    deploy.world.ok(change(FlagEdit::Undo));
    assert_eq!(deploy.world.deployment().flag_watch, None);
}
