//! Sentences about how a release was judged, by its users' requests and by the gates of its
//! pipeline file. The functions are pure and read no state.

use swell_analysis::{
    Assessment, Concern, Count, Figures, Finding, REQUESTS_MIN, Severity, Symptom,
};
use swell_pipeline_file::{Compare, Judge, Thousandths};
use swell_records::{
    event::{DataKey, Event, EventKind},
    gate::Gate,
    remedy::Remedy,
    rollout::{
        BlownFuse, Disturbance, Evidence, QueryError, QueryResult, Rollout, RolloutHead, Settings,
        TrafficEvidence, Unsplit, Verdict, VerdictRecord, state::BakeFit,
    },
};
use swell_values::{
    ids::ReleaseId,
    units::{BasisPoints, Millis},
};

use crate::{processes::route_use, remedy};

/// The evidence of a bake during maintenance.
pub(crate) const MAINTENANCE: &str = "not judged, because users got the maintenance page";

const IGNORED_ERRORS: &str = "most of these failures were not judged, because they hit only a few addresses or unknown routes";
const SHARED_ERRORS: &str = "the errors of both releases jumped, which can hide a difference";

/// The two releases that a sentence compares.
#[derive(Debug, Clone)]
pub struct Compared<'a> {
    pub new: String,
    pub old: String,
    /// The rollout's settings, if they are available.
    pub settings: Option<&'a Settings>,
}

impl Default for Compared<'_> {
    fn default() -> Self {
        Self {
            new: "the new release".to_owned(),
            old: "the old release".to_owned(),
            settings: None,
        }
    }
}

impl<'a> Compared<'a> {
    /// The release of `rollout`, and the one that was stable when it began.
    pub fn of(rollout: &'a RolloutHead) -> Self {
        let named = Self { settings: Some(&rollout.settings), ..Self::with_new(&rollout.release) };
        Self { old: rollout.stable.as_ref().map_or(named.old, ToString::to_string), ..named }
    }

    /// Use this when only the new release is known.
    pub fn with_new(release: &ReleaseId) -> Self {
        Self { new: release.to_string(), ..Self::default() }
    }
}

/// Formats a share from 0 to 1 as `48%` or `0.2%`. Only exactly 0 gives `0%`, and only exactly 1
/// gives `100%`.
pub fn percent(share: f64) -> String {
    match share * 100.0 {
        percent if percent > 0.0 && percent < 0.1 => "under 0.1%".to_owned(),
        percent if percent < 10.0 => format!("{}%", (percent * 10.0).round() / 10.0),
        percent if percent < 100.0 => format!("{}%", percent.round().min(99.0)),
        _ => "100%".to_owned(),
    }
}

/// Microseconds as milliseconds, with one decimal.
pub fn millis(micros: u64) -> f64 {
    (micros as f64 / 100.0).round() / 10.0
}

fn latency(micros: Option<u64>) -> String {
    match micros.map(millis) {
        Some(millis) if millis < 10.0 => format!("{millis} ms"),
        Some(millis) => format!("{millis:.0} ms"),
        None => "unknown".to_owned(),
    }
}

fn requests(count: u64) -> String {
    if count == 1 { "1 request".to_owned() } else { format!("{count} requests") }
}

fn share_of(errors: u64, all: u64) -> String {
    if errors == 0 {
        String::new()
    } else {
        format!(" ({})", percent(errors as f64 / all.max(1) as f64))
    }
}

/// Formats failed requests as `11 of 23 requests (48%)`.
pub fn failed_of(errors: u64, all: u64) -> String {
    format!("{errors} of {}{}", requests(all), share_of(errors, all))
}

/// Describes what the judge found in users' requests, with the metrics of both releases.
pub fn traffic(evidence: &TrafficEvidence, compared: &Compared) -> String {
    let finding = evidence.assessment.finding;
    let concerns = &evidence.details.concerns;
    let mut text = match (finding, concerns.first()) {
        (Finding::Worse(_) | Finding::Suspect(_), Some(first)) => {
            concern(first, evidence, compared) + &examples(first)
        }
        _ => totals(evidence, compared),
    };

    if concerns.iter().any(|concern| concern.symptom == Symptom::SharedErrors) {
        text += &format!("; {SHARED_ERRORS}");
    }
    if let Some(ignored) = ignored_errors(evidence) {
        text += &format!("; {}", concern(ignored, evidence, compared));
    }
    if let Some(warm_up) = concerns.iter().find(|concern| concern.symptom == Symptom::WarmUp) {
        text += &format!("; {}", concern(warm_up, evidence, compared));
    }
    if let Some(region) = &evidence.region {
        text += &format!(", measured in {region}");
    }
    if evidence.is_shadow && matches!(finding, Finding::Worse(_) | Finding::Suspect(_)) {
        let is_decisive = matches!(finding, Finding::Worse(_))
            || (matches!(finding, Finding::Suspect(Symptom::Errors | Symptom::Latency))
                && compared
                    .settings
                    .is_some_and(|settings| settings.analysis.judge == Judge::Threshold));
        let rolls_back =
            is_decisive && !compared.settings.is_some_and(|settings| settings.irreversible);
        text += &format!(
            "; without shadow mode, the rollout would have {}",
            if rolls_back { "rolled back" } else { "paused" }
        );
    }
    text
}

/// The warning about failures that did not count, unless the judge found something else.
fn ignored_errors(evidence: &TrafficEvidence) -> Option<&Concern> {
    let first = evidence.details.concerns.iter().find(|concern| concern.symptom != Symptom::WarmUp);
    first.filter(|concern| concern.symptom == Symptom::IgnoredErrors)
}

/// Describes a bake by its totals. Verdicts of version 0.1.0 have nothing else.
fn totals(evidence: &TrafficEvidence, compared: &Compared) -> String {
    let Assessment { finding, new, old, .. } = evidence.assessment;
    let failed = |figures: Figures| Count::new(figures.errors, figures.requests);
    let describe = |symptom| {
        concern(
            &Concern::new(symptom, Severity::Warn, failed(new), failed(old)),
            evidence,
            compared,
        )
    };
    let errors = describe(Symptom::Errors);

    match finding {
        Finding::Worse(symptom) | Finding::Suspect(symptom) => describe(symptom),
        Finding::Leaning | Finding::Fine if new.p99_us.and(old.p99_us).is_some() => {
            format!(
                "{errors}; their p99 latencies were {} and {}",
                latency(new.p99_us),
                latency(old.p99_us)
            )
        }
        Finding::Leaning | Finding::Fine => errors,
        Finding::TooFewRequests => {
            let reached = if new.requests < REQUESTS_MIN {
                format!("{} reached {}", requests(new.requests), compared.new)
            } else {
                format!("{} reached {}", requests(old.requests), compared.old)
            };
            let text = format!(
                "not judged: {reached}, and the judge needs {REQUESTS_MIN} for each release"
            );
            if new.errors > 0 { format!("{text}; {errors}") } else { text }
        }
    }
}

/// Describes one concern of `evidence`, with the figures of both releases.
pub fn concern(concern: &Concern, evidence: &TrafficEvidence, compared: &Compared) -> String {
    let Compared { new, old, .. } = compared;
    let has_control = evidence.assessment.has_control;
    let when = if has_control { "" } else { " in its last minutes before the switch" };
    let route = concern.route.as_ref().map(|route| format!(" for {route}")).unwrap_or_default();
    let of_new = failed_of(concern.new.affected, concern.new.requests);
    let Count { affected, requests } = concern.old;
    let of_old = format!("{affected} of {requests}{}", share_of(affected, requests));

    match concern.symptom {
        Symptom::Errors if requests == 0 => format!("{new} failed {of_new}{route}"),
        Symptom::Errors => format!("{new} failed {of_new}{route}, and {old} failed {of_old}{when}"),
        Symptom::Latency => {
            let mut routes = evidence.details.routes.iter();
            let row = routes.find(|row| Some(&row.route) == concern.route.as_ref());
            format!(
                "{new} is slower{route}: it answered in {}, and {old} in {}{when}",
                times(row.map_or(evidence.assessment.new, |row| row.new)),
                times(row.map_or(evidence.assessment.old, |row| row.old))
            )
        }
        Symptom::Unusual => {
            format!("{new} gave an unusual answer to {of_new}{route}, and {old} to {of_old}{when}")
        }
        Symptom::Assets => format!(
            "{new} had the file for none of {} requests for assets, and {old} served {}",
            concern.new.requests,
            requests.saturating_sub(affected)
        ),
        Symptom::SharedErrors => SHARED_ERRORS.to_owned(),
        Symptom::MainClients => format!(
            "{new} failed, refused or delayed {of_new} from the busiest addresses, and {old} {of_old}{when}"
        ),
        Symptom::IgnoredErrors => {
            format!("in all, {new} failed {of_new} and {old} {of_old}{when}, but {IGNORED_ERRORS}")
        }
        Symptom::LostNames => format!(
            "{new} no longer gives the {}{route}: {} addresses got an answer without that, and {of_old} from {old}",
            Vec::from_iter(concern.lost.iter().map(ToString::to_string)).join(", the "),
            concern.new.affected
        ),
        Symptom::RouteUse => route_use(
            concern.route.as_deref().unwrap_or_default(),
            concern.use_percent.unwrap_or_default(),
            new,
        ),
        Symptom::WarmUp => format!("{new} is slower, but is catching up as it warms up"),
    }
}

fn times(figures: Figures) -> String {
    format!("a median of {} (p99 {})", latency(figures.p50_us), latency(figures.p99_us))
}

/// The statuses of a concern and one request to look up, as a suffix for its sentence.
fn examples(concern: &Concern) -> String {
    let statuses: Vec<String> =
        concern.endings.iter().map(|(ending, _)| ending.to_string()).collect();
    if statuses.is_empty() {
        return String::new();
    }
    let request = concern.request_ids.first().map(|id| format!(", as in request {id}"));
    format!("; status: {}{}", statuses.join(" or "), request.unwrap_or_default())
}

/// The hint for a verdict on users' requests. `logs` is the command that shows the output.
fn traffic_hint(traffic: &TrafficEvidence, rollout: &RolloutHead, logs: &str) -> Option<String> {
    let service = &traffic.service;
    let accept = format!("if that is intended, accept it with `swell promote {}`", rollout.id);
    let symptom = match traffic.assessment.finding {
        Finding::Worse(symptom) | Finding::Suspect(symptom) => symptom,
        Finding::Leaning | Finding::Fine => {
            let mut symptoms = traffic.details.concerns.iter().map(|concern| concern.symptom);
            symptoms.rfind(|symptom| !matches!(symptom, Symptom::RouteUse | Symptom::WarmUp))?
        }
        Finding::TooFewRequests => {
            return Some(
                "send more requests, or raise `bake` or `traffic` in the pipeline file".to_owned(),
            );
        }
    };

    Some(match symptom {
        Symptom::Errors | Symptom::IgnoredErrors => crate::processes::errors_hint(service, rollout),
        Symptom::MainClients => format!(
            "find the addresses in the gateways' access logs; if they are a stranger's, go on with `swell promote {}`",
            rollout.id
        ),
        Symptom::Latency if traffic.details.severity() == Some(Severity::Pause) => {
            format!("find out what slows the route down; {accept}")
        }
        Symptom::Latency | Symptom::WarmUp => format!(
            "find out what slows service {service} down; if that is expected, raise `analysis.p99` in the pipeline file"
        ),
        Symptom::LostNames => format!("check whether clients still need that name; {accept}"),
        Symptom::Unusual | Symptom::RouteUse => {
            format!("find out why service {service} answers differently; {accept}")
        }
        Symptom::Assets => format!("check whether the package lacks its static files; {accept}"),
        Symptom::SharedErrors => format!("look for a common cause with {logs}"),
    })
}

/// Explains why a gateway stopped sending traffic to the new release.
pub fn fuse(
    BlownFuse { gateway, service, failures }: &BlownFuse,
    Compared { new, old, .. }: &Compared,
) -> String {
    let route = failures.as_ref().and_then(|failures| failures.route.as_ref());
    let route = route.map(|route| format!(", mostly for {route}")).unwrap_or_default();
    let examples = failures.as_deref().map(examples).unwrap_or_default();
    format!(
        "service {service} of {new} failed many requests in a row{route}, so gateway {gateway} sent all users back to {old}{examples}"
    )
}

/// Names the gateways that send no measurements. There are `count` of them, and `names` has the
/// first few.
pub fn silent_gateways(names: &[String], count: u64) -> String {
    let more = count.saturating_sub(names.len() as u64);
    let named =
        names.join(", ") + &if more > 0 { format!(" and {more} more") } else { String::new() };
    if count == 1 {
        format!("gateway {named} sends no measurements")
    } else {
        format!("gateways {named} send no measurements")
    }
}

/// The result of an HTTP gate: `failed` of `all` requests failed, and the share `success` had to
/// succeed.
pub fn http(
    path: &str,
    failed: u64,
    all: u64,
    success: BasisPoints,
    last_failure: Option<&str>,
    new: &str,
) -> String {
    if all == 0 {
        return format!("no instance of {new} could be asked for {path}");
    }
    let last = last_failure
        .map(|failure| format!("; the last failure was: {failure}"))
        .unwrap_or_default();
    format!("{new} failed {} for {path}, and {success} must succeed{last}", failed_of(failed, all))
}

/// Formats the bounds of a gate, such as `above 1 and below 1000`.
pub fn bounds(below: Option<Thousandths>, above: Option<Thousandths>) -> String {
    let above = above.map(|bound| format!("above {bound}"));
    let below = below.map(|bound| format!("below {bound}"));
    above.into_iter().chain(below).collect::<Vec<_>>().join(" and ")
}

/// What a gate with `compare` forbids: `higher` or `lower`.
pub fn forbidden(compare: Compare) -> &'static str {
    if compare == Compare::NotHigher { "higher" } else { "lower" }
}

/// The result of a Prometheus gate.
pub fn query(query: &str, result: &QueryResult, Compared { new, old, .. }: &Compared) -> String {
    match result {
        QueryResult::Value { value, below, above } => {
            format!("`{query}` is {value}, and must be {}", bounds(*below, *above))
        }
        QueryResult::Compared { compare, is_worse, new_mean, old_mean, points } => format!(
            "`{query}` is {}clearly {} for {new} than for {old}: the means of {points} values are {new_mean} and {old_mean}",
            if *is_worse { "" } else { "not " },
            forbidden(*compare)
        ),
        QueryResult::Unanswered(QueryError::NotConfigured) => {
            format!(
                "`{query}` cannot be run, because the leading server lacks the setting `prometheus`"
            )
        }
        QueryResult::Unanswered(QueryError::NoData) => {
            format!("Prometheus has too little data for `{query}`")
        }
        QueryResult::Unanswered(QueryError::Ambiguous) => {
            format!("`{query}` gives several values, and a gate needs one number")
        }
        QueryResult::Unanswered(QueryError::Failed(why)) => {
            format!("Prometheus failed to answer `{query}`: {why}")
        }
    }
}

/// The hint for the evidence that stopped `rollout`. Returns `None` for evidence about targets,
/// because target failures have their own hints.
pub fn hint(evidence: &Evidence, rollout: &RolloutHead) -> Option<String> {
    let logs = format!("`swell logs {} --env {}`", rollout.pipeline, rollout.environment);
    Some(match evidence {
        Evidence::Traffic(traffic) => traffic_hint(traffic, rollout, &logs)?,
        Evidence::Fuse(fuse) => crate::processes::errors_hint(&fuse.service, rollout),
        Evidence::BothReleasesFail { .. } => format!(
            "look for a common cause with {logs}, such as overload or a database that is down; \
             resume once both releases are healthy"
        ),
        Evidence::Disturbed(Disturbance::Stall { .. }) => {
            "look at the load, memory and disks of that machine, and resume once it answers".to_owned()
        }
        Evidence::Disturbed(Disturbance::Flood { .. }) => {
            "find the address in a gateway's access log, and resume once it has stopped or is \
             blocked; list a proxy of yours in `trusted_proxies`"
                .to_owned()
        }
        Evidence::Watch(_) => format!("read {logs}, and deploy a fix"),
        Evidence::Process(found) => crate::processes::hint(found, rollout),
        Evidence::Maintenance => format!(
            "run `{}` before you resume; `swell deploy --now` needs no users",
            remedy::command(&Remedy::EndMaintenance(rollout.deployment_id()))
        ),
        Evidence::TimedOutUnderLoad { .. } => {
            "abort if the old release copes with the same traffic; otherwise resume once the overload is over".to_owned()
        }
        Evidence::GatewaysSilent { .. } => {
            "start or reconnect the gateway, or remove it with `swell gateway rm NAME`; after a minute away, a bake can pass without it"
                .to_owned()
        }
        Evidence::Http { .. } => format!("check the gate's path in the pipeline file, and the service's output with {logs}"),
        Evidence::Query { result: QueryResult::Unanswered(error), .. } => match error {
            QueryError::NotConfigured => "set `prometheus` to the address of Prometheus on every server, and restart them",
            QueryError::NoData => {
                "check that Prometheus scrapes the instances; /v1/discovery/prometheus lists them with their labels"
            }
            QueryError::Ambiguous => "wrap the query in an aggregation, such as `max(…)` or `sum(…)`",
            QueryError::Failed(_) => "check the query, and that the servers can reach the address in their setting `prometheus`",
        }
        .to_owned(),
        Evidence::Query { .. } => "look at the query's graph in Prometheus; correct the release, or else the gate".to_owned(),
        Evidence::Task { run, .. } => format!("read its whole output with `swell task logs {}`", (*run)?),
        Evidence::Converged { .. }
        | Evidence::Baked { .. }
        | Evidence::Switch { .. }
        | Evidence::TooManyFailures { .. }
        | Evidence::NoneHealthy { .. }
        | Evidence::NoneReached { .. }
        | Evidence::UnavailabilityExhausted { .. }
        | Evidence::Promoted { .. } => return None,
    })
}

/// Says that the machines with these `names` have stalled.
pub(crate) fn stall(names: &str) -> String {
    format!("{names} stalled: the probes of both releases timed out there at the same time")
}

/// Says that the new release of `service` was flooded.
pub(crate) fn flood(service: &str) -> String {
    format!("one address made most of the load on the new release of service {service}")
}

/// The checks that a rollout waits for, as a phrase that follows "waits for".
pub fn awaited(gates: &[Gate]) -> String {
    let name = |gate: &Gate| match gate {
        Gate::Analysis => "the analysis of traffic".to_owned(),
        Gate::Http(place) => format!("gate {} (HTTP)", u32::from(*place) + 1),
        Gate::Prometheus(place) => format!("gate {} (Prometheus)", u32::from(*place) + 1),
        Gate::Command(place) => format!("gate {} (command)", u32::from(*place) + 1),
        Gate::Before | Gate::After => format!("the {} task", gate.name()),
        Gate::Fetch | Gate::StopWorkers | Gate::Hold => "the switch".to_owned(),
        Gate::Convergence | Gate::Check | Gate::Bake => format!("the {}", gate.name()),
    };
    format!("the verdict of {}", gates.iter().map(name).collect::<Vec<_>>().join(" and "))
}

/// Explains why bakes with these settings do not judge traffic, as a clause that follows "because".
/// Returns `None` if traffic is judged, and for a rollback.
pub fn unjudged_because(settings: &Settings) -> Option<&'static str> {
    Some(match settings.unsplit {
        Some(Unsplit::Rollback) => return None,
        Some(Unsplit::Detached) => {
            "the first deploy after a restore has no release to compare with"
        }
        Some(Unsplit::FirstDeploy) => "a first deploy has no release to compare with",
        Some(Unsplit::SameRelease) => "the environment already runs that release",
        Some(Unsplit::Rolling) => "the strategy `rolling` splits no traffic",
        Some(Unsplit::NoHttp) => "none of its services has an HTTP probe or a port named `http`",
        Some(Unsplit::InPlace) => {
            "its HTTP services have fixed ports or start in place (the default with `data`), so two releases cannot run side by side"
        }
        Some(Unsplit::Switch) => "the old release may not survive the migration",
        Some(Unsplit::OldRelease) if settings.fit == Some(BakeFit::Outage) => {
            "the old release is failing, so there is nothing to compare with"
        }
        Some(Unsplit::OldRelease) => {
            "the old release is down, or has none of its HTTP services in a form that can run beside it"
        }
        None if settings.bake == Millis(0) && settings.fit == Some(BakeFit::Idle) => {
            "there is next to no traffic; its first users decide, during its probation"
        }
        None if settings.bake == Millis(0) => "its bake is 0s",
        None => return None,
    })
}

/// Says what was not judged in `rollout`, and why. Returns `None` if nothing was skipped.
pub fn not_judged(rollout: &Rollout) -> Option<String> {
    if rollout.pipeline.is_accessory() {
        return None;
    }

    let release = &rollout.release;
    let mut parts = Vec::new();
    // The watch still compares such a release with the time before.
    let is_watched = matches!(
        rollout.settings.unsplit,
        Some(Unsplit::InPlace | Unsplit::Rolling | Unsplit::Switch)
    );
    let lack = if is_watched { "had no canary" } else { "was not judged by its traffic" };
    let why = unjudged_because(&rollout.settings);
    parts.extend(why.map(|why| format!("{release} {lack}, because {why}")));

    let is_passed =
        |record: &&VerdictRecord| (record.gate, record.verdict) == (Gate::Analysis, Verdict::Pass);
    let bakes: Vec<&Evidence> =
        rollout.verdicts.iter().filter(is_passed).map(|record| &record.evidence).collect();
    let analyzed = rollout.verdicts.iter().filter(|record| record.gate == Gate::Analysis).count();
    let of_bakes = |count: usize| match analyzed {
        1 => "its bake".to_owned(),
        all => format!("{count} of {all} bakes"),
    };
    let too_few = bakes.iter().filter_map(|evidence| match evidence {
        Evidence::Traffic(traffic) if traffic.assessment.finding == Finding::TooFewRequests => {
            Some(traffic.assessment)
        }
        _ => None,
    });

    let errors = too_few.clone().map(|bake| bake.new.errors).fold(0, u64::saturating_add);
    let all = too_few.clone().map(|bake| bake.new.requests).fold(0, u64::saturating_add);
    let too_few: Vec<u64> =
        too_few.map(|assessment| assessment.new.requests.min(assessment.old.requests)).collect();
    if let Some(most) = too_few.iter().max() {
        parts.push(format!(
            "{release} was not judged in {}, because of too few requests: a release got at most {most}, and the judge needs \
             {REQUESTS_MIN}",
            of_bakes(too_few.len())
        ));
    }

    if errors > 0 {
        parts.push(format!("it failed {} in that time", failed_of(errors, all)));
    }

    let ignored = bakes.iter().rev().find_map(|evidence| match evidence {
        Evidence::Traffic(traffic) => ignored_errors(traffic),
        _ => None,
    });
    if let Some(Concern { new, .. }) = ignored {
        let failed = failed_of(new.affected, new.requests);
        parts.push(format!("{release} failed {failed} in a bake, but {IGNORED_ERRORS}"));
    }

    if let count @ 1.. =
        bakes.iter().filter(|evidence| matches!(evidence, Evidence::GatewaysSilent { .. })).count()
    {
        parts.push(format!(
            "{release} was not judged in {}, because a gateway sent no measurements",
            of_bakes(count)
        ));
    }

    if bakes.iter().any(|evidence| matches!(evidence, Evidence::Maintenance)) {
        parts.push(format!("{release} was {MAINTENANCE}"));
    }

    let promoted = rollout.verdicts.iter().filter(|record| record.verdict == Verdict::Overridden);
    let mut promoted: Vec<String> = promoted
        .map(|record| format!("the {} of wave {}", record.gate.name(), record.wave + 1))
        .collect();
    promoted.dedup();
    if !promoted.is_empty() {
        parts.push(format!(
            "{release} did not have to pass {}, because a person promoted it",
            promoted.join(" and ")
        ));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Renders the events about traffic, and those whose reason is the evidence of a check.
pub fn event_sentence(event: &Event) -> Option<String> {
    let data = |key| event.data.get(&key).map_or("", String::as_str);
    let number = |key| data(key).parse::<u64>().unwrap_or_default();
    let count = requests(number(DataKey::Requests));
    let failed = failed_of(number(DataKey::Failed), number(DataKey::Requests));
    let pipeline = data(DataKey::Pipeline);
    let release = data(DataKey::Release);
    let traffic = data(DataKey::Traffic);
    let optional = |label: &str, key| {
        event.data.get(&key).map(|value| format!("{label} {value}")).unwrap_or_default()
    };
    let route = optional(" for", DataKey::Route);
    let examples =
        optional("; status:", DataKey::Statuses) + &optional("; request ids:", DataKey::RequestIds);

    Some(match (event.kind, data(DataKey::Reason)) {
        (EventKind::RolloutTrafficShifted, _) => format!("{release} has {traffic} of the traffic"),
        (EventKind::EnvironmentWarmTimeEnded, _) => format!("{release} is no longer kept warm"),
        (EventKind::EnvironmentRequestsFailing, _) => {
            format!("{pipeline} failed {failed} in the last minute")
        }
        (EventKind::EnvironmentRequestsRecovered, _) => {
            format!("{pipeline} no longer fails its users")
        }
        (_, "more-errors") => {
            format!(
                "the new release failed {failed}{route}, a larger share than the old release{examples}"
            )
        }
        (_, "slower") => {
            format!("the new release answered more slowly than the old release{route}")
        }
        (_, "unusual-answers") => {
            format!(
                "the new release gave far more unusual answers than the old release{route}{examples}"
            )
        }
        (_, "main-clients") => format!(
            "the new release served the busiest addresses worse than the old release{examples}"
        ),
        (_, "names-lost") => {
            format!("the new release's answers{route} have lost a JSON key or a cookie")
        }
        (_, "route-use") => {
            route_use(data(DataKey::Route), data(DataKey::Percent).parse().ok()?, release)
        }
        (_, "assets-missing") => "the new release served none of its assets".to_owned(),
        (_, "not-judged") if number(DataKey::Failed) > 0 => {
            format!("not judged: the new release failed {failed}")
        }
        (_, "not-judged") => format!("not judged: {count} reached the new release"),
        (_, "no-worse") => {
            format!("the new release failed {failed}, and was not found worse than the old release")
        }
        (_, "fuse-blown") => format!(
            "service {} of the new release failed many requests in a row at gateway {}",
            data(DataKey::Service),
            data(DataKey::Gateway)
        ),
        (_, "target-stalled") => stall(data(DataKey::Target)),
        (_, "flooded") => flood(data(DataKey::Service)),
        (_, "maintenance") => MAINTENANCE.to_owned(),
        (_, "gateways-silent") => {
            format!("no measurements come from gateway {}", data(DataKey::Gateway))
        }
        (_, "http-checked") => format!("the new release failed {failed} of an HTTP gate"),
        (_, "query-unanswered") => "the query of a Prometheus gate gave no number".to_owned(),
        (_, "query-answered") => "Prometheus answered the query of a gate".to_owned(),
        _ => return None,
    })
}
