//! The split of a deployment's traffic between two releases. The split belongs to the deployment,
//! because it outlives the rollout that created it. Only `apply` writes it, and gateways get a copy
//! with their routes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swell_analysis::{Limits, Shares, Weight};
use swell_pipeline_file::{PipelineFile, Sticky};
use swell_values::{
    digest::Digest,
    ids::{ReleaseId, RolloutId, ServiceName},
    units::{Millis, Timestamp},
};

use super::Unsplit;

/// The request header with which testers reach the new release, whatever its weight.
pub const PREVIEW_HEADER: &str = "x-swell-preview";

/// How the requests of a deployment are divided between two releases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Split {
    /// The rollout that created the split.
    pub rollout: RolloutId,
    /// The release that was stable when that rollout began. Changed targets keep it running beside
    /// the new one.
    pub old: ReleaseId,
    pub new: ReleaseId,
    /// The services whose traffic is split.
    pub services: BTreeSet<ServiceName>,
    /// Random bytes, from which the salt and the testers' token are derived. Never shown.
    pub secret: Digest,
    /// The source of a user's id. If None, the id comes from a cookie that the gateway sets.
    pub sticky: Option<Sticky>,
    /// Whether the new release is irreversible. If it is, a gateway never decides by itself to send
    /// the new release's users to the old release.
    pub is_irreversible: bool,
    /// Whether a gateway may take all traffic from a broken canary by itself.
    pub has_fuse: bool,
    /// Number of rounds of analysis that have begun.
    pub rounds: u32,
    pub phase: SplitPhase,
}

/// Where the traffic of a split goes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SplitPhase {
    /// The rollout is running, and both releases may get traffic.
    Trial(Trial),
    /// The new release has all traffic. The old one stays warm until this time.
    Complete { until: Timestamp },
    /// The rollout has ended, and a withdrawal has taken the users off its release. The old release
    /// stays for as long as this phase lasts, and then at least `until` this time.
    #[serde(rename = "recheck")]
    Suspended { trial: Trial, until: Timestamp },
    /// The old release has all traffic again. This phase lasts until the next deploy, so that no
    /// traffic reaches instances of the new release that still run on lost targets.
    Withdrawn,
}

/// The shares of traffic during a rollout.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Trial {
    /// The shares for gateways that are in none of `regions`.
    pub overall: Shares,
    /// The shares for the gateways of each region. Empty unless regions are changed one after the
    /// other.
    pub regions: BTreeMap<String, Shares>,
    /// The analysis that runs now. None between two bakes.
    pub round: Option<Round>,
}

/// One round of analysis. Its number is [`Split::rounds`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// Number of the first round of this bake. While this number stays the same, gateways keep
    /// their totals from round to round and discard only their marks, which record the failures of
    /// single users.
    pub first: u32,
    /// The region that is judged, if regions are changed one after the other.
    pub region: Option<String>,
    pub limits: Limits,
    /// Time at the start of the bake in which latency is not judged.
    pub warm_up: Millis,
}

/// Services of an earlier release that a target keeps running. An agent keeps the instances that it
/// has, and never fetches or starts others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beside {
    pub release: ReleaseId,
    /// The services that keep running. In both releases, each speaks HTTP, starts beside its
    /// predecessor, and has only `auto` ports.
    pub services: BTreeSet<ServiceName>,
}

/// How one gateway applies a split.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GatewayShares<'s> {
    pub shares: Shares,
    /// The gateway's region, if that region has its own shares.
    pub region: Option<&'s str>,
    /// The round that the gateway measures for. Without a round, `shares.paired` has no meaning,
    /// and all old instances are treated alike.
    pub round: Option<&'s Round>,
}

impl Split {
    /// The running trial, of the rollout or of a withdrawal after it.
    pub fn trial(&self) -> Option<&Trial> {
        match &self.phase {
            SplitPhase::Trial(trial) | SplitPhase::Suspended { trial, .. } => Some(trial),
            SplitPhase::Complete { .. } | SplitPhase::Withdrawn => None,
        }
    }

    /// The shares for a gateway in `region`. Pass an empty string for a gateway without a region.
    pub fn at_gateway(&self, region: &str) -> GatewayShares<'_> {
        let Some(trial) = self.trial() else {
            let weight =
                if self.phase == SplitPhase::Withdrawn { Weight::ZERO } else { Weight::ALL };
            return GatewayShares {
                shares: Shares { weight, paired: weight },
                region: None,
                round: None,
            };
        };

        match trial.regions.get_key_value(region) {
            Some((region, shares)) => {
                let round =
                    trial.round.as_ref().filter(|round| round.region.as_ref() == Some(region));
                GatewayShares { shares: *shares, region: Some(region), round }
            }
            None => {
                GatewayShares { shares: trial.overall, region: None, round: trial.round.as_ref() }
            }
        }
    }

    /// The new release's share of the whole environment's traffic.
    pub fn weight(&self) -> Weight {
        self.at_gateway("").shares.weight
    }

    /// The release that runs without traffic after the rollout has ended or turned back.
    pub fn idle_release(&self) -> Option<&ReleaseId> {
        match self.phase {
            SplitPhase::Trial(_) | SplitPhase::Suspended { .. } => None,
            SplitPhase::Complete { .. } => Some(&self.old),
            SplitPhase::Withdrawn => Some(&self.new),
        }
    }

    /// The time at which the old release is stopped. None unless it is being kept warm.
    pub fn warm_until(&self) -> Option<Timestamp> {
        if let SplitPhase::Complete { until } = self.phase { Some(until) } else { None }
    }

    /// Whether the warm instances of `service` in `release` may be routed to.
    pub fn keeps(&self, service: &ServiceName, release: &ReleaseId) -> bool {
        self.old == *release && self.services.contains(service)
    }

    /// The old release that a target keeps running beside its assigned `release`, if any.
    pub fn beside(&self, release: &ReleaseId) -> Option<Beside> {
        (self.new == *release)
            .then(|| Beside { release: self.old.clone(), services: self.services.clone() })
    }

    /// The key of the hash that assigns users to releases. It keeps outsiders from computing which
    /// release an id gets.
    pub fn salt(&self) -> [u8; 16] {
        self.derived(b"salt")
    }

    /// The value of [`PREVIEW_HEADER`]. None unless a trial is running.
    pub fn preview_token(&self) -> Option<String> {
        self.trial().map(|_| hex::encode(self.derived(b"preview")))
    }

    fn derived(&self, purpose: &[u8]) -> [u8; 16] {
        let digest = Digest::of(&[purpose, &self.secret.0].concat());
        std::array::from_fn(|byte| digest.0[byte])
    }
}

/// The services whose traffic can be split between the releases with these files.
///
/// # Errors
/// The reason why no service can be split.
pub fn splittable(
    old: &PipelineFile,
    new: &PipelineFile,
) -> Result<BTreeSet<ServiceName>, Unsplit> {
    let of = |file: &PipelineFile| -> BTreeSet<ServiceName> {
        file.service
            .iter()
            .filter(|(_, service)| service.can_be_split())
            .map(|(name, _)| name.clone())
            .collect()
    };
    let both = &of(old) & &of(new);
    if !both.is_empty() {
        Ok(both)
    } else if !of(new).is_empty() {
        Err(Unsplit::OldRelease)
    } else if new.service.values().any(|service| service.speaks_http()) {
        Err(Unsplit::InPlace)
    } else {
        Err(Unsplit::NoHttp)
    }
}
