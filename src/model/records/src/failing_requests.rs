//! The record that a deployment fails its users.

use serde::{Deserialize, Serialize};
use swell_analysis::{Figures, Slot};
use swell_values::units::Timestamp;

/// The request counts of a recent minute in which a deployment failed its users. They are replaced
/// when the share of errors has clearly changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailingRequests {
    pub requests: u64,
    /// Requests that got a status from 500 to 599, no answer, or a broken body.
    pub errors: u64,
    #[serde(default)]
    pub fault: RequestFault,
    /// When the failures began. None in a record of version 0.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// When an outage last explained the failures, while its errors may still be in the counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage_at: Option<Timestamp>,
}

impl FailingRequests {
    /// The requests and their errors.
    pub const fn rate(&self) -> FailureRate {
        FailureRate { requests: self.requests, errors: self.errors }
    }
}

/// Where the errors of a deployment come from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestFault {
    /// No single release stands out.
    #[default]
    Unknown,
    /// The gateways had no instance to send the requests to.
    NoInstance,
    /// Only the release with this number fails.
    Release {
        number: u64,
        /// Whether another release has answered enough requests to show that it does not fail.
        is_other_sound: bool,
    },
}

/// The requests of the last minute, on which the bakes of a deploy depend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastMinute {
    /// All requests. A site is no less busy because its traffic has just moved to another release.
    pub requests: u64,
    /// Those that did not go to a release which has lost its traffic since.
    pub serving: FailureRate,
    /// The requests of the services that the deployment calls.
    #[serde(default)]
    pub callees: FailureRate,
}

/// A number of requests, and how many of them failed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureRate {
    pub requests: u64,
    pub errors: u64,
}

impl FailureRate {
    /// The share of failed requests, from 0 to 1. Zero without requests.
    pub fn share(self) -> f64 {
        self.errors as f64 / self.requests.max(1) as f64
    }

    /// Adds up the figures of several services.
    pub fn sum(all: impl Iterator<Item = Figures>) -> Self {
        all.fold(Self::default(), |sum, figures| Self {
            requests: sum.requests.saturating_add(figures.requests),
            errors: sum.errors.saturating_add(figures.errors),
        })
    }
}

impl From<Slot> for FailureRate {
    fn from(slot: Slot) -> Self {
        // A request that breaks off can be counted in one slot, and its failure in the next.
        Self { requests: slot.requests.max(slot.errors), errors: slot.errors }
    }
}

impl From<Figures> for FailureRate {
    fn from(figures: Figures) -> Self {
        Self { requests: figures.requests, errors: figures.errors }
    }
}
