//! Reviews the conclusion of an analysis in the light of the rollout's circumstances: a release
//! without a control group, a release that ends an outage, and one that has served nobody.

use swell_analysis::{Figures, Finding, Severity, Slot, Symptom};
use swell_records::{
    cluster::Cluster,
    failing_requests::FailureRate,
    fleet::Environment,
    gate::Gate,
    rollout::{
        Deployment, Evidence, RolloutAction, RolloutHead, Split, TrafficEvidence, Verdict,
        finding::{FindingKind, Obstacle},
        watch::{self, Trigger, Watch, WatchPhase, WatchStep, Withdrawal},
    },
    tables::{ReadTables, TablesError, key},
};
use swell_values::units::Millis;
use swell_wire::routing::traffic::TrialTraffic;

use super::{
    conclusion::Conclusion,
    traffic::{TrafficReading, assess},
};
use crate::{rollout::watch::obstacle::Case, workload::outage::OUTAGE_ERRORS_MIN};

/// The fewest requests with which a release can show that it ends an outage.
const FIX_REQUESTS_MIN: u64 = 5;
/// A shorter outage may be the restart of one instance.
const OUTAGE_MIN: Millis = Millis::from_secs(5);
/// How long after its end a bake waits for an outage to pass, if every request has failed.
const OUTAGE_WAIT_MAX: Millis = Millis::from_secs(300);

/// What becomes of the analysis.
pub(super) enum Reviewed {
    Wait,
    Conclude(Box<Conclusion>),
    Propose(Box<RolloutAction>),
}

impl From<Option<Conclusion>> for Reviewed {
    fn from(conclusion: Option<Conclusion>) -> Self {
        conclusion.map_or(Self::Wait, |conclusion| Self::Conclude(Box::new(conclusion)))
    }
}

/// Reviews what the analysis has concluded from `reading` after `elapsed`, if anything.
pub(super) fn review<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    rollout: &RolloutHead,
    elapsed: Millis,
    reading: &TrafficReading,
    conclusion: Option<Conclusion>,
) -> Result<Reviewed, TablesError> {
    let Some(split) = &deployment.split else { return Ok(conclusion.into()) };
    let is_about_requests = matches!(conclusion, None | Some((_, Evidence::Traffic(_))));
    if !rollout.pending.contains(&Gate::Analysis) || !is_about_requests {
        return Ok(conclusion.into());
    }

    let results = assess(&[], rollout, split, &reading.traffic);
    let may_pass = reading.silent.is_empty() && rollout.paused.is_none();
    let finds = |kind| deployment.open_watch().is_some_and(|watch| watch.finds(&kind));
    if let Some(fix) = evidence_of_fix(&results, finds(FindingKind::OldIsWorse))
        && is_widespread(fix, split, &reading.traffic)
    {
        let may_pass = may_pass && (elapsed >= OUTAGE_MIN || finds(FindingKind::MovedForward));
        return if may_pass { pass_fix(tables, rollout, elapsed, fix) } else { Ok(Reviewed::Wait) };
    }

    let reviewed = match (conclusion, results.first()) {
        (Some((verdict @ (Verdict::Fail | Verdict::Suspect), Evidence::Traffic(evidence))), _) => {
            review_blame(tables, deployment, rollout, elapsed, verdict, evidence)
        }
        (_, Some(first)) if may_pass && finds(FindingKind::MovedForward) => {
            pass_fix(tables, rollout, elapsed, first)
        }
        (conclusion, _) => Ok(conclusion.into()),
    };
    Ok(without_blind_pass(rollout, elapsed, reviewed?))
}

/// A comparison with the past cannot tell a bad release from an outage or a surge, so it only
/// starts a withdrawal. Where none may start, a person decides.
fn review_blame<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    rollout: &RolloutHead,
    elapsed: Millis,
    verdict: Verdict,
    evidence: Box<TrafficEvidence>,
) -> Result<Reviewed, TablesError> {
    let assessment = &evidence.assessment;
    let may_be_shared = !assessment.has_control
        && matches!(
            assessment.finding,
            Finding::Worse(_) | Finding::Suspect(Symptom::Errors | Symptom::Latency)
        );
    let concluded = |verdict| Ok(Some((verdict, Evidence::Traffic(evidence.clone()))).into());
    if !may_be_shared {
        return concluded(verdict);
    }
    let Some(watch) = deployment.open_watch().filter(|watch| watch.phase != WatchPhase::Over)
    else {
        return concluded(Verdict::Suspect);
    };

    // The withdrawal had the old release as its control, so it settles this analysis.
    if watch.finding.as_ref().is_some_and(|finding| finding.kind == FindingKind::Elsewhere) {
        let is_over = elapsed >= rollout.step_duration();
        return if is_over { concluded(Verdict::Pass) } else { Ok(Reviewed::Wait) };
    }

    let now = Cluster::load(tables)?.clock.real();
    let case = Case { tables, deployment, rollout, watch, now };
    match (case.to_withdrawal()?, case.depth_of_withdrawal()?) {
        (Some(Obstacle::Irreversible), _) => concluded(verdict),
        (Some(Obstacle::WithdrawalsUsed), _) => concluded(Verdict::Suspect),
        (None, Some(depth)) if case.is_ready_for_withdrawal() => {
            let came_back_after = matches!(watch.phase, WatchPhase::Returned(_)).then_some(elapsed);
            let trigger = trigger_of(&evidence, watch);
            let step = WatchStep::Withdraw(Withdrawal { trigger, depth, came_back_after });
            let begin = RolloutAction::Watch { rollout: rollout.id, after: watch.steps, step };
            Ok(Reviewed::Propose(Box::new(begin)))
        }
        _ => concluded(Verdict::Inconclusive),
    }
}

/// What a withdrawal must see end, after the judge has found `evidence` without a control group.
fn trigger_of(evidence: &TrafficEvidence, watch: &Watch) -> Trigger {
    let Figures { requests, errors, p50_us, .. } = evidence.assessment.new;
    let usual_us = evidence.assessment.old.p50_us.unwrap_or(0);
    let symptom = match evidence.assessment.finding {
        Finding::Worse(Symptom::Latency) | Finding::Suspect(Symptom::Latency) => {
            watch::Symptom::Latency { usual_us }
        }
        _ => watch::Symptom::Failures,
    };
    let weighted_us = p50_us.unwrap_or(0).saturating_mul(requests);
    Trigger {
        symptom,
        requests: Slot { requests, errors, weighted_us },
        follows_migration: watch.finds(&FindingKind::MigrationBrokeOld),
        is_new_better: false,
    }
}

/// A bake in which every request failed shows nothing good, even if the old release failed too. It
/// goes on while the outage may still pass, and then asks a person.
fn without_blind_pass(rollout: &RolloutHead, elapsed: Millis, reviewed: Reviewed) -> Reviewed {
    let Reviewed::Conclude(conclusion) = &reviewed else { return reviewed };
    let (Verdict::Pass, Evidence::Traffic(evidence)) = &**conclusion else { return reviewed };
    let new = evidence.assessment.new;
    if new.requests == 0 || new.errors < new.requests || evidence.is_shadow {
        return reviewed;
    }
    if elapsed.0 < rollout.step_duration().0.saturating_add(OUTAGE_WAIT_MAX.0) {
        return Reviewed::Wait;
    }
    Some((Verdict::Inconclusive, Evidence::Traffic(evidence.clone()))).into()
}

/// The evidence that the old release fails most requests, and the new one clearly does not. Latency
/// does not count then, because an error is usually faster than a page. Fewer failures are enough
/// once the watch has found that the old release `is_broken`.
fn evidence_of_fix(results: &[TrafficEvidence], is_broken: bool) -> Option<&TrafficEvidence> {
    let new = FailureRate::sum(results.iter().map(|result| result.assessment.new));
    let old = FailureRate::sum(results.iter().map(|result| result.assessment.old));
    let mut concerns = results.iter().flat_map(|result| &result.details.concerns);
    let has_other_fault = concerns
        .any(|concern| concern.symptom != Symptom::Latency && concern.severity != Severity::Warn);

    let is_outage = old.errors >= OUTAGE_ERRORS_MIN && (old.share() > 0.5 || is_broken);
    // The chance that a release like the old one serves that many requests in a row.
    let by_chance = (1.0 - old.share()).powi((new.requests - new.errors).min(4096) as i32);
    let is_repaired = new.requests >= FIX_REQUESTS_MIN
        && new.share() <= (old.share() / 5.0).min(0.1)
        && by_chance < 0.001;
    if !is_outage || !is_repaired || has_other_fault {
        return None;
    }
    results.iter().max_by_key(|result| result.assessment.old.errors)
}

/// One client that retries a broken request can cause most of the errors, but that is no outage.
fn is_widespread(outage: &TrafficEvidence, split: &Split, traffic: &TrialTraffic) -> bool {
    let shares = split.at_gateway(outage.region.as_deref().unwrap_or_default()).shares;
    let report = traffic.reports.get(&(outage.service.clone(), outage.region.clone()));
    report.is_some_and(|report| report.are_old_failures_widespread(shares))
}

/// Each step must show the fix again, because an old release that is only overloaded recovers when
/// the new one takes more of its users.
fn pass_fix<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    elapsed: Millis,
    fix: &TrafficEvidence,
) -> Result<Reviewed, TablesError> {
    let environment: Option<Environment> = tables.get(&key(rollout.environment.as_str()))?;
    let least = environment.and_then(|environment| environment.policy.min_bake);
    if elapsed < least.unwrap_or_default() {
        return Ok(Reviewed::Wait);
    }

    let mut evidence = Box::new(fix.clone());
    evidence.assessment.finding = Finding::Fine;
    evidence.details.concerns.clear();
    let RolloutHead { id, wave, step, .. } = *rollout;
    let pass = RolloutAction::PassFix { rollout: id, wave, step, elapsed, evidence };
    Ok(Reviewed::Propose(Box::new(pass)))
}
