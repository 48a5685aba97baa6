//! A day of each service's requests, CPU and memory: what gateways and agents report for it, and
//! what a server reads back. None of this enters Raft.
//!
//! Servers ask for both kinds of report. A machine answers for each stretch of time at most once,
//! whichever server asks, so the figures of all servers can simply be added.

use std::{collections::BTreeMap, ops::Range};

use serde::{Deserialize, Serialize};
use swell_analysis::Totals;
use swell_values::{
    ids::{DeploymentId, ServiceName},
    service::ServiceKey,
    units::{Millis, Timestamp},
};

/// The most services of one target whose usage is reported.
pub const MEASURED_SERVICES_MAX: usize = 4096;

/// How far back the history goes.
pub const HISTORY_KEPT: Millis = Millis::from_secs(24 * 3600);

/// The length of a [`TrafficPeriod`].
pub const TRAFFIC_PERIOD: Millis = Millis::from_secs(5);

/// The users' requests that one gateway counted within [`TRAFFIC_PERIOD`]. It is sent also when
/// there was no request, so that servers can tell a quiet time from an unknown one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficPeriod {
    /// Time since the period ended. The gateway's wall clock therefore need not be right.
    pub age: Millis,
    /// Whether an earlier message had other services of the same period.
    pub is_continued: bool,
    pub services: Vec<(ServiceKey, Totals)>,
}

/// Asks an agent what its services used in the interval that has just ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageQuery {
    /// The number of the interval, counted from 1970.
    pub slot: u64,
    /// Time since the interval ended.
    pub age: Millis,
}

/// What the instances of one service use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Usage {
    /// Number of instances that were measured, including warm ones.
    pub instances: u64,
    /// Their CPU time for each second, in thousandths of a core.
    pub cpu_millis: u64,
    /// The sum of their anonymous and shared memory.
    pub memory_bytes: u64,
    /// The memory of the instance that has the most.
    pub largest_bytes: u64,
}

impl Usage {
    /// Adds other instances of the same service. The sums saturate instead of overflowing.
    pub fn add(&mut self, other: Self) {
        self.instances = self.instances.saturating_add(other.instances);
        self.cpu_millis = self.cpu_millis.saturating_add(other.cpu_millis);
        self.memory_bytes = self.memory_bytes.saturating_add(other.memory_bytes);
        self.largest_bytes = self.largest_bytes.max(other.largest_bytes);
    }
}

/// What was measured of one service in one interval.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Measurement {
    pub traffic: Totals,
    /// Without instances if no agent reported.
    pub usage: Usage,
}

impl Measurement {
    /// Adds what other gateways and agents have measured in the same interval.
    pub fn add(&mut self, other: &Self) {
        self.traffic.add(&other.traffic);
        self.usage.add(other.usage);
    }
}

/// The history of one deployment. Its maps have the numbers of intervals as keys, and lack the
/// intervals without a report.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeploymentHistory {
    pub services: BTreeMap<ServiceName, BTreeMap<u64, Measurement>>,
    /// The number of [`TrafficPeriod`]s from gateways that serve the deployment.
    pub periods: BTreeMap<u64, u64>,
}

/// The answer to a request for the history.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct History {
    /// The length of an interval.
    pub interval: Millis,
    /// The numbers of the intervals that were read. The last is the newest complete one.
    pub slots: Range<u64>,
    pub deployments: BTreeMap<DeploymentId, DeploymentHistory>,
}

impl History {
    /// The time at which the interval `slot` begins.
    pub fn start_of(&self, slot: u64) -> Timestamp {
        Timestamp(slot.saturating_mul(self.interval.0))
    }
}
