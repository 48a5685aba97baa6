//! What a rollout keeps from the comparison of its releases' processes, and its other warnings.
//! These records hold no output of a service, because everybody who sees the rollout may read them.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_values::{digest::Digest, ids::ServiceName, units::Millis};

/// The most warnings of one rollout.
pub const WARNINGS_MAX: usize = 16;

/// The findings that did not stop a rollout.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessFindings {
    /// At most one for each service and signal.
    pub warnings: Vec<ProcessEvidence>,
    /// What the judge found in the use of routes, at most once for each route.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<RouteWarning>,
    /// The errors that began with the rollout, in the content store. Never shown, because a
    /// digest gives access to its content.
    pub new_errors: Option<Digest>,
}

impl ProcessFindings {
    /// Whether nothing was found.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether `warning` is new, and there is room for it.
    pub fn accepts(&self, warning: &ProcessEvidence) -> bool {
        self.warnings.len() < WARNINGS_MAX
            && !self.warnings.iter().any(|known| known.has_subject_of(warning))
    }
}

/// The new release's users call a route far less often than the old one's, or far more.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteWarning {
    pub service: ServiceName,
    pub route: String,
    /// How often they call it, as a percentage of how often the old release's users do.
    pub percent: u32,
}

/// How the processes of a service are worse in the new release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessEvidence {
    pub service: ServiceName,
    pub symptom: ProcessSymptom,
}

impl ProcessEvidence {
    /// Whether both are about the same service and signal.
    pub fn has_subject_of(&self, other: &Self) -> bool {
        self.service == other.service && self.symptom.name() == other.symptom.name()
    }
}

/// The finding of one signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum ProcessSymptom {
    /// The new release prints an error that the old release never printed, for a large share of a
    /// route's requests or of a worker's work.
    Errors { count: u64 },
    /// The same, but an outage of another system would explain it.
    ConnectionErrors { count: u64 },
    /// A worker has done nothing for this long, although there was work to do.
    Idle { within: Millis },
    /// A worker shows only this percentage of its old release's work.
    LessWork { percent: u64 },
    /// The new release needs at least this percentage of the old release's CPU time per request.
    Cpu { percent: u64 },
    /// An instance's memory grew by this much, and had not leveled off when the last bake ended.
    Memory { bytes: u64, within: Millis },
}

impl ProcessSymptom {
    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}
