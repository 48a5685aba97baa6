//! Tests the watch. Unless a test says otherwise, each step is decided as by a new leader.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    event::EventKind,
    failing_requests::FailureRate,
    flag::{FlagAction, FlagEdit},
    fleet::{
        EnvironmentAction, FleetAction,
        observation::{InstanceState, Observation, Progress, TargetFailure, observation_key},
    },
    gate::Gate,
    restore::RestoreAction,
    rollout::{
        Healing, PauseReason, Purpose, RolloutAction, RolloutState, Split, SplitPhase, Verdict,
        finding::{FindingKind, Obstacle, Rates},
        watch::{PROBATION_MAX, WatchPhase, WatchStep},
    },
    task::TaskExit,
};
use swell_values::{subject::Subject, testing::name, units::Millis};

use super::{
    splits::{SecondDeploy, abort, second_deploy, text},
    warm::{completed, report_old},
};
use crate::{
    monitoring::{diagnosis::Cause, failure_rise::Rise},
    rollout::{
        StageClock,
        watch::testing::{Fault, Watcher, step_under},
    },
    testing::*,
    workload::{
        flag::watch::next_flag_step,
        precedence::{Activity, allows},
    },
};

const WORKER: &str = "[service.worker]\ncommand = ['bin/worker']";

/// Lets the targets run what they are assigned, and the rollouts go on to their next bake.
fn settle(deploy: &mut SecondDeploy) {
    if let Some(rollback) = deploy.world.deployment().rollback {
        deploy.world.drive(rollback);
    }
    if deploy.head().state == RolloutState::RollingBack {
        deploy.world.drive(deploy.id);
    }
    for target in deploy.world.members() {
        let assigned = deploy.world.assigned(target);
        if assigned.as_ref() == Some(&deploy.new) && deploy.beside(target).is_some() {
            report_old(deploy, target, InstanceState::Warm);
        } else {
            deploy.world.report(target, assigned.as_ref(), Progress::Healthy, true);
        }
    }
    let rollout = deploy.world.rollout(deploy.id);
    let is_free = deploy.world.deployment().withdrawal().is_none() && rollout.paused.is_none();
    if rollout.is_interrupted() && is_free {
        deploy.pass();
    }
}

fn name_of(action: &RolloutAction) -> String {
    let RolloutAction::Watch { step, .. } = action else { panic!("not a step of the watch") };
    match step {
        WatchStep::Withdraw(_) => "withdraw".to_owned(),
        WatchStep::Return(finding) => format!("return({})", finding.kind.name()),
        WatchStep::Note(finding) => finding.kind.name().to_owned(),
        step => format!("{step:?}").split('(').next().unwrap().to_lowercase(),
    }
}

/// Takes at most `most` steps, and returns their names.
fn steps(deploy: &mut SecondDeploy, fault: Fault, most: usize) -> String {
    let step = || {
        let step = step_under(&deploy.world.tables, &deploy.world.deployment(), fault)?;
        deploy.world.ok(step.clone());
        settle(deploy);
        Some(name_of(&step))
    };
    Vec::from_iter(std::iter::from_fn(step).take(most)).join(" ")
}

fn all_steps(deploy: &mut SecondDeploy, fault: Fault) -> String {
    steps(deploy, fault, 20)
}

fn finding(deploy: &SecondDeploy) -> FindingKind {
    deploy.world.deployment().watch.unwrap().finding.unwrap().kind
}

/// A rollout to four targets in its first bake, at 5 %, whose file ends with `more`.
fn canary(more: &str) -> SecondDeploy {
    let mut deploy = second_deploy(4, &format!("bake = '10s'\nwaves = [1, '100%']\n{more}"));
    deploy.converge();
    settle(&mut deploy);
    deploy
}

/// A rollout of `file` with a migration, which has just started.
fn migrating(file: &str) -> SecondDeploy {
    let (mut world, plain) = World::with_fleet(4, file);
    let old = world.deployed(1, &plain);
    let text = format!("{file}\nbefore = 'migrate'\n[task.migrate]\ncommand = ['bin/migrate']");
    let new = world.release(2, &PipelineFile::parse(&text).unwrap());
    let id = world.start(&new, Purpose::Deploy).unwrap();
    world.drive(id);
    world.start_run();
    SecondDeploy { world, id, old, new }
}

/// The same in its first bake.
fn migrated(file: &str) -> SecondDeploy {
    let mut deploy = migrating(file);
    let run = deploy.world.runs().pop().unwrap().id;
    deploy.world.end_run(run, TaskExit::Status(0));
    deploy.pass();
    deploy.converge();
    settle(&mut deploy);
    deploy
}

fn in_place_file() -> String {
    let file = text("waves = [1, '100%']\nmax_unavailable = '100%'");
    file.replace("[service.web]", "[service.web]\nstart = 'in-place'")
}

fn in_place() -> SecondDeploy {
    SecondDeploy::in_world(World::with_fleet(4, FILE).0, &in_place_file())
}

/// A release whose predecessor has stopped.
fn cold() -> SecondDeploy {
    let mut deploy = completed(4, "");
    let stop = EnvironmentAction::StopWarmRelease {
        name: name("production"),
        pipeline: name("shop"),
        rollout: deploy.id,
    };
    deploy.world.ok(stop);
    settle(&mut deploy);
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

const CONVICTION: &str = "withdraw return(failures-ended) withdraw rollback";

#[test]
fn release_whose_failures_end_and_return_with_it_is_rolled_back_without_a_hold() {
    for fault in [Fault::Release, Fault::Hang] {
        let mut deploy = completed(4, "");
        assert_eq!(all_steps(&mut deploy, Fault::None), "finish");
        assert_eq!(steps(&mut deploy, fault, 1), "withdraw");
        assert_eq!(deploy.traffic(), "0%");
        assert_eq!(steps(&mut deploy, fault, 1), "return(failures-ended)");
        assert_eq!(deploy.traffic(), "100%");
        assert_eq!(all_steps(&mut deploy, fault), "withdraw rollback finish");

        let deployment = deploy.world.deployment();
        assert_eq!(deployment.quarantined[0].rollout, deploy.id);
        assert_eq!(deployment.stable, Some(deploy.old));
        assert_eq!(deployment.hold, None);
    }
}

#[test]
fn canary_that_harms_the_old_release_or_a_callee_is_rolled_back() {
    for fault in [Fault::Flood, Fault::CalleeFlood] {
        let mut deploy = canary("");
        assert_eq!(steps(&mut deploy, fault, 4), CONVICTION);
        assert_eq!(deploy.head().state, RolloutState::RolledBack);
    }
}

#[test]
fn rollout_waits_for_a_withdrawal_and_then_repeats_its_bake() {
    let mut deploy = canary("");
    let bake = deploy.head().step;
    steps(&mut deploy, Fault::Outage, 1);
    assert_eq!(deploy.world.drive(deploy.id), "withdrawal");

    assert_eq!(all_steps(&mut deploy, Fault::Outage), "deepen return(elsewhere)");
    assert_eq!(deploy.head().step, bake);
    assert_eq!(deploy.head().pending, [Gate::Analysis]);
    assert_eq!(deploy.traffic(), "5%");
}

#[test]
fn wait_for_the_targets_after_a_withdrawal_does_not_count_as_bake() {
    let mut deploy = canary("");
    steps(&mut deploy, Fault::Outage, 2);
    let end = step_under(&deploy.world.tables, &deploy.world.deployment(), Fault::Outage);
    deploy.world.ok(end.unwrap());
    let mut clock = StageClock::default();
    clock.elapsed(&deploy.head(), Millis(0));
    let late = deploy.head().watched_for(clock.elapsed(&deploy.head(), Millis(60_000)));

    settle(&mut deploy);
    assert_eq!(deploy.head().gate, Gate::Bake);
    assert_eq!(clock.elapsed(&deploy.head(), Millis(60_000)), Millis(0));
    assert_eq!(deploy.world.refused(late), "illegal_transition");
}

#[test]
fn time_from_before_a_suspicion_does_not_count_toward_the_repeated_bake() {
    let mut deploy = canary("");
    let late = deploy.head().watched_for(Millis(9000));
    deploy.verdict(Gate::Analysis, Verdict::Suspect).unwrap();
    deploy.world.ok(RolloutAction::Resume { rollout: deploy.id });
    assert_eq!(deploy.world.refused(late), "illegal_transition");
}

#[test]
fn event_says_that_a_withdrawal_stops_the_instances() {
    let mut deploy = completed(4, "");
    steps(&mut deploy, Fault::Leak, 1);
    let deepen = step_under(&deploy.world.tables, &deploy.world.deployment(), Fault::Leak);
    let applied = deploy.world.ok(deepen.unwrap());
    assert_eq!(applied.events[0].kind, EventKind::RolloutTargetsReverted);
}

#[test]
fn instances_that_do_the_harm_give_way_to_the_old_release() {
    let mut deploy = completed(4, "");
    assert_eq!(steps(&mut deploy, Fault::Leak, 2), "withdraw deepen");
    assert_eq!(deploy.world.assigned(0).as_ref(), Some(&deploy.old));
    assert_eq!(steps(&mut deploy, Fault::Leak, 3), "return(failures-ended) withdraw rollback");
    assert_eq!(deploy.world.deployment().recall, None);
}

#[test]
fn outage_and_surge_return_the_users_and_are_tested_at_most_twice() {
    for fault in [Fault::Outage, Fault::Above(30)] {
        let mut deploy = completed(4, "");
        for _ in 0..2 {
            assert_eq!(all_steps(&mut deploy, fault), "withdraw deepen return(elsewhere)");
            assert_eq!(deploy.traffic(), "100%");
            assert_eq!(steps(&mut deploy, Fault::None, 1), "recover");
        }
        assert_eq!(all_steps(&mut deploy, fault), "withdrawals-used");
        assert_eq!(deploy.world.assigned(0).as_ref(), Some(&deploy.new));
    }
}

#[test]
fn two_short_outages_do_not_convict_a_release() {
    let mut deploy = completed(4, "");
    for _ in 0..2 {
        steps(&mut deploy, Fault::Outage, 1);
        assert_eq!(steps(&mut deploy, Fault::None, 2), "return(failures-ended) recover");
    }
    assert_eq!(deploy.traffic(), "100%");
}

#[test]
fn withdrawal_to_a_release_that_does_worse_ends_at_once_and_is_not_repeated() {
    let mut deploy = completed(4, "");
    let fault = Fault::Percent { old: 90, new: 10 };
    let mut watcher = Watcher::default();
    let step = watcher.step(&deploy.world.tables, &deploy.world.deployment(), fault, 60);
    deploy.world.ok(step.unwrap());

    let step = watcher.step(&deploy.world.tables, &deploy.world.deployment(), fault, 15).unwrap();
    assert_eq!(name_of(&step), "return(old-is-worse)");
    deploy.world.ok(step);
    assert_eq!(all_steps(&mut deploy, fault), "");
    assert_eq!(deploy.traffic(), "100%");
}

#[test]
fn users_are_not_withdrawn_from_a_canary_that_works_to_a_release_that_is_down() {
    let mut deploy = canary("");
    assert_eq!(all_steps(&mut deploy, Fault::Percent { old: 90, new: 0 }), "old-is-worse");
    assert_eq!(deploy.traffic(), "5%");
}

#[test]
fn migration_that_blocks_requests_is_named_while_it_runs() {
    let mut deploy = migrating(&text(""));
    assert_eq!(all_steps(&mut deploy, Fault::Outage), "migration-blocks");
    let finding = deploy.world.deployment().watch.unwrap().finding.unwrap();
    assert_eq!(finding.migration.unwrap().name, "migrate");
}

#[test]
fn migration_that_breaks_only_the_old_release_moves_everybody_forward() {
    let mut deploy = migrated(&text(""));
    let fault = Fault::Percent { old: 20, new: 0 };
    assert_eq!(all_steps(&mut deploy, fault), "migration-broke-old moved-forward");

    deploy.world.complete(deploy.id);
    settle(&mut deploy);
    assert_eq!(steps(&mut deploy, Fault::None, 1), "recover");
    assert_eq!(all_steps(&mut deploy, Fault::Percent { old: 20, new: 20 }), "old-did-worse");
}

#[test]
fn migration_that_breaks_both_releases_pauses_the_rollout() {
    let mut deploy = migrated(&text(""));
    assert_eq!(
        all_steps(&mut deploy, Fault::Outage),
        "migration-broke-old withdraw deepen return(migration-broke-both)"
    );
    assert!(matches!(deploy.pause_reason(), Some(PauseReason::NoWayBack(_))));
    assert_eq!(deploy.world.deployment().quarantined, []);
}

#[test]
fn recheck_of_the_previous_version_goes_on_as_a_withdrawal() {
    let mut deploy = completed(4, "");
    assert_eq!(steps(&mut deploy, Fault::Release, 1), "withdraw");
    // Version 0.2.0 had no phase, and kept half of the users on the new release.
    let mut deployment = deploy.world.deployment();
    deployment.watch.as_mut().unwrap().phase = WatchPhase::Watching;
    let Some(Split { phase: SplitPhase::Suspended { trial, .. }, .. }) = &mut deployment.split
    else {
        panic!("{deployment:?}")
    };
    trial.overall.weight = swell_analysis::Weight(500_000);

    let under_load = FailureRate { requests: 400, errors: 160 };
    crate::control_plane::upgrade::rechecks::withdraw(&mut deployment, under_load);
    deploy.world.put(&deployment);
    assert_eq!(deploy.traffic(), "0%");
    assert!(steps(&mut deploy, Fault::None, 1).starts_with("return"));
    assert_eq!(deploy.traffic(), "100%");
}

#[test]
fn page_that_only_one_release_was_asked_for_convicts_neither() {
    let at_new = Fault::Crawler { is_at_new: true };
    let mut deploy = completed(4, "");
    let twice = "withdraw return(too-few-requests) ".repeat(2);
    assert_eq!(all_steps(&mut deploy, at_new), twice + "withdrawals-used");

    let mut deploy = in_place();
    deploy.world.complete(deploy.id);
    assert_eq!(steps(&mut deploy, at_new, 2), "goback goforward");
    assert_eq!(deploy.world.deployment().quarantined, []);

    let mut deploy = migrated(&text(""));
    assert_eq!(all_steps(&mut deploy, Fault::Crawler { is_at_new: false }), "migration-broke-old");
}

#[test]
fn old_release_that_did_worse_is_tried_again_once_the_new_one_fails_more() {
    let mut deploy = completed(4, "");
    let mut deployment = deploy.world.deployment();
    let old = FailureRate { requests: 100, errors: 20 };
    deployment.watch.as_mut().unwrap().old_is_worse = Some(Rates { old, ..Rates::default() });
    deploy.world.put(&deployment);

    assert_eq!(all_steps(&mut deploy, Fault::Percent { old: 20, new: 20 }), "old-did-worse");
    assert_eq!(steps(&mut deploy, Fault::Release, 5), format!("reconsider {CONVICTION}"));
}

/// Requests the deploy of a third release.
fn push_again(deploy: &mut SecondDeploy) {
    let release = deploy.world.release(3, &PipelineFile::parse(&text("")).unwrap());
    deploy.world.ok(RolloutAction::Create {
        environment: name("production"),
        release,
        purpose: Purpose::Deploy,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    });
}

#[test]
fn deploy_waits_until_the_failures_have_had_time_to_come_back() {
    for (fault, expected) in [(Fault::Release, "withdraw"), (Fault::Silence, "recover")] {
        let mut deploy = completed(4, "");
        assert_eq!(steps(&mut deploy, Fault::Release, 2), "withdraw return(failures-ended)");
        push_again(&mut deploy);
        let is_free = |deploy: &SecondDeploy| allows(&deploy.world.deployment(), Activity::Deploy);
        assert!(!is_free(&deploy));
        assert_eq!(steps(&mut deploy, fault, 1), expected);
        assert_eq!(is_free(&deploy), fault == Fault::Silence);
    }
}

#[test]
fn release_that_floods_after_a_harmless_migration_is_still_rolled_back() {
    let mut deploy = migrated(&text(""));
    let expected = format!("migration-broke-old {CONVICTION}");
    assert_eq!(steps(&mut deploy, Fault::Flood, 5), expected);
}

#[test]
fn outage_long_after_a_migration_is_not_put_down_to_it() {
    let mut deploy = migrated(&text(""));
    let mut watcher = Watcher::default();
    let mut step = |deploy: &mut SecondDeploy, fault| {
        let step = watcher.step(&deploy.world.tables, &deploy.world.deployment(), fault, 60)?;
        Some(name_of(&step))
    };
    assert_eq!(step(&mut deploy, Fault::None), None);
    assert_eq!(step(&mut deploy, Fault::Outage).unwrap(), "withdraw");
}

#[test]
fn rollback_that_makes_things_worse_ends_the_quarantine_and_is_undone_by_the_first_remedy() {
    let mut deploy = completed(4, "");
    let fault = Fault::Percent { old: 60, new: 0 };
    let mut watcher = Watcher::default();
    watcher.step(&deploy.world.tables, &deploy.world.deployment(), fault, 10);
    deploy.ask_rollback(deploy.old.clone());
    settle(&mut deploy);
    assert!(deploy.world.deployment().is_quarantined(&deploy.new));

    let step = watcher.step(&deploy.world.tables, &deploy.world.deployment(), fault, 60);
    deploy.world.ok(step.unwrap());
    assert!(!deploy.world.deployment().is_quarantined(&deploy.new));
    deploy.world.fail_requests();
    assert_eq!(deploy.world.diagnosis().causes[0], Cause::RollbackMadeWorse(deploy.new.clone()));
    deploy.world.start(&deploy.new, Purpose::Deploy).unwrap();
}

#[test]
fn release_in_place_goes_back_if_failures_jump_during_its_rollout_or_after_it() {
    let mut baking = in_place();
    baking.converge();
    let mut ended = in_place();
    ended.world.complete(ended.id);

    for mut deploy in [baking, ended] {
        assert_eq!(all_steps(&mut deploy, Fault::Release), "goback finish");
        assert!(deploy.world.deployment().is_quarantined(&deploy.new));
        assert_eq!(deploy.world.assigned(0), Some(deploy.old));
    }
}

#[test]
fn release_in_place_goes_forward_again_if_that_is_no_better_and_then_stays() {
    let mut deploy = in_place();
    deploy.world.complete(deploy.id);
    assert_eq!(all_steps(&mut deploy, Fault::Outage), "goback goforward");

    deploy.id = deploy.world.deployment().next.unwrap();
    assert_eq!(deploy.world.drive(deploy.id), "deployed");
    assert_eq!(all_steps(&mut deploy, Fault::Outage), "");
    assert_eq!(finding(&deploy), FindingKind::Elsewhere);
    assert_eq!(deploy.world.deployment().stable, Some(deploy.new));
}

#[test]
fn release_in_place_whose_migration_may_have_changed_the_data_is_only_paused() {
    let mut deploy = migrated(&in_place_file());
    assert_eq!(all_steps(&mut deploy, Fault::Release), "data-changed");
    assert!(matches!(deploy.pause_reason(), Some(PauseReason::NoWayBack(_))));
    assert_eq!(deploy.world.assigned(0), Some(deploy.new));
}

#[test]
fn release_on_probation_is_withdrawn_although_the_old_one_has_stopped() {
    let mut deploy = cold();
    assert_eq!(all_steps(&mut deploy, Fault::Silence), "");
    assert_eq!(steps(&mut deploy, Fault::Release, 4), CONVICTION);
    assert_eq!(deploy.world.deployment().stable, Some(deploy.old));
}

#[test]
fn probation_ends_with_enough_users_or_after_three_days() {
    for (fault, later) in [(Fault::None, Millis(0)), (Fault::Silence, PROBATION_MAX)] {
        let mut deploy = cold();
        let mut deployment = deploy.world.deployment();
        let until = deployment.watch.as_mut().unwrap().probation_until.as_mut().unwrap();
        until.0 -= later.0;
        deploy.world.put(&deployment);

        assert_eq!(all_steps(&mut deploy, fault), "finish");
        assert_eq!(all_steps(&mut deploy, Fault::Release), "");
    }
}

#[test]
fn obstacle_leaves_the_users_where_they_are_whoever_proposes_a_step() {
    let free = completed(4, "");
    let step = step_under(&free.world.tables, &free.world.deployment(), Fault::Release).unwrap();
    for (keys, obstacle) in [
        ("irreversible = true", Obstacle::Irreversible),
        ("analysis.mode = 'shadow'", Obstacle::Shadow),
    ] {
        let mut deploy = completed(4, keys);
        deploy.world.refused(step.clone());
        all_steps(&mut deploy, Fault::Release);
        assert_eq!(finding(&deploy), FindingKind::Untested(obstacle));
        assert_eq!(deploy.traffic(), "100%");
    }
}

#[test]
fn no_withdrawal_goes_on_while_a_machine_is_away_unless_it_is_lost() {
    let mut deploy = completed(4, "");
    steps(&mut deploy, Fault::Outage, 1);
    deploy.world.connect(1, &[0, 2, 3].into());
    assert_eq!(all_steps(&mut deploy, Fault::Outage), "return(machine)");

    deploy.world.ok(FleetAction::DeclareLost { targets: [1].into() });
    assert_eq!(steps(&mut deploy, Fault::Release, 1), "withdraw");
}

#[test]
fn withdrawal_outlasts_the_warm_time_until_a_promotion_ends_the_watch() {
    let mut deploy = completed(4, "");
    steps(&mut deploy, Fault::Outage, 2);
    let rollout = deploy.id;
    let pipeline = name("shop");
    deploy.world.ok(EnvironmentAction::StopWarmRelease {
        name: name("production"),
        pipeline,
        rollout,
    });
    assert_eq!(deploy.traffic(), "0%");

    deploy.world.ok(RolloutAction::Promote { rollout, force: false, why: None });
    assert_eq!(deploy.world.assigned(0).as_ref(), Some(&deploy.new));
    assert!(deploy.split().warm_until().is_some());
    assert_eq!(all_steps(&mut deploy, Fault::Release), "");
}

#[test]
fn deploy_waits_for_a_withdrawal_and_stays_queued_behind_its_rollback() {
    let mut deploy = completed(4, "");
    steps(&mut deploy, Fault::Release, 3);
    let next = deploy.world.release(3, &PipelineFile::parse(FILE).unwrap());
    let waiting = deploy.world.start(&next, Purpose::Deploy).unwrap();
    assert_eq!(deploy.world.rollout(waiting).state, RolloutState::Blocked);
    assert_eq!(steps(&mut deploy, Fault::Release, 1), "rollback");
    assert_eq!(deploy.world.deployment().next, Some(waiting));
}

#[test]
fn pause_returns_the_workers_until_a_person_decides() {
    let paused = || {
        let mut deploy = canary(WORKER);
        deploy.verdict(Gate::Analysis, Verdict::Suspect).unwrap();
        settle(&mut deploy);
        deploy
    };
    let mut deploy = paused();
    let changed = deploy.world.wave_targets(deploy.id).min().unwrap();
    assert_eq!(deploy.world.assigned(changed).as_ref(), Some(&deploy.old));

    deploy.world.ok(RolloutAction::Promote { rollout: deploy.id, force: false, why: None });
    assert_eq!(deploy.world.assigned(changed).as_ref(), Some(&deploy.new));
    assert!(deploy.world.judge(deploy.id, Verdict::Pass).is_err(), "its targets are not back");
    settle(&mut deploy);
    assert_eq!(deploy.head().wave, 1);

    let mut deploy = paused();
    deploy.world.ok(abort(deploy.id));
    assert_eq!(deploy.world.assigned(changed).as_ref(), Some(&deploy.old));
    assert_eq!(deploy.world.drive(deploy.id), "rolled-back");
}

#[test]
fn release_that_stays_down_everywhere_is_rolled_back_even_without_requests() {
    let mut deploy = completed(4, "");
    for target in 0..4 {
        assert_eq!(all_steps(&mut deploy, Fault::Silence), "");
        fail_probe(&mut deploy, target, "answered 500");
    }
    assert_eq!(steps(&mut deploy, Fault::Silence, 1), "rollback");
}

#[test]
fn release_whose_probes_time_out_gets_a_minute_to_work_off_its_queue() {
    let mut deploy = completed(4, "");
    (0..4).for_each(|target| fail_probe(&mut deploy, target, "no answer within 1s"));
    let world = &deploy.world;
    let step =
        |seconds| Watcher::default().step(&world.tables, &world.deployment(), Fault::None, seconds);
    assert_eq!(step(50), None);
    assert!(matches!(step(80), Some(RolloutAction::Watch { step: WatchStep::RollBack(_), .. })));

    let mut restarted = world.deployment();
    let at = swell_values::units::Timestamp(world.now.0 - 1000);
    restarted.healing = Some(Healing { at, round: 1, targets: [info(0).name].into() });
    let step = Watcher::default().step(&world.tables, &restarted, Fault::None, 40);
    assert!(step.is_some(), "it hangs again");
}

#[test]
fn restored_cluster_does_not_continue_the_withdrawal_of_its_backup() {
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

    steps(&mut deploy, Fault::Release, 4);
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
    assert_eq!(all_steps(&mut deploy, Fault::Release), "flag");

    deploy.world.ok(change(FlagEdit::Undo));
    assert_eq!(deploy.world.deployment().flag_watch, None);
}
