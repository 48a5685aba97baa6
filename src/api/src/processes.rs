//! The API's views of a rollout's warnings and of the comparison of its processes, with sentences.

use serde::{Deserialize, Serialize};
use swell_records::{
    event::{DataKey, Event},
    rollout::{
        RolloutHead,
        processes::{ProcessEvidence, ProcessSymptom, RouteWarning},
    },
};
use swell_values::{
    ids::ServiceName,
    units::{ByteSize, Millis},
};
use utoipa::ToSchema;

/// Finding that did not stop a rollout.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RolloutWarningView {
    /// Stable name of the signal: `cpu`, `memory`, `errors`, `connection-errors`, `idle`,
    /// `less-work` or `route-use`.
    pub kind: String,
    /// Name of the service.
    pub service: String,
    /// The finding, in a sentence.
    pub summary: String,
}

impl RolloutWarningView {
    /// The warnings of `rollout`, those about processes first.
    pub fn all(rollout: &RolloutHead) -> Vec<Self> {
        let view = |warning: &ProcessEvidence| Self {
            kind: warning.symptom.name().to_owned(),
            service: warning.service.to_string(),
            summary: sentence(warning, &rollout.release.to_string()),
        };
        let of_route = |RouteWarning { service, route, percent }: &RouteWarning| Self {
            kind: "route-use".to_owned(),
            service: service.to_string(),
            summary: route_use(route, *percent, &rollout.release.to_string()),
        };
        let findings = &rollout.findings;
        findings.warnings.iter().map(view).chain(findings.routes.iter().map(of_route)).collect()
    }
}

/// Errors that began with a rollout, in its new release or in the old one.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NewErrorsView {
    /// Up to eight errors. Stack traces and frequent errors come first.
    pub errors: Vec<NewErrorView>,
}

/// Group of similar errors in the output of a service.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NewErrorView {
    /// Name of the service.
    pub service: String,
    /// Message of one of the errors, with secrets masked.
    pub message: String,
    /// Innermost frame of the application's own code, such as `shop/tax.py, line 41`. Null for an
    /// error without a stack trace.
    pub location: Option<String>,
    /// Number of occurrences in the new release. In a large fleet, only a sample of the targets is
    /// counted.
    pub count: u64,
    /// Number of occurrences in the old release, all of them since the rollout started.
    #[serde(default)]
    #[schema(required)]
    pub old_count: u64,
}

/// Describes a finding about the release `new`.
pub fn sentence(ProcessEvidence { service, symptom }: &ProcessEvidence, new: &str) -> String {
    let finding = match *symptom {
        ProcessSymptom::Errors { count } => {
            format!("prints a new error for a large share of its requests or jobs ({count} times)")
        }
        ProcessSymptom::ConnectionErrors { count } => format!(
            "keeps printing a new error ({count} times), which may be an outage of another system"
        ),
        ProcessSymptom::Idle { within } => {
            format!("has shown no work for {within}, although its old release had jobs to do")
        }
        ProcessSymptom::LessWork { percent } => format!(
            "shows {percent}% of the old release's work, by its output or its CPU time; check that it takes jobs"
        ),
        ProcessSymptom::Cpu { percent } => format!(
            "needs at least {:.1} times the old release's CPU time for each request",
            percent as f64 / 100.0
        ),
        ProcessSymptom::Memory { bytes, within } => {
            format!(
                "may leak memory: an instance grew steadily, by {} in {within}",
                ByteSize(bytes)
            )
        }
    };
    format!("service {service} of {new} {finding}")
}

/// Says how often the users of the release `new` call a route, given as a `percent` of how often
/// the old release's users do.
pub fn route_use(route: &str, percent: u32, new: &str) -> String {
    let often = match percent {
        0 => return format!("the users of {new} no longer reach {route}"),
        1..100 => format!("only {percent}%"),
        _ => format!("{} times", percent.saturating_add(50) / 100),
    };
    format!("the users of {new} call {route} {often} as often as those of the old release")
}

/// What to do about a rollout that is paused for `evidence`.
pub fn hint(evidence: &ProcessEvidence, rollout: &RolloutHead) -> String {
    format!(
        "check service {} with `swell logs {} --env {}`",
        evidence.service, rollout.pipeline, rollout.environment
    )
}

/// Where to find the errors behind the failed requests of `service`.
pub fn errors_hint(service: &ServiceName, rollout: &RolloutHead) -> String {
    let logs = format!("`swell logs {} --env {}`", rollout.pipeline, rollout.environment);
    let hint = format!("look for the errors of service {service} with {logs}");
    if rollout.findings.new_errors.is_some() {
        return hint;
    }
    format!(
        "{hint}; if there are none, make it log its exceptions (Django needs a `LOGGING` setting)"
    )
}

/// Renders the events whose reason is a finding about processes.
pub fn event_sentence(event: &Event) -> Option<String> {
    let number = |key| event.data.get(&key).and_then(|text| text.parse().ok()).unwrap_or(0);
    let count = number(DataKey::Count);
    let symptoms = [
        ProcessSymptom::Errors { count },
        ProcessSymptom::ConnectionErrors { count },
        ProcessSymptom::Idle { within: Millis(number(DataKey::DurationMs)) },
        ProcessSymptom::LessWork { percent: number(DataKey::Percent) },
        ProcessSymptom::Cpu { percent: number(DataKey::Percent) },
        ProcessSymptom::Memory {
            bytes: number(DataKey::SizeBytes),
            within: Millis(number(DataKey::DurationMs)),
        },
    ];

    let signal = event.data.get(&DataKey::ProcessSignal)?;
    let symptom = symptoms.into_iter().find(|symptom| symptom.name() == signal)?;
    let service = event.data.get(&DataKey::Service)?.parse().ok()?;
    let release = event.data.get(&DataKey::Release).map_or("the new release", String::as_str);
    Some(sentence(&ProcessEvidence { service, symptom }, release))
}
