//! Turns the judge's findings on users' requests into a verdict, depending on how much of the bake
//! has passed. The statistics are in `swell_analysis`.

use std::collections::BTreeMap;

use swell_analysis::{
    Assessment, Figures, Finding, REQUESTS_MIN, Report, Rules, Severity, Symptom, examine,
};
use swell_pipeline_file::{Analysis, AnalysisMode, Inconclusive, Judge};
use swell_records::{
    fleet::RegisteredGateway,
    gate::Gate,
    rollout::{
        CarriedCounts, Evidence, RolloutHead, SAMPLE_NAMES_MAX, Split, TrafficEvidence, Verdict,
        VerdictRecord,
    },
    tables::{ReadTables, Scan, TablesError},
};
use swell_values::{ids::GatewayId, service::ServiceKey, units::Millis};
use swell_wire::routing::traffic::{TrialKey, TrialTraffic};

use super::{OVERTIME, conclusion::Conclusion, earlier};

/// The rollout pauses if a gateway sends no fresh report for this long. This is well below the
/// minute after which a silent gateway is lost.
pub const GATEWAY_SILENCE_MAX: Millis = Millis::from_secs(20);

/// The judge ignores short bursts of errors and slow responses. Until a bake has lasted this long,
/// the whole bake may look like such a burst.
const BURSTS_CLEAR_AFTER: Millis = Millis::from_secs(20);

/// What the gateways have reported on one round.
#[derive(Debug, Clone, PartialEq)]
pub struct TrafficReading {
    pub key: TrialKey,
    pub traffic: TrialTraffic,
    /// The names of the gateways whose report is missing, each with how long it has been silent.
    pub silent: Vec<(String, Millis)>,
}

/// Measures how long gateways have been silent, using the caller's monotonic clock.
#[derive(Debug, Clone, Default)]
pub struct GatewaySilence(BTreeMap<GatewayId, Millis>);

impl GatewaySilence {
    /// Builds a reading from `traffic` at `now`. Every registered gateway that serves a service of
    /// `split` but is missing from `traffic` is listed as silent, unless it is lost.
    pub fn reading<T: ReadTables>(
        &mut self,
        tables: &T,
        split: &Split,
        key: TrialKey,
        traffic: TrialTraffic,
        now: Millis,
    ) -> Result<TrafficReading, TablesError> {
        let pipeline = &key.pipeline;
        let environment = &key.environment;
        let service = |service| ServiceKey {
            pipeline: pipeline.clone(),
            environment: environment.clone(),
            service,
        };
        let services: Vec<ServiceKey> = split.services.iter().cloned().map(service).collect();
        let before = std::mem::take(&mut self.0);
        let mut silent = Vec::new();

        tables.for_each(Scan::all(), |gateway: RegisteredGateway| {
            if !gateway.is_lost
                && !traffic.gateways.contains(&gateway.id)
                && services.iter().any(|service| gateway.serves.contains(service))
            {
                let since = before.get(&gateway.id).copied().unwrap_or(now);
                silent.push((gateway.name, Millis(now.0.saturating_sub(since.0))));
                self.0.insert(gateway.id, since);
            }
        })?;
        Ok(TrafficReading { key, traffic, silent })
    }
}

/// Judges each service of `split`, once for the gateways of the region that is being changed and
/// once for the gateways without a region. The most significant result comes first. Empty between
/// two bakes. The judge builds on the earlier `verdicts`.
pub fn assess(
    verdicts: &[VerdictRecord],
    rollout: &RolloutHead,
    split: &Split,
    traffic: &TrialTraffic,
) -> Vec<TrafficEvidence> {
    let Some(round) = split.trial().and_then(|trial| trial.round.as_ref()) else {
        return Vec::new();
    };
    let regions: Vec<Option<&String>> =
        round.region.as_ref().map(Some).into_iter().chain([None]).collect();
    let analysis = &rollout.settings.analysis;
    let nothing = Report::default();
    let mut results = Vec::new();
    let mut carried = Vec::new();

    for (service, region) in split
        .services
        .iter()
        .flat_map(|service| regions.iter().map(move |region| (service, *region)))
    {
        let shares = split.at_gateway(region.map_or("", String::as_str)).shares;
        let rules = Rules {
            shares,
            limits: round.limits,
            round: split.rounds,
            groups: (split.services.len() * regions.len()) as u32,
            sequential: analysis.judge == Judge::Sequential,
        };
        let report = traffic.reports.get(&(service.clone(), region.cloned())).unwrap_or(&nothing);
        let assets = traffic.assets.get(service).copied().unwrap_or_default();
        let judgment =
            examine(report, &rules, &earlier::context(verdicts, service, region, assets));

        carried.push(CarriedCounts {
            service: service.clone(),
            region: region.cloned(),
            counts: judgment.carried,
        });
        results.push(TrafficEvidence {
            service: service.clone(),
            region: region.cloned(),
            weight: shares.weight,
            assessment: judgment.assessment,
            details: judgment.details,
            carried: Vec::new(),
            watched: traffic.watched,
            is_shadow: analysis.mode == AnalysisMode::Shadow,
            series: None,
        });
    }

    results.sort_by_key(|result| (rank(result), std::cmp::Reverse(result.assessment.new.requests)));
    // Only the first result becomes a verdict.
    if let Some(first) = results.first_mut() {
        first.carried = carried;
    }
    results
}

/// Lower for a more significant result.
fn rank(result: &TrafficEvidence) -> u8 {
    match result.assessment.finding {
        Finding::Worse(_) => 0,
        Finding::Suspect(_) if result.details.severity() == Some(Severity::Pause) => 1,
        Finding::Suspect(_) => 2,
        Finding::Leaning | Finding::Fine if is_obscured(result) => 3,
        Finding::Leaning | Finding::Fine if has_route_warning(result) => 4,
        Finding::Leaning => 5,
        // `Fine` ranks before `TooFewRequests`, so that one idle service does not leave the release
        // unjudged.
        Finding::Fine => 6,
        Finding::TooFewRequests if has_route_warning(result) => 7,
        Finding::TooFewRequests => 8,
    }
}

fn has_route_warning(result: &TrafficEvidence) -> bool {
    result.details.concerns.iter().any(|concern| concern.symptom == Symptom::RouteUse)
}

/// Whether a difference may not show, because both releases fail or because failures were ignored.
fn is_obscured(result: &TrafficEvidence) -> bool {
    result
        .details
        .concerns
        .iter()
        .any(|concern| matches!(concern.symptom, Symptom::SharedErrors | Symptom::IgnoredErrors))
}

/// The verdict of the analysis, if it is due. Partial data may fail a release; a pass needs fresh
/// data from every gateway.
pub(super) fn conclude(
    verdicts: &[VerdictRecord],
    rollout: &RolloutHead,
    split: &Split,
    elapsed: Millis,
    reading: &TrafficReading,
) -> Option<Conclusion> {
    // Bad news counts at once, and good news only when it is complete. Every second of a bad
    // release hurts users, and a gateway that has not reported cannot undo the failures that the
    // others saw. So all reasons to fail or to pause come first, whatever the time and whoever is
    // silent.
    //
    // The fuse is the first of them. It does not belong to the judge, so it also counts after the
    // analysis has passed, and in shadow mode.
    if let Some(fuse) = reading.traffic.fuse.as_ref()
        && split.has_fuse
    {
        return Some((Verdict::Fail, Evidence::Fuse(fuse.clone())));
    }
    if !rollout.pending.contains(&Gate::Analysis) {
        return None;
    }

    let analysis = &rollout.settings.analysis;
    let bake = rollout.step_duration();
    let results = assess(verdicts, rollout, split, &reading.traffic);
    let first = results.first()?;
    let enforced =
        |verdict| if analysis.mode == AnalysisMode::Shadow { Verdict::Pass } else { verdict };
    let concluded = |verdict| Some((enforced(verdict), Evidence::Traffic(Box::new(first.clone()))));
    if matches!(first.assessment.finding, Finding::Worse(_)) {
        return concluded(Verdict::Fail);
    }
    if first.details.severity() == Some(Severity::Pause) {
        return concluded(Verdict::Suspect);
    }

    // From here on the release may pass, which needs every gateway: the silent one may be the one
    // whose users see the failures. A short silence only delays the verdict. A long one pauses the
    // rollout and names the gateways. If we kept waiting, they would be declared lost, and the
    // release would pass without their reports.
    if reading.silent.iter().any(|(_, silence)| *silence >= GATEWAY_SILENCE_MAX) {
        let names =
            reading.silent.iter().take(SAMPLE_NAMES_MAX).map(|(name, _)| name.clone()).collect();
        return Some((
            enforced(Verdict::Inconclusive),
            Evidence::GatewaysSilent { names, count: reading.silent.len() as u64 },
        ));
    }

    // If any gateway measures for this bake, the bake counts from the time at which the gateways
    // applied the weight. The time before that says nothing about the release under this share of
    // users.
    let watched = if reading.traffic.watched > Millis(0) {
        reading.traffic.watched.min(elapsed)
    } else {
        elapsed
    };
    if watched < bake || !reading.silent.is_empty() {
        return None;
    }

    // The bake is over, but more time may still change the result of some service, even if that is
    // not the most significant one. The overtime is bounded, so that a quiet site gets a verdict
    // too. A judge in shadow mode does not delay a rollout.
    let end =
        if analysis.mode == AnalysisMode::Shadow { bake } else { Millis(bake.0 + OVERTIME.0) };
    if watched < end && results.iter().any(|result| needs_overtime(result, analysis, watched, end))
    {
        return None;
    }

    // A doubt that arises after a bake was shortened gets the whole bake back.
    let is_in_doubt = |result: &TrafficEvidence| {
        matches!(result.assessment.finding, Finding::Suspect(_) | Finding::Leaning)
    };
    if watched < rollout.settings.bake && end > bake && results.iter().any(is_in_doubt) {
        return None;
    }

    // No more evidence will come. A suspicion that was never proven pauses the rollout for a
    // person, except under the threshold judge, for which exceeding a limit is the proof. If there
    // was too little to see, the pipeline file decides whether that passes.
    concluded(match first.assessment.finding {
        Finding::Suspect(Symptom::Errors | Symptom::Latency)
            if analysis.judge == Judge::Threshold =>
        {
            Verdict::Fail
        }
        Finding::Worse(_) | Finding::Suspect(_) => Verdict::Suspect,
        Finding::TooFewRequests if analysis.inconclusive == Inconclusive::Pause => {
            Verdict::Inconclusive
        }
        _ if is_obscured(first) && analysis.inconclusive == Inconclusive::Pause => {
            Verdict::Inconclusive
        }
        Finding::TooFewRequests | Finding::Leaning | Finding::Fine => Verdict::Pass,
    })
}

/// The verdict of an analysis while users get the maintenance page. The rollout pauses, and repeats
/// the bake when it is resumed. A judge in shadow mode stops nothing.
pub(super) fn during_maintenance(rollout: &RolloutHead) -> Conclusion {
    let is_shadow = rollout.settings.analysis.mode == AnalysisMode::Shadow;
    (if is_shadow { Verdict::Pass } else { Verdict::Inconclusive }, Evidence::Maintenance)
}

/// Whether watching until `end` could change the result, because the sequential test may still
/// detect a regression or enough requests may still arrive.
fn needs_overtime(
    result: &TrafficEvidence,
    analysis: &Analysis,
    watched: Millis,
    end: Millis,
) -> bool {
    let new = result.assessment.new.requests;
    let old = result.assessment.old.requests;
    match result.assessment.finding {
        _ if watched < BURSTS_CLEAR_AFTER && looks_worse(&result.assessment, analysis) => true,
        Finding::Suspect(_) | Finding::Leaning => analysis.judge == Judge::Sequential,
        Finding::TooFewRequests => {
            let fewest = if result.assessment.has_control { new.min(old) } else { new };
            // Assume two more requests than were seen, because a small group of users may have sent
            // none by chance.
            let expected = fewest.saturating_add(2).saturating_mul(end.0) / watched.0.max(1);
            new.max(old) > 0 && fewest < REQUESTS_MIN && expected >= REQUESTS_MIN
        }
        Finding::Worse(_) | Finding::Fine => false,
    }
}

/// Whether the raw figures exceed the limits, regardless of statistical significance.
pub(super) fn looks_worse(Assessment { new, old, .. }: &Assessment, analysis: &Analysis) -> bool {
    let error_share = |figures: &Figures| figures.errors as f64 / figures.requests.max(1) as f64;
    let is_slower = |(new_us, old_us): (u64, u64)| {
        new_us as f64 > (old_us as f64 * analysis.p99.as_f64()).max(old_us as f64 + 25_000.0)
    };
    error_share(new) > error_share(old) * analysis.error_rate.as_f64()
        || new.p50_us.zip(old.p50_us).is_some_and(is_slower)
}
