//! Reviews the conclusion of an analysis in the light of the rollout's circumstances: a release
//! without a control group, a release that ends an outage, and a bake that follows its traffic.

use swell_analysis::{Contrast, Finding, Report, Rules, Severity, Symptom, contrast};
use swell_records::{
    cluster::Cluster,
    failing_requests::FailureRate,
    fleet::Environment,
    gate::Gate,
    rollout::{
        Deployment, Evidence, RolloutAction, RolloutHead, Split, TrafficEvidence, Verdict,
        state::BakeFit,
        watch::{Obstacle, WatchStep},
    },
    tables::{ReadTables, TablesError, key},
};
use swell_values::units::Millis;
use swell_wire::routing::traffic::TrialTraffic;

use super::{
    conclusion::Conclusion,
    traffic::{TrafficReading, assess},
};
use crate::rollout::{
    bakes::OUTAGE_ERRORS_MIN,
    watch::{Comparison, obstacle},
};

/// The fewest requests with which a release can show that it ends an outage.
const FIX_REQUESTS_MIN: u64 = 5;
/// A shorter outage may be the restart of one instance.
const OUTAGE_MIN: Millis = Millis::from_secs(5);
/// A site that had requests before the rollout counts as idle after this long without one. It is
/// longer than the minute in which many monitors repeat their request.
const IDLE_AFTER: Millis = Millis::from_secs(70);
/// The longest that a quiet bake waits for the new release to serve a request.
const QUIET_BAKE_MAX: Millis = Millis::from_secs(900);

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

/// Compares both releases of each service in the current round alone.
pub fn compare(rollout: &RolloutHead, split: &Split, traffic: &TrialTraffic) -> Vec<Comparison> {
    let results = assess(&[], rollout, split, traffic);
    let groups = results.len() as u32;
    let compared = |mut evidence: TrafficEvidence| {
        let rules = Rules {
            shares: split.at_gateway(evidence.region.as_deref().unwrap_or_default()).shares,
            limits: rollout.settings.analysis.limits(),
            round: split.rounds,
            groups,
            sequential: true,
        };
        let report = traffic.reports.get(&(evidence.service.clone(), evidence.region.clone()));
        let contrast = report.map_or(Contrast::TooFewRequests, |report| contrast(report, &rules));
        if contrast == Contrast::NewIsWorse {
            evidence.assessment.finding = Finding::Worse(Symptom::Errors);
        }
        Comparison { contrast, is_full: report.is_some_and(Report::is_full), evidence }
    };
    results.into_iter().map(compared).collect()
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
    if deployment.recheck().is_some() {
        return Ok(Reviewed::Wait);
    }
    let is_about_requests = matches!(conclusion, None | Some((_, Evidence::Traffic(_))));
    if !rollout.pending.contains(&Gate::Analysis) || !is_about_requests {
        return Ok(conclusion.into());
    }

    let results = assess(&[], rollout, split, &reading.traffic);
    let may_pass = reading.silent.is_empty() && rollout.paused.is_none();
    if let Some(fix) = evidence_of_fix(&results)
        && is_widespread(fix, split, &reading.traffic)
    {
        return if may_pass { pass_fix(tables, rollout, elapsed, fix) } else { Ok(Reviewed::Wait) };
    }

    match conclusion {
        Some((verdict @ (Verdict::Fail | Verdict::Suspect), Evidence::Traffic(evidence))) => {
            review_blame(tables, deployment, rollout, verdict, evidence)
        }
        _ if may_pass => {
            Ok(follow_traffic(rollout, elapsed, &results).unwrap_or(conclusion.into()))
        }
        _ => Ok(conclusion.into()),
    }
}

/// A comparison with the past cannot tell a bad release from an outage or a surge, so it only
/// starts a recheck. Where none may start, a person decides.
fn review_blame<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    rollout: &RolloutHead,
    verdict: Verdict,
    evidence: Box<TrafficEvidence>,
) -> Result<Reviewed, TablesError> {
    let assessment = &evidence.assessment;
    let may_be_shared = !assessment.has_control
        && matches!(
            assessment.finding,
            Finding::Worse(_) | Finding::Suspect(Symptom::Errors | Symptom::Latency)
        );

    let verdict = match deployment.open_watch().zip(deployment.split.as_ref()) {
        _ if !may_be_shared => verdict,
        None => Verdict::Suspect,
        Some((watch, split)) => {
            let now = Cluster::load(tables)?.clock.real();
            match obstacle::to_recheck(tables, deployment, rollout, watch, now)? {
                Some(Obstacle::Irreversible) => verdict,
                Some(Obstacle::RechecksUsed) => Verdict::Suspect,
                Some(_) => Verdict::Inconclusive,
                None => {
                    let step = WatchStep::Begin(assessment.new.into());
                    let begin =
                        RolloutAction::Watch { rollout: rollout.id, round: split.rounds, step };
                    return Ok(Reviewed::Propose(Box::new(begin)));
                }
            }
        }
    };
    Ok(Some((verdict, Evidence::Traffic(evidence))).into())
}

/// The evidence that the old release fails most requests, and the new one clearly does not. Latency
/// does not count then, because an error is usually faster than a page.
fn evidence_of_fix(results: &[TrafficEvidence]) -> Option<&TrafficEvidence> {
    let new = FailureRate::sum(results.iter().map(|result| result.assessment.new));
    let old = FailureRate::sum(results.iter().map(|result| result.assessment.old));
    let mut concerns = results.iter().flat_map(|result| &result.details.concerns);
    let has_other_fault = concerns
        .any(|concern| concern.symptom != Symptom::Latency && concern.severity != Severity::Warn);

    let is_outage = old.errors >= OUTAGE_ERRORS_MIN && old.share() > 0.5;
    // The chance that a release like the old one serves that many requests in a row.
    let by_chance = (1.0 - old.share()).powi((new.requests - new.errors).min(64) as i32);
    let is_repaired = new.requests >= FIX_REQUESTS_MIN && new.share() <= 0.1 && by_chance < 0.001;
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
    if elapsed < OUTAGE_MIN.max(least.unwrap_or_default()) {
        return Ok(Reviewed::Wait);
    }

    let mut evidence = Box::new(fix.clone());
    evidence.assessment.finding = Finding::Fine;
    evidence.details.concerns.clear();
    let RolloutHead { id, wave, step, .. } = *rollout;
    let pass = RolloutAction::PassFix { rollout: id, wave, step, elapsed, evidence };
    Ok(Reviewed::Propose(Box::new(pass)))
}

/// Corrects a bake that was fitted to other traffic than it gets. A quiet bake also goes on until
/// the new release has served a request.
fn follow_traffic(
    rollout: &RolloutHead,
    elapsed: Millis,
    results: &[TrafficEvidence],
) -> Option<Reviewed> {
    let controlled = results.iter().filter(|result| result.assessment.has_control);
    let old = FailureRate::sum(controlled.map(|result| result.assessment.old));
    let new = FailureRate::sum(results.iter().map(|result| result.assessment.new));
    let has_traffic = new.requests > 0 || old.requests > 0;
    let refit = RolloutAction::RefitBake { rollout: rollout.id, has_traffic };

    let may_get_request = new.errors > 0 || old.requests >= 3;
    let is_untried = new.errors == new.requests && may_get_request;
    match rollout.settings.fit? {
        BakeFit::Idle if has_traffic => Some(Reviewed::Propose(Box::new(refit))),
        // The gateways' own time shows that they have measured all along.
        BakeFit::Quiet if !has_traffic && results.first()?.watched >= IDLE_AFTER => {
            Some(Reviewed::Propose(Box::new(refit)))
        }
        BakeFit::Quiet if is_untried && elapsed < QUIET_BAKE_MAX => Some(Reviewed::Wait),
        _ => None,
    }
}
