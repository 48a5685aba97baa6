//! Tests the verdicts that the leader derives from users' requests, as gateways record them.

use swell_analysis::{Arm, Finding, Outcome, Recorder, Symptom, Totals, User};
use swell_records::{
    domain::DomainAction,
    failing_requests::{FailingRequests, RequestFault},
    fleet::{EnvironmentAction, EnvironmentEdit, FleetAction},
    gate::Gate,
    health::HealthState,
    rollout::{
        Disturbance, Evidence, PauseReason, RolloutAction, RolloutState, Verdict, state::BakeFit,
    },
};
use swell_values::{
    ids::{GatewayId, ReleaseId},
    service::ServedServices,
    testing::name,
    units::Millis,
};
use swell_wire::routing::traffic::{
    RecentTotals, RecentTraffic, TrialKey, TrialReport, TrialTraffic,
};

use super::splits::{SecondDeploy, abort, baking, text};
use super::watch::switched;
use crate::{
    monitoring::{
        diagnosis::{Cause, Suspicion, WayBack},
        failing_requests,
        health::DeploymentHealth,
    },
    rollout::checks::{GatewaySilence, Readings, early_end, next_check},
    testing::*,
};

const GOOD: Outcome = Outcome { failed: false, latency_us: Some(50_000) };
const FAILED: Outcome = Outcome { failed: true, ..GOOD };

/// The requests at a gateway. Each user sends a request now and then, and the old release always
/// succeeds.
#[derive(Clone, Copy)]
struct Load {
    per_second: u64,
    users: u64,
    /// The new release's response to its nth request.
    new: fn(u64) -> Outcome,
}

const FINE: Load = Load { per_second: 400, users: 100_000, new: |_| GOOD };
const HALF_FAIL: Load = Load { new: |number| if number % 2 == 0 { FAILED } else { GOOD }, ..FINE };
const IDLE: Load = Load { per_second: 1, ..FINE };

/// Too few users for the sequential test to reach a verdict: only two of forty get the canary.
const FEW_USERS_FAIL: Load = Load { users: 40, ..HALF_FAIL };

/// The gateway's report after `seconds` of the current round.
fn recorded(deploy: &SecondDeploy, load: Load, seconds: u64) -> TrialReport {
    let split = deploy.split();
    let at = split.at_gateway("");
    let mut report = TrialReport {
        service: "shop/production/web".parse().unwrap(),
        rollout: split.rollout,
        round: split.rounds,
        region: None,
        watched: Millis(0),
        is_fuse_blown: false,
        assets: Default::default(),
        report: Default::default(),
    };

    let Some(round) = at.round else { return report };
    let mut baseline = Totals::default();
    (0..load.per_second * 10).for_each(|_| baseline.record(GOOD));
    let mut recorder = Recorder::new(at.shares, round.limits, round.warm_up.0, baseline, 0);
    let mut to_new = 0;
    for request in 0..load.per_second * seconds {
        // Users are spread evenly over the split, and come in a scattered order.
        let user = User(request * 7919 % load.users * (1_000_000 / load.users));
        let is_new = at.shares.arm(user) == Arm::New;
        to_new += u64::from(is_new);
        recorder.record(
            user,
            if is_new { (load.new)(to_new) } else { GOOD },
            request * 1000 / load.per_second,
        );
    }
    report.watched = Millis::from_secs(seconds);
    report.report = recorder.report();
    report
}

/// The leader's readings after `seconds`, if `report` from the gateway `edge` is its only report.
fn readings(deploy: &SecondDeploy, report: &TrialReport, seconds: u64) -> Readings {
    let key = TrialKey::of(&deploy.world.deployment()).unwrap();
    let mut traffic = TrialTraffic::default();
    traffic.add(&key, &GatewayId("edge".into()), "edge", report);
    let mut silence = GatewaySilence::default();
    let mut read = |now| {
        silence
            .reading(&deploy.world.tables, &deploy.split(), key.clone(), traffic.clone(), now)
            .unwrap()
    };
    read(Millis(0));
    Readings { traffic: Some(read(Millis::from_secs(seconds))), ..Readings::default() }
}

pub(super) fn action(
    deploy: &SecondDeploy,
    readings: &Readings,
    seconds: u64,
) -> Option<RolloutAction> {
    next_check(&deploy.world.tables, &deploy.head(), Millis::from_secs(seconds), readings).unwrap()
}

/// The verdict that is due after `seconds`, which the rules must accept.
pub(super) fn concluded(
    deploy: &SecondDeploy,
    readings: &Readings,
    seconds: u64,
) -> Option<(Verdict, Evidence)> {
    let action = action(deploy, readings, seconds)?;
    deploy.world.clone().ok(action.clone());
    let RolloutAction::RecordVerdict { verdict, evidence, .. } = action else {
        panic!("{action:?}")
    };
    Some((verdict, evidence))
}

/// The verdict after `seconds` of `load`, with the judge's finding.
fn judged(deploy: &SecondDeploy, load: Load, seconds: u64) -> Option<(Verdict, Finding)> {
    match concluded(deploy, &readings(deploy, &recorded(deploy, load, seconds), seconds), seconds)?
    {
        (verdict, Evidence::Traffic(traffic)) => Some((verdict, traffic.assessment.finding)),
        other => panic!("{other:?}"),
    }
}

fn register(deploy: &mut SecondDeploy, name: &str, serves: ServedServices) {
    deploy.world.ok(FleetAction::RegisterGateway {
        id: GatewayId(name.into()),
        name: name.into(),
        serves,
    });
}

#[test]
fn good_release_passes_at_the_end_of_its_bake_and_not_before() {
    let deploy = baking("");
    assert_eq!(
        [9, 10].map(|seconds| judged(&deploy, FINE, seconds)),
        [None, Some((Verdict::Pass, Finding::Fine))]
    );
}

#[test]
fn bake_counts_from_when_gateways_applied_the_weight() {
    let deploy = baking("");
    assert_eq!(action(&deploy, &readings(&deploy, &recorded(&deploy, FINE, 9), 15), 15), None);
}

#[test]
fn release_that_fails_requests_or_is_slower_fails_long_before_its_bake_ends() {
    let deploy = baking("bake = '1m'");
    assert_eq!(
        judged(&deploy, HALF_FAIL, 5),
        Some((Verdict::Fail, Finding::Worse(Symptom::Errors)))
    );
    let slow = Load { new: |_| Outcome { latency_us: Some(150_000), ..GOOD }, ..FINE };
    assert_eq!(judged(&deploy, slow, 40), Some((Verdict::Fail, Finding::Worse(Symptom::Latency))));
}

#[test]
fn comparison_with_the_past_starts_a_withdrawal_or_else_asks_a_person() {
    assert!(begins_withdrawal(HALF_FAIL, 5));

    // While a target is away, nobody is withdrawn.
    let mut deploy = switched();
    deploy.world.connect(1, &[0, 1, 2].into());
    assert_eq!(
        judged(&deploy, HALF_FAIL, 5),
        Some((Verdict::Inconclusive, Finding::Worse(Symptom::Errors)))
    );
    assert_eq!(judged(&deploy, FINE, 10), Some((Verdict::Pass, Finding::Fine)));
}

#[test]
fn release_that_looks_worse_without_proof_is_watched_for_another_minute_and_then_suspect() {
    let deploy = baking("");
    let suspect = Some((Verdict::Suspect, Finding::Suspect(Symptom::Errors)));
    assert_eq!(
        [10, 69, 70].map(|seconds| judged(&deploy, FEW_USERS_FAIL, seconds)),
        [None, None, suspect]
    );
}

#[test]
fn threshold_judge_looks_once_at_the_end_of_the_bake_and_rolls_back() {
    let deploy = baking("bake = '30s'\nanalysis = { judge = 'threshold' }");
    let failed = Some((Verdict::Fail, Finding::Suspect(Symptom::Errors)));
    assert_eq!([29, 30].map(|seconds| judged(&deploy, HALF_FAIL, seconds)), [None, failed]);
}

#[test]
fn release_with_too_few_requests_proceeds_unjudged_unless_the_file_asks_for_a_pause() {
    for (line, verdict) in
        [("", Verdict::Pass), ("analysis = { inconclusive = 'pause' }", Verdict::Inconclusive)]
    {
        assert_eq!(
            judged(&baking(line), IDLE, 10),
            Some((verdict, Finding::TooFewRequests)),
            "{line}"
        );
    }
}

#[test]
fn release_that_plainly_fails_its_few_users_does_not_pass_unjudged() {
    let load = Load { per_second: 1, ..HALF_FAIL };
    assert_eq!(judged(&switched(), load, 10), None);
    assert!(begins_withdrawal(load, 70));
}

/// Whether `seconds` of `load` after a blue-green switch move the users back.
fn begins_withdrawal(load: Load, seconds: u64) -> bool {
    let mut deploy = switched();
    let readings = readings(&deploy, &recorded(&deploy, load, seconds), seconds);
    deploy.world.ok(action(&deploy, &readings, seconds).unwrap());
    deploy.traffic() == "0%"
}

/// The action after `seconds` in which each release got `requests`, and one of them failed all.
fn after_requests(
    deploy: &SecondDeploy,
    requests: u64,
    is_new_bad: bool,
    seconds: u64,
) -> Option<RolloutAction> {
    let mut report = recorded(deploy, Load { per_second: 0, ..FINE }, seconds);
    let shares = deploy.split().at_gateway("").shares;
    let mut recorder = Recorder::new(shares, Default::default(), 0, Totals::default(), 0);
    for number in 0..requests {
        let at = number * seconds * 1000 / requests;
        recorder.record(User(number), Outcome { failed: is_new_bad, ..GOOD }, at);
        let control = User(u64::from(shares.weight.0) + number);
        recorder.record(control, Outcome { failed: !is_new_bad, ..GOOD }, at);
    }
    report.report = recorder.report();
    action(deploy, &readings(deploy, &report, seconds), seconds)
}

#[test]
fn fix_for_an_outage_ends_its_bake_at_the_minimum_and_must_show_itself_again_in_the_next() {
    let mut deploy = baking("bake = '1h'");
    let edit = swell_records::fleet::EnvironmentEdit {
        min_bake: Some(Millis::from_secs(30)),
        ..Default::default()
    };
    let name = deploy.head().environment;
    deploy.world.ok(swell_records::fleet::EnvironmentAction::Edit { name, edit });
    assert_eq!(after_requests(&deploy, 20, false, 29), None);

    deploy.world.ok(after_requests(&deploy, 20, false, 30).unwrap());
    assert_eq!(deploy.head().step_duration(), Millis::from_secs(30));
    deploy.pass();
    deploy.converge();
    assert_eq!(deploy.head().step_duration(), Millis::from_secs(3600));
}

#[test]
fn one_client_that_retries_a_broken_request_is_no_outage() {
    let deploy = baking("bake = '1h'");
    let shares = deploy.split().at_gateway("").shares;
    let control = |number| User(u64::from(shares.weight.0) + number);
    let mut recorder = Recorder::new(shares, Default::default(), 0, Totals::default(), 0);
    for second in 0..30 {
        recorder.record(User(second), GOOD, second * 1000);
        recorder.record(control(second), GOOD, second * 1000);
        (0..5).for_each(|_| recorder.record(control(0), FAILED, second * 1000));
    }

    let report = TrialReport { report: recorder.report(), ..recorded(&deploy, FINE, 30) };
    assert_eq!(action(&deploy, &readings(&deploy, &report, 30), 30), None);
}

/// A bake of up to five minutes that ends by evidence.
fn baking_by_evidence(fit: Option<BakeFit>) -> SecondDeploy {
    let mut deploy = baking("bake = '5m'\ntraffic = ['12%', '50%']");
    let mut rollout = deploy.world.rollout(deploy.id);
    rollout.settings.fit = fit;
    rollout.settings.ends_by_evidence = true;
    deploy.world.store(rollout);
    deploy
}

fn end_after(deploy: &SecondDeploy, load: Load, seconds: u64) -> Option<RolloutAction> {
    let readings = readings(deploy, &recorded(deploy, load, seconds), seconds);
    let elapsed = Millis::from_secs(seconds);
    early_end(&deploy.world.tables, &deploy.head(), elapsed, readings.traffic.as_ref()).unwrap()
}

#[test]
fn quiet_bake_ends_after_half_a_minute_unless_a_request_has_failed() {
    let mut deploy = baking_by_evidence(Some(BakeFit::Quiet));
    assert_eq!(end_after(&deploy, IDLE, 20), None);
    let one_failure = Load { new: |number| if number == 1 { FAILED } else { GOOD }, ..IDLE };
    assert_eq!(end_after(&deploy, one_failure, 60), None);

    let end = end_after(&deploy, IDLE, 30).unwrap();
    deploy.world.ok(end);
    assert_eq!(deploy.head().step_duration(), Millis::from_secs(32));
    assert_eq!(end_after(&deploy, IDLE, 31), None);
    assert_eq!(judged(&deploy, IDLE, 32), Some((Verdict::Pass, Finding::TooFewRequests)));
}

#[test]
fn doubt_that_arises_after_a_bake_was_shortened_gets_the_whole_bake() {
    let mut deploy = baking_by_evidence(None);
    let end = end_after(&deploy, FINE, 60).unwrap();
    deploy.world.ok(end);
    let doubtful = Load { per_second: 20, users: 16, ..HALF_FAIL };
    assert_eq!(judged(&deploy, doubtful, 200), None);
    assert_eq!(judged(&deploy, doubtful, 300).unwrap().0, Verdict::Suspect);
}

#[test]
fn busy_bake_ends_after_a_minute_and_a_thousand_requests_and_a_set_bake_never_early() {
    let deploy = baking_by_evidence(None);
    let load = Load { per_second: 10, ..FINE };
    assert_eq!(end_after(&deploy, FINE, 40), None);
    assert!(end_after(&deploy, FINE, 60).is_some());
    assert_eq!(end_after(&deploy, load, 80), None);
    assert!(end_after(&deploy, load, 120).is_some());

    assert_eq!(end_after(&baking("bake = '5m'"), FINE, 120), None);
}

#[test]
fn bake_lasts_while_all_requests_have_failed() {
    let mut deploy = baking_by_evidence(Some(BakeFit::Quiet));
    assert_eq!(after_requests(&deploy, 2, true, 400), None);
    deploy.world.ok(after_requests(&deploy, 3, true, 500).unwrap());
    assert_eq!(deploy.traffic(), "0%");
}

#[test]
fn failures_of_earlier_bakes_count_until_they_have_paused_the_rollout() {
    let mut deploy = baking("analysis = { inconclusive = 'pause' }");
    // Two requests reach the new release in each bake.
    let rare = Load { per_second: 1, users: 20, new: |_| FAILED };

    for expected in [Verdict::Inconclusive, Verdict::Suspect, Verdict::Inconclusive] {
        let report = TrialReport { watched: Millis::from_secs(70), ..recorded(&deploy, rare, 40) };
        let readings = readings(&deploy, &report, 70);
        assert_eq!(concluded(&deploy, &readings, 70).unwrap().0, expected);

        deploy.world.ok(action(&deploy, &readings, 70).unwrap());
        deploy.world.ok(RolloutAction::Resume { rollout: deploy.id });
    }
}

#[test]
fn bake_goes_on_while_enough_requests_may_still_come() {
    let deploy = baking("");
    let load = Load { per_second: 40, ..FINE };
    assert_eq!(
        [10, 30].map(|seconds| judged(&deploy, load, seconds)),
        [None, Some((Verdict::Pass, Finding::Fine))]
    );
}

#[test]
fn shadow_mode_records_that_a_release_is_worse_and_lets_it_pass() {
    let deploy = baking("analysis = { mode = 'shadow' }");
    assert_eq!(
        judged(&deploy, HALF_FAIL, 5),
        Some((Verdict::Pass, Finding::Worse(Symptom::Errors)))
    );
    let blown = TrialReport { is_fuse_blown: true, ..recorded(&deploy, FINE, 1) };
    assert_eq!(
        (deploy.split().has_fuse, action(&deploy, &readings(&deploy, &blown, 1), 1)),
        (false, None)
    );
}

#[test]
fn environment_that_demands_a_verdict_overrides_shadow_mode_and_pauses_without_traffic() {
    let (mut world, _) = World::with_fleet(4, FILE);
    let edit = EnvironmentEdit { pause_inconclusive: Some(true), ..EnvironmentEdit::default() };
    world.ok(EnvironmentAction::Edit { name: name("production"), edit });
    let mut deploy = SecondDeploy::in_world(world, &text("analysis = { mode = 'shadow' }"));
    deploy.converge();
    assert_eq!(
        judged(&deploy, HALF_FAIL, 5),
        Some((Verdict::Fail, Finding::Worse(Symptom::Errors)))
    );
    assert_eq!(judged(&deploy, IDLE, 10), Some((Verdict::Inconclusive, Finding::TooFewRequests)));
}

#[test]
fn silent_gateway_holds_up_a_pass_and_is_named_but_does_not_hold_up_a_failure() {
    let mut deploy = baking("");
    register(&mut deploy, "edge", ServedServices::All);
    register(&mut deploy, "elsewhere", ServedServices::Environments([name("staging")].into()));
    assert_eq!(
        judged(&deploy, FINE, 10),
        Some((Verdict::Pass, Finding::Fine)),
        "the other one does not serve it"
    );

    register(&mut deploy, "mute", ServedServices::All);
    assert_eq!(judged(&deploy, FINE, 19), None);
    let silent = Evidence::GatewaysSilent { names: vec!["mute".into()], count: 1 };
    let late = readings(&deploy, &recorded(&deploy, FINE, 20), 20);
    assert_eq!(concluded(&deploy, &late, 20), Some((Verdict::Inconclusive, silent)));
    assert_eq!(
        judged(&deploy, HALF_FAIL, 20),
        Some((Verdict::Fail, Finding::Worse(Symptom::Errors)))
    );
}

#[test]
fn maintenance_holds_up_a_pass_but_not_a_failure() {
    let mut deploy = baking("");
    let deployment = name("shop/production");
    deploy.world.ok(DomainAction::StartMaintenance { deployment, message: None });

    let fine = readings(&deploy, &recorded(&deploy, FINE, 10), 10);
    assert_eq!(concluded(&deploy, &fine, 10), Some((Verdict::Inconclusive, Evidence::Maintenance)));
    assert_eq!(
        judged(&deploy, HALF_FAIL, 20),
        Some((Verdict::Fail, Finding::Worse(Symptom::Errors)))
    );
}

#[test]
fn missing_readings_and_those_of_an_earlier_round_decide_nothing() {
    let mut deploy = baking("");
    register(&mut deploy, "edge", ServedServices::All);
    let report = recorded(&deploy, FINE, 10);
    let earlier = readings(&deploy, &report, 10);
    deploy.world.ok(RolloutAction::BeginRound { rollout: deploy.id, after: 1 });
    for readings in [Readings::default(), earlier, readings(&deploy, &report, 10)] {
        assert_eq!(action(&deploy, &readings, 3600), None);
    }
}

#[test]
fn blown_fuse_fails_the_rollout_during_a_bake_and_between_two() {
    let mut deploy = baking("");
    let blown = TrialReport { is_fuse_blown: true, ..recorded(&deploy, IDLE, 1) };
    for gate in [Gate::Bake, Gate::Convergence] {
        let verdict = concluded(&deploy, &readings(&deploy, &blown, 0), 0);
        assert!(
            matches!(&verdict, Some((Verdict::Fail, Evidence::Fuse(fuse))) if fuse.gateway == "edge"),
            "{verdict:?}"
        );
        assert_eq!(deploy.head().gate, gate);
        if gate == Gate::Bake {
            deploy.pass();
        }
    }
    deploy.world.ok(action(&deploy, &readings(&deploy, &blown, 0), 0).unwrap());
    assert_eq!((deploy.head().state, deploy.traffic().as_str()), (RolloutState::RollingBack, "0%"));
}

/// The readings after `seconds` of `load`, of which one address made the most.
fn flooded(deploy: &SecondDeploy, load: Load, seconds: u64) -> Readings {
    let mut report = recorded(deploy, load, seconds);
    report.report.is_flooded = true;
    readings(deploy, &report, seconds)
}

#[test]
fn flood_repeats_a_failed_bake_three_times_and_then_pauses_it() {
    let mut deploy = baking("bake = '1m'");
    for _ in 0..4 {
        assert!(deploy.head().paused.is_none());
        let round = deploy.split().rounds;
        let repeat = action(&deploy, &flooded(&deploy, HALF_FAIL, 30), 30).unwrap();
        deploy.world.ok(repeat);
        assert!(deploy.head().paused.is_some() || deploy.split().rounds > round);
        assert_eq!(action(&deploy, &flooded(&deploy, HALF_FAIL, 5), 5), None);
    }

    let flood = Evidence::Disturbed(Disturbance::Flood { service: name("web") });
    assert_eq!(deploy.head().paused.unwrap().reason, PauseReason::Suspect(flood));
}

#[test]
fn flood_does_not_hold_up_a_pass_or_excuse_the_next_bake() {
    let mut deploy = baking("");
    let passed = concluded(&deploy, &flooded(&deploy, FINE, 10), 10);
    assert_eq!(passed.unwrap().0, Verdict::Pass);

    let repeat = action(&deploy, &flooded(&deploy, HALF_FAIL, 5), 5).unwrap();
    deploy.world.ok(repeat);
    assert_eq!(judged(&deploy, HALF_FAIL, 5).unwrap().0, Verdict::Fail);
}

#[test]
fn paused_rollout_can_fail_but_not_pass() {
    let mut deploy = baking("");
    deploy.world.ok(RolloutAction::Pause { rollout: deploy.id, why: None });
    assert_eq!(judged(&deploy, FINE, 10), None);
    assert_eq!(
        judged(&deploy, HALF_FAIL, 10),
        Some((Verdict::Fail, Finding::Worse(Symptom::Errors)))
    );
}

#[test]
fn irreversible_release_that_failed_is_not_judged_again_while_it_waits_for_a_person() {
    let mut deploy = baking("irreversible = true");
    let failing = readings(&deploy, &recorded(&deploy, HALF_FAIL, 5), 5);
    deploy.world.ok(RolloutAction::Pause { rollout: deploy.id, why: None });
    deploy.world.ok(action(&deploy, &failing, 5).unwrap());
    assert_eq!(action(&deploy, &failing, 5), None);
}

#[test]
fn full_round_is_followed_by_another() {
    let mut deploy = baking("bake = '1h'");
    let mut report = recorded(&deploy, IDLE, 0);
    let split = deploy.split();
    let at = split.at_gateway("");
    let mut recorder = Recorder::new(at.shares, at.round.unwrap().limits, 0, Totals::default(), 0);
    // Both releases fail at the same rate.
    (0..20_000_u64).for_each(|request| {
        recorder.record(User::of(&split.salt(), &request.to_le_bytes()), FAILED, request * 10)
    });
    report.report = recorder.report();
    let next = action(&deploy, &readings(&deploy, &report, 200), 200);
    assert_eq!(next, Some(RolloutAction::BeginRound { rollout: deploy.id, after: 1 }));
    deploy.world.ok(next.unwrap());
}

/// The change that is due long after the last rollout.
fn failing_change(
    world: &World,
    recent: &RecentTotals,
) -> Option<swell_records::fleet::EnvironmentAction> {
    let later = world.now.plus(swell_values::units::Millis::from_secs(100));
    failing_requests::failing_change(&world.tables, &world.deployment(), recent, later).unwrap()
}

/// Records what `recent` shows, and returns the first cause if the deployment then fails its users.
fn cause_after(world: &mut World, recent: &RecentTotals) -> Option<Cause> {
    if let Some(change) = failing_change(world, recent) {
        world.ok(change);
    }
    world.deployment().failing.and_then(|_| world.diagnosis().causes.into_iter().next())
}

/// A minute in which `release` failed `errors` of 1,000 requests.
fn minute(release: &ReleaseId, errors: u64) -> RecentTotals {
    let mut recent = RecentTotals::default();
    let mut totals = Totals::default();
    (0..1000).for_each(|request| totals.record(if request < errors { FAILED } else { GOOD }));
    recent.add(&RecentTraffic {
        timeline: Default::default(),
        has_users: false,
        serves_what_failed: None,
        service: "shop/production/web".parse().unwrap(),
        release: Some(release.clone()),
        totals,
    });
    recent
}

#[test]
fn deployment_that_fails_its_users_is_degraded_until_it_has_clearly_recovered() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let release = world.deployed(1, &file);
    let mut after = |errors| {
        let change = failing_change(&world, &minute(&release, errors));
        let events = change
            .into_iter()
            .flat_map(|change| world.ok(change).events)
            .map(|event| event.kind.to_string());
        let events = events.collect::<Vec<_>>().join(" ");
        let health =
            DeploymentHealth::of(&world.tables, &world.deployment(), &world.members()).unwrap();
        (events, health.state(), health.failing.map(|it| FailingRequests { since: None, ..it }))
    };

    let fault = RequestFault::Release { number: 1, is_other_sound: false };
    let failing = Some(FailingRequests { requests: 1000, errors: 50, fault, ..Default::default() });
    assert_eq!(after(49), (String::new(), HealthState::Healthy, None));
    assert_eq!(after(50), ("environment.requests-failing".into(), HealthState::Degraded, failing));
    assert_eq!(after(30), (String::new(), HealthState::Degraded, failing));
    let fewer = failing.map(|failing| FailingRequests { errors: 20, ..failing });
    assert_eq!(after(20), (String::new(), HealthState::Degraded, fewer));
    assert_eq!(after(19), ("environment.requests-recovered".into(), HealthState::Healthy, None));
}

#[test]
fn failures_of_a_release_stop_counting_when_it_loses_its_traffic() {
    let mut deploy = baking("");
    let recent = minute(&deploy.new, 500);
    let release = deploy.new.clone();
    let blamed =
        Cause::Release { release, suspicion: Suspicion::FailsAlone, way_back: WayBack::Open };
    assert_eq!(cause_after(&mut deploy.world, &recent), Some(blamed));
    let silence = RecentTotals::default();
    assert!(cause_after(&mut deploy.world, &silence).is_some(), "silence is no recovery");

    deploy.world.ok(abort(deploy.id));
    assert_eq!(deploy.world.deployment().current_failing(), None);
    assert_eq!(cause_after(&mut deploy.world, &recent), None);
}

#[test]
fn rollback_is_not_advised_for_errors_of_the_old_release() {
    let mut deploy = baking("");
    let mut recent = minute(&deploy.old, 1000);
    assert_eq!(
        cause_after(&mut deploy.world, &recent),
        Some(Cause::OldReleaseFails { rollout: deploy.id, is_new_sound: false })
    );

    recent.merge(minute(&deploy.new, 0));
    assert_eq!(
        cause_after(&mut deploy.world, &recent),
        Some(Cause::OldReleaseFails { rollout: deploy.id, is_new_sound: true })
    );

    recent.merge(minute(&deploy.new, 1000));
    assert_eq!(cause_after(&mut deploy.world, &recent), Some(Cause::BothReleasesFail));
}

#[test]
fn irreversible_release_is_not_blamed_for_its_predecessor_and_is_not_rolled_back() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let old = world.deployed(1, &file);
    let new = world.deployed(2, &file);
    let mut rollout = world.rollout(world.deployment().history[0].rollout);
    rollout.settings.irreversible = true;
    world.store(rollout);

    assert_eq!(cause_after(&mut world, &minute(&old, 1000)), None);
    let cause = cause_after(&mut world, &minute(&new, 1000));
    let Some(Cause::Release { way_back, .. }) = cause else { panic!("{cause:?}") };
    assert_eq!(way_back, WayBack::Irreversible(new));
}

fn minute_without_instances() -> RecentTotals {
    let mut totals = Totals::default();
    (0..100).for_each(|_| totals.record(FAILED));
    let mut recent = RecentTotals::default();
    recent.add(&RecentTraffic {
        timeline: Default::default(),
        has_users: false,
        serves_what_failed: None,
        service: "shop/production/web".parse().unwrap(),
        release: None,
        totals,
    });
    recent
}

#[test]
fn release_that_does_not_start_in_place_fails_its_users_and_an_abort_is_advised() {
    let text = "[service.web]\ncommand = ['web']\nports.http = 80\nhealth.http = '/'";
    let (mut world, file) = World::with_fleet(1, text);
    world.deployed(1, &file);
    let hanging = world.release(2, &file);
    let id = world.start(&hanging, swell_records::rollout::Purpose::Deploy).unwrap();
    world.begin(id);

    let recent = minute_without_instances();
    assert_eq!(cause_after(&mut world, &recent), Some(Cause::NoInstance));
    let remedies = |world: &World| {
        crate::monitoring::remedy::for_deployment(&world.tables, &world.deployment()).unwrap()
    };
    assert_eq!(remedies(&world), [swell_records::remedy::Remedy::Abort(id)]);
    world.ok(abort(id));
    assert_eq!(remedies(&world), []);
}

#[test]
fn site_counts_as_busy_although_its_traffic_has_just_moved_to_another_release() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let old = world.deployed(1, &file);
    world.deployed(2, &file);
    let last = minute(&old, 500).last_minute(&world.deployment());
    assert_eq!((last.requests, last.serving.errors), (1000, 0));
}

#[test]
fn requests_without_an_instance_fail_a_deployment_unless_it_was_just_deployed() {
    let (mut world, file) = World::with_fleet(2, FILE);
    world.deployed(1, &file);
    let recent = minute_without_instances();

    assert_eq!(
        failing_requests::failing_change(&world.tables, &world.deployment(), &recent, world.now)
            .unwrap(),
        None
    );
    assert_eq!(cause_after(&mut world, &recent), Some(Cause::NoInstance));
    assert_eq!(cause_after(&mut world, &RecentTotals::default()), None);
}

#[test]
fn completed_rollback_ends_the_failing_of_the_release_that_it_replaced() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let good = world.deployed(1, &file);
    let bad = world.deployed(2, &file);
    world.ok(failing_change(&world, &minute(&bad, 500)).unwrap());
    let rollback = world.start(&good, swell_records::rollout::Purpose::Rollback).unwrap();
    world.complete(rollback);
    assert_eq!(world.deployment().failing, None, "status must not advise a second rollback");
    assert!(failing_change(&world, &minute(&good, 500)).is_some());
}
