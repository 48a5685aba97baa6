//! The evidence of a verdict as numbers and names, for programs. [`crate::reason::evidence`] makes
//! the sentence.

use serde::{Deserialize, Serialize};
use swell_records::rollout::{Evidence, QueryResult};
use utoipa::ToSchema;

use crate::fleet::targets::TargetSet;

/// Evidence for a verdict. Numbers count targets, unless their names say otherwise.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum EvidenceView {
    /// The targets of the wave became healthy. `down_before` counts targets that were already down.
    /// `left_out` counts targets that get the release later.
    Converged { healthy: u64, failed: u64, down_before: u64, left_out: u64 },
    /// Targets did their part of a stage of a switch, apart from the `missing` ones.
    Switch { ready: u64, missing: TargetSet },
    /// The changed targets were watched for the bake time.
    Baked { healthy: u64, changed: u64, duration_ms: u64 },
    /// More targets failed than allowed, or no target of the wave is healthy.
    TargetsFailed { failed: TargetSet },
    /// A rollback could reach none of its targets.
    TargetsUnreached { targets: TargetSet },
    /// So many targets are down that no other may be changed.
    TargetsUnavailable { unchanged: TargetSet, unavailable: TargetSet },
    /// A service of the new release fails, but the old release fails its probes too. `old` has
    /// some of the targets on which it does.
    BothReleasesFail { service: String, old: TargetSet },
    /// Something other than the release disturbed the step, which is repeated up to three times.
    /// `cause` is a name such as `target-stalled`.
    Disturbed { cause: String },
    /// A person promoted the rollout.
    Promoted { by: String },
    /// A run of a task ended. If `run` is null, the migration had already succeeded earlier.
    Task { run: Option<String>, name: String },
    /// The judge compared users' requests for `watched_ms`. The verdict's `traffic` has the
    /// metrics. If `shadow` is true, the verdict was only recorded.
    Traffic { watched_ms: u64, shadow: bool },
    /// A gateway stopped sending traffic to the new release after consecutive failed requests.
    Fuse { gateway: String, service: String },
    /// The processes of a service look worse. `signal` is `errors`, `idle`, `cpu` or `memory`.
    Process { service: String, signal: String },
    /// The watch compared with the time before the rollout. `finding` is a name such as
    /// `failures-returned` or `migration-broke-both`, and `migration` the id of that task's run.
    Watch { finding: String, migration: Option<String> },
    /// Gateways sent no measurements.
    GatewaysSilent { names: Vec<String>, count: u64 },
    /// Users got the maintenance page.
    Maintenance,
    /// An HTTP gate sent requests of its own.
    Http { path: String, requests: u64, failed_requests: u64 },
    /// A Prometheus gate ran its query. `value` is the result for the new release, or null if the
    /// query returned no number.
    Query { query: String, value: Option<String>, old_value: Option<String> },
}

impl EvidenceView {
    /// The numbers and names of `evidence`.
    pub fn of(evidence: &Evidence) -> Self {
        match evidence.clone() {
            Evidence::Converged { healthy, failed, down_before, left_out } => {
                Self::Converged { healthy, failed, down_before, left_out }
            }
            Evidence::Switch { ready, missing } => Self::Switch { ready, missing: missing.into() },
            Evidence::Baked { healthy, changed, duration } => {
                Self::Baked { healthy, changed, duration_ms: duration.0 }
            }
            Evidence::TooManyFailures { failed, .. }
            | Evidence::NoneHealthy { failed, .. }
            | Evidence::TimedOutUnderLoad { failed } => {
                Self::TargetsFailed { failed: failed.into() }
            }
            Evidence::NoneReached { targets } => Self::TargetsUnreached { targets: targets.into() },
            Evidence::UnavailabilityExhausted { unchanged, unavailable } => {
                Self::TargetsUnavailable {
                    unchanged: unchanged.into(),
                    unavailable: unavailable.into(),
                }
            }
            Evidence::Task { run, name, .. } => {
                Self::Task { run: run.map(|run| run.to_string()), name }
            }
            Evidence::BothReleasesFail { service, old } => {
                Self::BothReleasesFail { service: service.to_string(), old: old.into() }
            }
            Evidence::Disturbed(cause) => Self::Disturbed { cause: cause.name().to_owned() },
            Evidence::Promoted { by, .. } => Self::Promoted { by: by.to_string() },
            Evidence::Traffic(traffic) => {
                Self::Traffic { watched_ms: traffic.watched.0, shadow: traffic.is_shadow }
            }
            Evidence::Fuse(fuse) => {
                Self::Fuse { gateway: fuse.gateway, service: fuse.service.to_string() }
            }
            Evidence::Process(found) => Self::Process {
                service: found.service.to_string(),
                signal: found.symptom.name().to_owned(),
            },
            Evidence::Watch(finding) => Self::Watch {
                finding: finding.kind.name().to_owned(),
                migration: finding.migration.map(|migration| migration.run.to_string()),
            },
            Evidence::Maintenance => Self::Maintenance,
            Evidence::GatewaysSilent { names, count } => Self::GatewaysSilent { names, count },
            Evidence::Http { path, requests, failed, .. } => {
                Self::Http { path, requests, failed_requests: failed }
            }
            Evidence::Query { query, result } => {
                let (value, old_value) = match result {
                    QueryResult::Value { value, .. } => (Some(value), None),
                    QueryResult::Compared { new_mean, old_mean, .. } => {
                        (Some(new_mean), Some(old_mean))
                    }
                    QueryResult::Unanswered(_) => (None, None),
                };
                Self::Query { query, value, old_value }
            }
        }
    }
}
