//! The states of health of a target and of a deployment.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_values::{
    ids::{ReleaseId, ServiceName},
    units::{ByteSize, Timestamp},
};
use utoipa::ToSchema;

use crate::fleet::{ObservedTargets, chunk::TargetChunk};

/// Health of one pipeline on one target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum TargetHealth {
    /// Every service responds, and none is failing.
    Healthy,
    /// Some services do not respond yet, but none is failing.
    Starting,
    /// A service crashes or fails its probes, or the release does not start.
    Unhealthy,
    /// The target's agent is not connected, so its last report may be out of date.
    Unreachable,
}

impl TargetHealth {
    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The health of `target`, which must be in the chunk that `observed` covers.
    pub fn of(observed: &ObservedTargets, target: u32, is_connected: bool) -> Self {
        let mut only = TargetChunk::default();
        let mut connected = TargetChunk::default();
        only.insert(target);
        connected.set(target, is_connected);
        let found = Self::split(observed, only, connected)
            .into_iter()
            .find(|(_, targets)| !targets.is_empty());
        found.map_or(Self::Unreachable, |(health, _)| health)
    }

    /// Partitions `targets` by health.
    pub fn split(
        observed: &ObservedTargets,
        targets: TargetChunk,
        connected: TargetChunk,
    ) -> [(Self, TargetChunk); 4] {
        let reachable = targets & connected;
        let sound = reachable - observed.failing;
        [
            (Self::Healthy, sound & observed.serving),
            (Self::Starting, sound - observed.serving),
            (Self::Unhealthy, reachable - sound),
            (Self::Unreachable, targets - reachable),
        ]
    }
}

/// Overall health of a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum HealthState {
    /// No target is supposed to run the pipeline.
    Stopped,
    Healthy,
    /// Some targets are starting, and the others are healthy.
    Starting,
    /// Some targets are unhealthy or unreachable, or too many of the users' requests fail.
    Degraded,
    /// A service has no instance that serves.
    Down,
    /// Every target is unreachable, or no gateway is connected.
    Unknown,
}

impl HealthState {
    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether the deployment needs a person's attention.
    pub const fn is_broken(self) -> bool {
        matches!(self, Self::Degraded | Self::Down | Self::Unknown)
    }
}

/// The kill of an instance for lack of memory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryKill {
    pub release: ReleaseId,
    pub service: ServiceName,
    /// The service's `limits.memory`, if it has one.
    pub limit: Option<ByteSize>,
    pub at: Timestamp,
}
