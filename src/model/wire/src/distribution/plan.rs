//! The plan that tells a target which artifacts to fetch for running rollouts, and from which
//! machines. Every server derives the same plan from replicated state. The plan does not depend on
//! what the target already has.

use std::{collections::BTreeMap, net::SocketAddr};

use serde::{Deserialize, Serialize};
use swell_records::{
    fleet::Target,
    gate::Gate,
    release::Artifact,
    rollout::{Purpose, RolloutHead},
};
use swell_values::{
    digest::Digest,
    ids::{PipelineName, RolloutId, TargetName},
    image::Layer,
    units::{ByteSize, Millis},
};

use crate::desired::DesiredRelease;

/// The default rate, in bytes per second, at which a target uploads to its neighbors. It is less
/// than half of 1 Gbit/s.
pub const UPLOAD_RATE: ByteSize = ByteSize(50 << 20);

/// The default upload rate of a cache, in bytes per second.
pub const CACHE_UPLOAD_RATE: ByteSize = ByteSize(1 << 30);

/// Up to this many targets fetch directly, because they would gain nothing by waiting for each
/// other.
const FEW_TARGETS: u64 = 3;

/// Everything that a server tells one agent about distribution. Each plan replaces the previous
/// one.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct DistributionPlan {
    /// The connected caches of the target's region.
    pub caches: Vec<Peer>,
    /// One swarm for each environment in which the target has something to fetch.
    pub swarms: Vec<Swarm>,
}

/// The most artifacts in one plan. They take less than 3 MiB.
const PLANNED_MAX: usize = 8000;

impl DistributionPlan {
    /// Limits the plan to what fits into a frame. Every rollout has the same share. A target
    /// fetches the artifacts beyond that share without the help of its neighbors.
    pub fn bounded(mut self) -> Self {
        if self.swarms.iter().map(|swarm| swarm.artifacts.len()).sum::<usize>() <= PLANNED_MAX {
            return self;
        }

        let all = self.swarms.iter().flat_map(|swarm| &swarm.artifacts);
        let mut kept: BTreeMap<RolloutId, usize> = all.map(|one| (one.rollout, 0)).collect();
        let share = PLANNED_MAX / kept.len();
        for swarm in &mut self.swarms {
            swarm.artifacts.retain(|planned| {
                let count = kept.entry(planned.rollout).or_default();
                *count += 1;
                *count <= share
            });
        }
        self.swarms.retain(|swarm| !swarm.artifacts.is_empty());
        self
    }
}

/// A target's neighbors in one environment, and the artifacts that they exchange. Being listed here
/// also authorizes a neighbor to fetch these artifacts from the target.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Swarm {
    pub neighbors: Vec<Peer>,
    /// The period over which the zone's targets stagger their timeouts for a source. See
    /// [`stall_spread_ms`].
    pub stall_spread_ms: u64,
    pub artifacts: Vec<PlannedArtifact>,
}

/// The artifact of a running rollout, or a layer of one of its images.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PlannedArtifact {
    pub rollout: RolloutId,
    pub pipeline: PipelineName,
    pub artifact: ArtifactRef,
    pub role: FetchRole,
}

/// Everything that is needed to fetch an artifact safely from untrusted machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ArtifactRef {
    /// SHA-256 of the compressed archive.
    pub digest: Digest,
    /// SHA-256 of the manifest, which has the hash of each piece.
    pub manifest: Digest,
    pub size: ByteSize,
    pub unpacked_size: ByteSize,
}

/// Another agent, as a source of pieces.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Peer {
    /// Number of its target.
    pub target: u32,
    pub name: TargetName,
    pub address: SocketAddr,
    /// SHA-256 of the public key with which the peer must authenticate in the TLS handshake.
    pub key: Digest,
}

/// Decides when a target requests pieces from upstream, which is its region's cache or else the
/// servers. In every role, the target also takes pieces from its neighbors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FetchRole {
    /// Asks upstream at once for any piece, and never waits for a neighbor.
    Direct,
    /// Asks upstream for the pieces that no neighbor has. Two targets of each zone have this role.
    Seed,
    /// Asks upstream only when no neighbor has delivered a piece for a while.
    Member,
}

impl FetchRole {
    /// Chooses a target's role. `is_urgent` means that the target must not wait for its neighbors.
    pub fn new(is_urgent: bool, is_seed: bool) -> Self {
        match (is_urgent, is_seed) {
            (true, _) => Self::Direct,
            (false, true) => Self::Seed,
            (false, false) => Self::Member,
        }
    }

    /// Adjusts the role of a target that `is_cut_off` from all of its neighbors. If a wave waits
    /// for the target, it asks upstream at once. An early fetch keeps its role, because it can wait
    /// for its normal timeout.
    pub fn unless_cut_off(self, is_cut_off: bool, is_early: bool) -> Self {
        if is_cut_off && !is_early { Self::Direct } else { self }
    }
}

/// A target of a rollout's environment.
#[derive(Debug, Clone, Copy)]
pub struct Participant {
    /// Whether the rollout has assigned it the release.
    pub is_assigned: bool,
    pub is_seed: bool,
    pub has_neighbors: bool,
    /// Number of targets in the environment.
    pub environment_size: u64,
}

/// Whether all targets of the environment fetch the rollout's artifact now. They begin only after
/// the canary has started. That leaves the network to the canary, and a release that fails to start
/// is never distributed.
pub fn is_fetched_by_all(rollout: &RolloutHead) -> bool {
    rollout.state.is_forward()
        && !(rollout.settings.canary
            && rollout.wave == 0
            && matches!(rollout.gate, Gate::Before | Gate::Convergence))
}

/// The role in which `target` fetches the artifact of `rollout`. None if it does not fetch it now.
pub fn fetch_role(rollout: &RolloutHead, target: Participant) -> Option<FetchRole> {
    // A first wave that covers most of the environment does not fetch directly, because it finishes
    // sooner with the help of peers.
    let goes_ahead = rollout.settings.canary
        || rollout.counts.changed <= FEW_TARGETS.max(target.environment_size / 2);
    let is_first_wave = rollout.wave == 0 && goes_ahead;
    let is_urgent = rollout.purpose == Purpose::Rollback
        || target.is_assigned && is_first_wave
        || target.environment_size <= FEW_TARGETS
        || !target.has_neighbors;
    let fetches = is_fetched_by_all(rollout) || rollout.state.is_forward() && target.is_assigned;
    fetches.then(|| FetchRole::new(is_urgent, target.is_seed))
}

/// The period over which the targets of a zone stagger their timeouts when neighbors or caches
/// deliver nothing. The first few targets that time out bring pieces in, so the others need not.
/// The period changes only when the zone's size doubles, so that plans stay the same while targets
/// join and leave.
pub fn stall_spread_ms(zone_size: usize) -> u64 {
    (2000 + 20 * zone_size.next_power_of_two() as u64).min(20_000)
}

/// Estimates the time until all of `targets` have an artifact of `size`, with open peer ports and
/// the default [`UPLOAD_RATE`].
///
/// Each target uploads about one copy. In the simulator, that takes one and a half times the
/// minimum that the upload rate allows. Each doubling of the targets adds a hop of about 100 ms.
pub fn spread_time(size: ByteSize, targets: u32) -> Millis {
    Millis(
        size.0.saturating_mul(1500) / UPLOAD_RATE.0 + 100 * u64::from(targets.max(1).ilog2() + 1),
    )
}

impl DistributionPlan {
    /// The entries for the artifact `digest`, each with its swarm. There are several only where
    /// rollouts share an artifact.
    pub fn entries(&self, digest: Digest) -> impl Iterator<Item = (&Swarm, &PlannedArtifact)> {
        self.artifacts().filter(move |(_, planned)| planned.artifact.digest == digest)
    }

    /// All artifacts, each with its swarm.
    pub fn artifacts(&self) -> impl Iterator<Item = (&Swarm, &PlannedArtifact)> {
        self.swarms
            .iter()
            .flat_map(|swarm| swarm.artifacts.iter().map(move |planned| (swarm, planned)))
    }

    /// Whether the holder of `key` may get pieces of `digest` from this target.
    pub fn permits(&self, key: Digest, digest: Digest) -> bool {
        self.entries(digest)
            .any(|(swarm, _)| swarm.neighbors.iter().any(|neighbor| neighbor.key == key))
    }

    /// The caches in the order in which they are asked for `digest`. The whole region uses the same
    /// order, so only one cache pulls each artifact, and different artifacts go to different caches
    /// (rendezvous hashing).
    pub fn caches_for(&self, digest: Digest) -> Vec<Peer> {
        let salt = digest.0.iter().take(8).fold(0, |salt, byte| salt << 8 | u64::from(*byte));
        let mut caches = self.caches.clone();
        caches.sort_by_key(|cache| scramble(salt ^ u64::from(cache.target)));
        caches
    }
}

impl Peer {
    /// The peer of a target. None if the target's peer port is turned off.
    pub fn of(Target { index, info, .. }: &Target) -> Option<Self> {
        let peer = info.peer?;
        Some(Self {
            target: *index,
            name: info.name.clone(),
            address: (info.address, peer.port?).into(),
            key: peer.key,
        })
    }
}

impl From<&Artifact> for ArtifactRef {
    fn from(&Artifact { digest, manifest, size, unpacked_size, .. }: &Artifact) -> Self {
        Self { digest, manifest, size, unpacked_size }
    }
}

impl From<&Layer> for ArtifactRef {
    fn from(&Layer { digest, manifest, size, unpacked_size, .. }: &Layer) -> Self {
        Self { digest, manifest, size: ByteSize(size), unpacked_size: ByteSize(unpacked_size) }
    }
}

impl From<&DesiredRelease> for ArtifactRef {
    fn from(
        &DesiredRelease { artifact, manifest, artifact_size, unpacked_size, .. }: &DesiredRelease,
    ) -> Self {
        Self { digest: artifact, manifest, size: artifact_size, unpacked_size }
    }
}

/// The output function of SplitMix64 (Steele, Lea and Flood, "Fast splittable pseudorandom number
/// generators", OOPSLA 2014).
pub fn scramble(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ value >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ value >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ value >> 31
}
