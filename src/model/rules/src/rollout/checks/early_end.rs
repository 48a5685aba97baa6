//! Ends the bake of a small site once it has its evidence. Any doubt gets the whole bake, and what
//! a short bake misses is left to the probation.

use swell_analysis::{Finding, Report, Weight};
use swell_pipeline_file::Analysis;
use swell_records::{
    rollout::{Deployment, RolloutAction, RolloutHead, Split, TrafficEvidence, state::BakeFit},
    tables::{ReadTables, TablesError},
};
use swell_values::units::Millis;

use super::{
    earlier::verdicts_of,
    traffic::{TrafficReading, assess, looks_worse},
};
use crate::rollout::bakes::may_end_early;

/// A bake of a busy site needs this many requests, to both releases together. A fault in one of a
/// hundred requests has then shown several times by the last bake.
const BUSY_REQUESTS_MIN: u64 = 1000;

/// A shortened bake goes on for this long, for the signals that wait for its end.
const LAST_LOOK: Millis = Millis::from_secs(2);

/// The action that shortens the current bake after `elapsed`. The caller must have found that the
/// [processes need no more time](crate::rollout::processes::needs_time).
pub fn early_end<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    elapsed: Millis,
    traffic: Option<&TrafficReading>,
) -> Result<Option<RolloutAction>, TablesError> {
    let duration = Millis(elapsed.0.saturating_add(LAST_LOOK.0));
    if !may_end_early(rollout) || !(shortest(rollout)..rollout.settings.bake).contains(&duration) {
        return Ok(None);
    }
    let deployment = Deployment::load(tables, &rollout.deployment_id())?;
    let is_troubled = deployment.failing.is_some()
        || deployment.open_watch().is_some_and(|watch| watch.lasting_finding().is_some());

    let has_evidence = match (&deployment.split, traffic) {
        _ if is_troubled => false,
        _ if rollout.settings.unsplit.is_some() => true,
        (Some(split), Some(reading)) => is_free_of_doubt(tables, rollout, split, reading)?,
        _ => false,
    };
    let RolloutHead { id, wave, step, .. } = *rollout;
    Ok(has_evidence.then_some(RolloutAction::ShortenBake { rollout: id, wave, step, duration }))
}

/// The shortest bake. With requests, it outlasts the warm-up, so that latencies are compared too.
fn shortest(rollout: &RolloutHead) -> Millis {
    Millis::from_secs(match rollout.settings.fit {
        Some(BakeFit::Idle) => 5,
        Some(BakeFit::Quiet) => 30,
        _ => 60,
    })
}

fn is_free_of_doubt<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    split: &Split,
    reading: &TrafficReading,
) -> Result<bool, TablesError> {
    if !reading.silent.is_empty() || reading.key.round != split.rounds {
        return Ok(false);
    }
    let results = assess(&verdicts_of(tables, rollout.id)?, rollout, split, &reading.traffic);
    let shows_nothing = |result: &TrafficEvidence| {
        let report = reading.traffic.reports.get(&(result.service.clone(), result.region.clone()));
        shows_nothing_bad(result, report, &rollout.settings.analysis)
    };

    let requests: u64 = results.iter().map(|result| result.assessment.new.requests).sum();
    let share = u64::from(split.weight().0) * BUSY_REQUESTS_MIN / u64::from(Weight::ALL.0);
    let has_enough = rollout.settings.fit.is_some() || requests >= share;
    Ok(has_enough && !results.is_empty() && results.iter().all(shows_nothing))
}

/// With too few requests for the judge, a single failure or unusual answer is a doubt.
fn shows_nothing_bad(
    result: &TrafficEvidence,
    report: Option<&Report>,
    analysis: &Analysis,
) -> bool {
    let is_spotless = !looks_worse(&result.assessment, analysis)
        && report.is_none_or(|report| !report.has_more_unusual_answers());
    match result.assessment.finding {
        _ if !result.details.concerns.is_empty() => false,
        Finding::Fine => true,
        Finding::TooFewRequests => is_spotless,
        Finding::Leaning | Finding::Suspect(_) | Finding::Worse(_) => false,
    }
}
