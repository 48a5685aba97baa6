//! The record that a deployment fails its users.

use serde::{Deserialize, Serialize};

/// The request counts of a deployment for the minute in which its requests began to fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailingRequests {
    pub requests: u64,
    /// Requests that got a status from 500 to 599, no answer, or a broken body.
    pub errors: u64,
    #[serde(default)]
    pub fault: RequestFault,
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
