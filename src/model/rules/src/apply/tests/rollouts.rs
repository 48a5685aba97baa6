//! Tests rollouts that move forward: waves, gates, pauses, what blocks them, and which commands are
//! rejected.

use std::sync::Arc;

use roaring::RoaringBitmap;
use swell_pipeline_file::{PipelineFile, Start};
use swell_records::{
    change::Change,
    event::DataKey,
    fleet::{
        EnvironmentAction, EnvironmentEdit, FleetAction, PolicyLimits,
        chunk::CHUNK_TARGETS,
        observation::{AssignedBy, Progress, ReportOrigin, TargetReports},
    },
    gate::Gate,
    rollout::{
        BlockReason, Purpose, Rollout, RolloutAction, RolloutState, RolloutTargets, Verdict,
    },
    tables::{ReadTables, Tables, key},
};
use swell_values::{
    ids::AgentId,
    testing::name,
    units::{Amount, Millis},
};

use crate::{rollout::planning::planned, testing::*};

const PRODUCTION: &str = "production";

fn freeze(why: &str) -> EnvironmentAction {
    EnvironmentAction::Freeze { name: name(PRODUCTION), why: why.into() }
}

fn with(deploy: &str) -> PipelineFile {
    PipelineFile::parse(&format!(
        "{}{deploy}\n",
        FILE.replace("waves = [1, \"50%\", \"100%\"]\n", "")
    ))
    .unwrap()
}

#[test]
fn canary_goes_wave_by_wave_with_one_event_for_each_transition() {
    let (mut world, file) = World::with_fleet(6, FILE);
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.complete(id);

    let story = world.story();
    let is_state =
        |word: &&str| matches!(*word, "deploying" | "canary-check" | "rolling-out" | "deployed");
    let of_rollout = story.iter().filter_map(|line| line.strip_prefix("rollout/r1 "));
    let states: Vec<_> =
        of_rollout.filter_map(|line| line.split(' ').nth(1)).filter(is_state).collect();
    assert_eq!(states, ["deploying", "canary-check", "rolling-out", "deployed"]);

    let rollout = world.rollout(id);
    assert_eq!(rollout.plan.sizes(), [1, 2, 3]);
    let gates: Vec<_> = rollout.verdicts.iter().map(|record| (record.wave, record.gate)).collect();
    use Gate::*;
    assert_eq!(gates, [(0, Convergence), (0, Bake), (1, Convergence), (1, Bake), (2, Convergence)]);
    assert_eq!((world.deployment().stable, world.deployment().rollout), (Some(release), None));
}

#[test]
fn targets_change_once_in_their_wave_and_only_at_its_start() {
    let (mut world, file) = World::with_fleet(6, FILE);
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    let first = world.wave_targets(id);
    let tell = |targets: &RoaringBitmap| RolloutAction::AssignTargets {
        rollout: id,
        targets: targets.clone(),
        left_out: RoaringBitmap::new(),
    };
    let others = RoaringBitmap::from_iter(0..6) - &first;
    assert_eq!(world.refused(tell(&others)), "illegal_transition");

    let both =
        RolloutAction::AssignTargets { rollout: id, targets: others.clone(), left_out: others };
    assert_eq!(world.refused(both), "illegal_transition");
    assert_eq!(
        world.judge(id, Verdict::Pass).unwrap_err().code(),
        "illegal_transition",
        "nothing was changed"
    );
    assert_eq!(
        world.refused(RolloutAction::Promote { rollout: id, force: true, why: Some("now".into()) }),
        "illegal_transition"
    );

    world.ok(tell(&first));
    assert_eq!(world.refused(tell(&first)), "illegal_transition");
    assert_eq!(
        world.judge(id, Verdict::Pass).unwrap_err().code(),
        "illegal_transition",
        "nothing is healthy"
    );

    world.report(first.min().unwrap(), Some(&release), Progress::Healthy, true);
    world.judge(id, Verdict::Pass).unwrap();
    assert_eq!(world.rollout(id).gate, Gate::Bake);
    let again = RolloutAction::RecordVerdict {
        rollout: id,
        wave: 0,
        step: 0,
        gate: Gate::Convergence,
        verdict: Verdict::Pass,
        evidence: evidence(Verdict::Pass),
    };

    assert_eq!(world.refused(again), "illegal_transition");
    // A passing verdict is out of date if the leader reached it before the failure was known.
    for progress in [Progress::Unhealthy, Progress::Starting] {
        world.report(first.min().unwrap(), Some(&release), progress, false);
        assert_eq!(
            world.judge(id, Verdict::Pass).unwrap_err().code(),
            "illegal_transition",
            "{progress:?}"
        );
    }
    world.report(first.min().unwrap(), Some(&release), Progress::Healthy, true);
    world.judge(id, Verdict::Pass).unwrap();
}

#[test]
fn in_place_change_is_refused_beyond_max_unavailable_or_one_zone() {
    let file = with("strategy = \"rolling\"\nmax_unavailable = 2\nspread = \"zone\"");
    let mut file = file;
    file.service.values_mut().for_each(|service| service.start = Start::InPlace);

    let (mut world, _) = World::with_fleet(6, FILE);
    world.deployed(1, &file);
    let release = world.release(2, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    let tell = |targets: &[u32]| RolloutAction::AssignTargets {
        rollout: id,
        targets: targets.iter().copied().collect(),
        left_out: RoaringBitmap::new(),
    };
    assert_eq!(world.refused(tell(&[0, 2, 4])), "too_many_unavailable");
    assert_eq!(world.refused(tell(&[0, 1])), "too_many_unavailable", "they are of two zones");

    world.ok(tell(&[0, 2]));
    assert_eq!(world.refused(tell(&[4])), "too_many_unavailable");
    world.report(0, Some(&release), Progress::Healthy, true);
    world.ok(tell(&[4]));

    // A target that serves nothing can be changed without counting against `max_unavailable`.
    world.report(1, None, Progress::Unhealthy, false);
    world.ok(tell(&[1]));
    assert_eq!(world.rollout(id).sets.down_before, RoaringBitmap::from_iter([1]));
    world.report(1, Some(&release), Progress::Healthy, true);
    assert!(world.rollout(id).sets.down_before.is_empty(), "from now on its failures are ours");
}

#[test]
fn targets_are_not_changed_while_the_wave_bakes_or_goes_back() {
    let file = with("waves = [2, \"100%\"]");
    let (mut world, _) = World::with_fleet(4, FILE);
    world.deployed(1, &file);
    let release = world.release(2, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    let wave = world.wave_targets(id);
    let first = wave.min().unwrap();
    let late = RoaringBitmap::from([wave.max().unwrap()]);
    let change = |targets: RoaringBitmap, unreachable| RolloutAction::AssignTargets {
        rollout: id,
        targets,
        left_out: unreachable,
    };
    world.ok(change([first].into(), late.clone()));

    let mut aborted = world.clone();
    aborted.ok(RolloutAction::Abort { rollout: id, why: Some("no".into()) });
    assert_eq!(aborted.refused(change(late.clone(), RoaringBitmap::new())), "illegal_transition");
    world.report(first, Some(&release), Progress::Healthy, true);
    world.judge(id, Verdict::Pass).unwrap();
    assert_eq!(world.rollout(id).gate, Gate::Bake);
    assert_eq!(world.refused(change(late, RoaringBitmap::new())), "illegal_transition");
}

#[test]
fn rolling_rollout_expands_with_its_second_batch_and_each_batch_has_its_own_deadline() {
    let (mut world, _) = World::with_fleet(4, FILE);
    let file = with("strategy = \"rolling\"\nmax_unavailable = 1");
    world.deployed(1, &file);
    let release = world.release(2, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    let mut change = |targets: &[u32], unreachable: &[u32]| {
        let targets = targets.iter().copied().collect();
        let unreachable = unreachable.iter().copied().collect();
        world.ok(RolloutAction::AssignTargets { rollout: id, targets, left_out: unreachable });
        let rollout = world.rollout(id);
        world.ok(rollout.watched_for(Millis(5000)));
        rollout
            .sets
            .changed
            .iter()
            .for_each(|target| world.report(target, Some(&release), Progress::Healthy, true));
        (rollout.state, rollout.elapsed)
    };

    assert_eq!(change(&[0], &[]), (RolloutState::Deploying, Millis(0)));
    assert_eq!(change(&[1], &[]), (RolloutState::RollingOut, Millis(0)));
    assert_eq!(
        change(&[], &[3]),
        (RolloutState::RollingOut, Millis(5000)),
        "nothing began to change"
    );
    assert_eq!(change(&[2], &[]), (RolloutState::RollingOut, Millis(0)));
}

#[test]
fn wave_without_a_bake_is_followed_by_the_next_at_once() {
    let (mut world, file) = World::with_fleet(4, &FILE.replace("bake = \"10s\"", "bake = \"0s\""));
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(id);
    world
        .wave_targets(id)
        .iter()
        .for_each(|target| world.report(target, Some(&release), Progress::Healthy, true));
    world.judge(id, Verdict::Pass).unwrap();

    let rollout = world.rollout(id);
    assert_eq!(
        (rollout.wave, rollout.gate, rollout.state),
        (1, Gate::Convergence, RolloutState::RollingOut)
    );
}

#[test]
fn paused_rollout_refuses_steps_until_resumed_or_promoted() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    assert_eq!(world.refused(RolloutAction::Resume { rollout: id }), "illegal_transition");

    world.ok(RolloutAction::Pause { rollout: id, why: Some("lunch".into()) });
    let targets = world.wave_targets(id);
    let tell =
        RolloutAction::AssignTargets { rollout: id, targets, left_out: RoaringBitmap::new() };
    assert_eq!(world.refused(tell), "illegal_transition");

    world.ok(RolloutAction::Resume { rollout: id });
    world.change_wave(id);
    world
        .wave_targets(id)
        .iter()
        .for_each(|target| world.report(target, Some(&release), Progress::Healthy, true));
    world.ok(RolloutAction::Pause { rollout: id, why: Some("tea".into()) });
    assert_eq!(world.judge(id, Verdict::Pass).unwrap_err().code(), "illegal_transition");

    world.ok(RolloutAction::Promote { rollout: id, force: true, why: Some("it is fine".into()) });
    let rollout = world.rollout(id);
    assert!(rollout.paused.is_none() && rollout.state == RolloutState::CanaryCheck);
    assert_eq!(
        world.refused(RolloutAction::RecordElapsed {
            rollout: id,
            wave: 1,
            step: 1,
            clock_starts: 1,
            elapsed: Millis(1)
        }),
        "illegal_transition"
    );

    let watched = RolloutAction::RecordElapsed {
        rollout: id,
        wave: 0,
        step: 1,
        clock_starts: 1,
        elapsed: Millis(5000),
    };
    world.ok(watched.clone());
    world.ok(watched);

    let back = RolloutAction::RecordElapsed {
        rollout: id,
        wave: 0,
        step: 1,
        clock_starts: 1,
        elapsed: Millis(4000),
    };
    assert_eq!(world.refused(back), "illegal_transition");
}

#[test]
fn chunk_in_which_only_former_assignments_change_is_written_once() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    let mut rollout = world.rollout(id);
    let chunk = key(id.0).then(1_u32);
    rollout.before = vec![(Some(release), RoaringBitmap::from([CHUNK_TARGETS]))];
    world.store(rollout.clone());
    assert!(world.get::<RolloutTargets>(chunk.clone()).is_touched(CHUNK_TARGETS));
    assert!(!world.get::<RolloutTargets>(chunk.clone()).is_touched(CHUNK_TARGETS + 1));

    world.tables.delete::<RolloutTargets>(&chunk).unwrap();
    world.store(rollout);
    assert_eq!(
        world.tables.get::<RolloutTargets>(&chunk).unwrap(),
        None,
        "nothing changed, so nothing is written"
    );
}

#[test]
fn rollout_publishes_which_targets_it_plans_and_changes() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(id);

    let chunk = key(id.0).then(0_u32);
    for change in [
        Change::RolloutPlanTargets(Arc::new(world.get(chunk.clone()))),
        Change::RolloutTargets(Arc::new(world.get(chunk))),
    ] {
        assert!(
            world.applied.iter().any(|applied| applied.changes.contains(&change)),
            "{change:?}"
        );
    }
}

#[test]
fn rollout_that_has_not_begun_is_read_from_one_record() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let release = world.release(1, &file);
    world.ok(freeze("holidays"));
    let id = world.start(&release, Purpose::Deploy).unwrap();
    let counted = CountedReads::new(&world.tables);
    let rollout = Rollout::load(&counted, id).unwrap().unwrap();
    assert_eq!((rollout.state, counted.reads()), (RolloutState::Blocked, 1));
}

#[test]
fn second_rollout_waits_and_a_third_replaces_it() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let releases: Vec<_> = (1..=3).map(|number| world.release(number, &file)).collect();
    let ids: Vec<_> =
        releases.iter().map(|release| world.start(release, Purpose::Deploy).unwrap()).collect();
    assert_eq!(world.rollout(ids[1]).state, RolloutState::Canceled, "a newer one takes its place");
    assert_eq!(
        (world.rollout(ids[2]).state, world.deployment().next),
        (RolloutState::Blocked, Some(ids[2]))
    );

    let early = world.plan(ids[2]);
    assert_eq!(world.refused(early.clone()), "held");
    world.complete(ids[0]);
    assert_eq!(world.refused(early), "plan_outdated");

    world.begin(ids[2]);
    assert_eq!(world.rollout(ids[2]).stable.as_ref(), Some(&releases[0]));
    let again = world.plan(ids[2]);
    assert_eq!(world.refused(again), "illegal_transition");
}

#[test]
fn a_freeze_blocks_and_what_waited_is_not_followed_by_something_older() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let old = world.release(1, &file);
    let new = world.release(2, &file);
    assert_eq!(world.refused(freeze(" ")), "invalid");

    world.ok(freeze("holiday"));
    let waits = world.start(&old, Purpose::Deploy).unwrap();
    let blocked = world.rollout(waits).head.blocked;
    assert!(
        matches!(&blocked, Some(BlockReason::Frozen(freeze)) if freeze.why == "holiday"),
        "{blocked:?}"
    );

    let plan = world.plan(waits);
    assert_eq!(world.refused(plan), "frozen");
    world.ok(EnvironmentAction::Unfreeze { name: name(PRODUCTION) });
    let id = world.start(&new, Purpose::Deploy).unwrap();
    assert_eq!(world.rollout(waits).state, RolloutState::Canceled);
    world.complete(id);
    assert_eq!(world.deployment().stable, Some(new));
}

#[test]
fn blocked_rollout_is_canceled_when_its_release_is_quarantined() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let release = world.release(1, &file);
    let first = world.start(&release, Purpose::Deploy).unwrap();
    let second = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(first);
    world.ok(RolloutAction::Abort { rollout: first, why: Some("no".into()) });

    let targets = world.rollout(first).touched();
    world.ok(RolloutAction::RevertTargets { rollout: first, targets });
    super::waits::miss_deadline(&mut world, first);
    world.ok(RolloutAction::FinishRollback { rollout: first, unreachable: RoaringBitmap::new() });
    world.begin(second);
    assert_eq!(
        world.rollout(second).state,
        RolloutState::Canceled,
        "the release is quarantined meanwhile"
    );
    assert_eq!(world.deployment().next, None);
}

#[test]
fn each_wave_waits_is_active_passes_or_fails() {
    use swell_records::rollout::WaveStatus::{Active, Failed, Passed, Waiting};
    let (mut world, file) = World::with_fleet(6, FILE);
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    let waves = |world: &World| [0, 1, 2].map(|wave| world.rollout(id).wave_status(wave));
    assert_eq!(waves(&world), [Active, Waiting, Waiting]);

    world.change_wave(id);
    world
        .wave_targets(id)
        .iter()
        .for_each(|target| world.report(target, Some(&release), Progress::Healthy, true));
    (0..2).for_each(|_| drop(world.judge(id, Verdict::Pass).unwrap()));
    assert_eq!(waves(&world), [Passed, Active, Waiting]);

    let mut failed = world.clone();
    let mut aborted = world.clone();
    failed.judge(id, Verdict::Fail).unwrap();
    assert_eq!(waves(&failed), [Passed, Failed, Waiting]);

    aborted.ok(RolloutAction::Abort { rollout: id, why: Some("no".into()) });
    assert_eq!(waves(&aborted), [Passed, Waiting, Waiting]);
    world.complete(id);
    assert_eq!(waves(&world), [Passed; 3]);
}

#[test]
fn wave_of_an_irreversible_release_is_failed_only_until_a_person_goes_on() {
    use swell_records::rollout::WaveStatus::{Active, Failed, Passed};
    let (mut world, file) = World::with_fleet(6, &format!("{FILE}irreversible = true\n"));
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    let first = |world: &World| world.rollout(id).wave_status(0);
    world.change_wave(id);
    world.judge(id, Verdict::Fail).unwrap();
    assert_eq!(first(&world), Failed);

    let mut resumed = world.clone();
    let mut aborted = world.clone();
    aborted.ok(RolloutAction::Abort { rollout: id, why: None });
    assert_eq!(first(&aborted), Failed);

    resumed.ok(RolloutAction::Resume { rollout: id });
    assert_eq!(first(&resumed), Active);
    resumed.ok(RolloutAction::Pause { rollout: id, why: None });
    assert_eq!(first(&resumed), Active);

    world.ok(RolloutAction::Promote { rollout: id, force: true, why: Some("known".into()) });
    assert_eq!(first(&world), Active);
    world
        .wave_targets(id)
        .iter()
        .for_each(|target| world.report(target, Some(&release), Progress::Healthy, true));
    world.complete(id);
    assert_eq!(first(&world), Passed);
}

#[test]
fn policy_limits_hold_whatever_strategy_the_file_names() {
    let (mut world, _) = World::with_fleet(10, FILE);
    let policy = PolicyLimits {
        min_bake: Some(Millis(60_000)),
        max_first_wave: Some(Amount::Count(1)),
        pause_inconclusive: false,
        ..PolicyLimits::default()
    };
    let zero = PolicyLimits { max_first_wave: Some(Amount::Count(0)), ..policy.clone() };
    let create = |policy| EnvironmentAction::Create {
        name: name("strict"),
        selector: Default::default(),
        policy,
    };
    assert_eq!(world.refused(create(zero)), "invalid");

    world.ok(create(policy.clone()));
    assert_eq!(world.refused(create(policy)), "exists");
    for deploy in ["strategy = \"rolling\"", "waves = [\"50%\", \"100%\"]", "waves = [1, \"100%\"]"]
    {
        let text =
            FILE.replace("production", "strict").replace("waves = [1, \"50%\", \"100%\"]\n", "");
        let file = PipelineFile::parse(&format!("{text}{deploy}\n")).unwrap();
        let release = world.release(deploy.len() as u8, &file);
        let planned = planned(&world.tables, &name("strict"), &release, Purpose::Deploy).unwrap();
        assert_eq!(planned.plan.waves[0].targets.len(), 1, "{deploy}");
        assert!(
            planned.plan.waves.len() > 1
                && planned.settings.bake == Millis(60_000)
                && planned.settings.canary,
            "{deploy}"
        );
    }
}

#[test]
fn policy_changes_no_plan_whose_first_wave_is_within_it() {
    for (most, deploy, first, canary) in
        [(5, "waves = [1, \"100%\"]", 1, true), (10, "strategy = \"rolling\"", 10, false)]
    {
        let (mut world, _) = World::with_fleet(10, FILE);
        let edit = EnvironmentEdit {
            max_first_wave: Some(Amount::Count(most)),
            ..EnvironmentEdit::default()
        };
        world.ok(EnvironmentAction::Edit { name: name(PRODUCTION), edit });
        let release = world.release(1, &with(deploy));
        let planned = planned(&world.tables, &name(PRODUCTION), &release, Purpose::Deploy).unwrap();
        assert_eq!(
            (planned.plan.waves[0].targets.len(), planned.settings.canary),
            (first, canary),
            "{deploy}"
        );
    }
}

#[test]
fn redeploy_of_the_same_release_waits_for_reports_that_answer_it() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let release = world.deployed(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(id);
    assert!(
        world.rollout(id).sets.healthy.is_empty(),
        "what they said before is not about this rollout"
    );
    world
        .wave_targets(id)
        .iter()
        .for_each(|target| world.report(target, Some(&release), Progress::Healthy, true));
    assert_eq!(world.rollout(id).sets.healthy, world.rollout(id).sets.changed);
}

#[test]
fn batch_of_reports_is_one_event_per_rollout() {
    let (mut world, file) = World::with_fleet(20, FILE);
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(id);

    let mut rollout = world.rollout(id);
    rollout.sets.changed = RoaringBitmap::from_iter(0..20);
    world.store(rollout);
    let report = swell_records::fleet::observation::Report {
        pipeline: name("shop"),
        environment: "production".parse().unwrap(),
        release: Some(release),
        assigned_by: Some(AssignedBy::Change(id)),
        progress: Progress::Healthy,
        serving: true,
        instances: Vec::new(),
        failure: None,
        switch: None,
    };

    let reports: Vec<_> = (0..5000).map(|number| (number % 20, report.clone())).collect();
    let action = world.reports(reports.clone());
    let events = world.ok(action).events;
    assert_eq!(events.len(), 1, "one for the rollout");
    assert_eq!(events[0].data[&DataKey::Healthy], "20");
    assert_eq!(world.rollout(id).sets.healthy.len(), 20);

    let action = world.reports(reports);
    let events = world.ok(action).events;
    assert_eq!(events.len(), 0, "nothing new");
    let stranger = world.reports(vec![(20, report.clone())]);
    assert_eq!(world.refused(stranger), "invalid");
    let too_many = world.reports(vec![(0, report); 10_001]);
    assert_eq!(world.refused(too_many), "invalid");
}

#[test]
fn report_that_is_not_newer_for_its_agent_changes_nothing() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(id);

    let report = |progress| swell_records::fleet::observation::Report {
        pipeline: name("shop"),
        environment: "production".parse().unwrap(),
        release: Some(release.clone()),
        assigned_by: Some(AssignedBy::Change(id)),
        progress,
        serving: true,
        instances: Vec::new(),
        failure: None,
        switch: None,
    };

    let by = |agent: &str, incarnation, sequence, progress| {
        let origin = ReportOrigin { agent: AgentId(agent.to_owned()), incarnation, sequence };
        FleetAction::RecordReports {
            targets: vec![TargetReports { target: 0, origin, reports: vec![report(progress)] }],
        }
    };
    world.ok(by("a", 1, 7, Progress::Healthy));
    for late in [
        by("a", 1, 6, Progress::Failed),
        by("a", 1, 7, Progress::Failed),
        by("a", 0, 99, Progress::Failed),
    ] {
        world.ok(late);
        let rollout = world.rollout(id);
        assert!(
            rollout.sets.healthy.contains(0) && rollout.sets.failed.is_empty(),
            "{:?}",
            rollout.sets
        );
    }

    world.ok(by("a", 2, 1, Progress::Failed));
    assert!(
        world.rollout(id).sets.failed.contains(0),
        "an agent that was started again says newer things"
    );
    world.ok(by("b", 1, 1, Progress::Healthy));
    assert!(world.rollout(id).sets.healthy.contains(0), "another agent took its place");
}
