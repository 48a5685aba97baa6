//! Records of the fleet: targets, environments, presence and port leases.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest,
    ids::{
        DeploymentId, EnvironmentName, GatewayId, PipelineName, PortName, ServiceName, TargetName,
    },
    principal::Principal,
    service::ServedServices,
    units::{Amount, Millis, Timestamp},
};

use super::{
    chunk::{ChunkRecord, TargetChunk},
    chunk_values::ChunkValues,
};
use crate::{
    protection::{FreezeWindow, Protection, Sharing},
    tables::{Key, Record, Table, key},
};

/// A target is declared lost this long after its session ends or its server fails. Gates wait for
/// the target until then.
pub const TARGET_GRACE: Millis = Millis::from_secs(60);

/// The maximum number of labels on a target or in a selector.
pub const LABELS_MAX: usize = 32;

/// The label that marks a target as a regional cache when its value is `true`. Like every label, it
/// must be granted by the agent's token.
pub const CACHE_LABEL: &str = "swell.cache";

/// Whether a target with these labels is a regional cache.
pub fn is_cache(labels: &BTreeMap<String, String>) -> bool {
    labels.get(CACHE_LABEL).is_some_and(|value| value == "true")
}

/// The range of a target from which `auto` ports are leased, both ends included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortRange {
    pub first: u16,
    pub last: u16,
}

impl PortRange {
    /// Whether the two ranges have a port in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// Number of pairs in the range.
    pub fn pairs(self) -> u16 {
        self.last.saturating_sub(self.first).div_ceil(2)
    }
}

impl Default for PortRange {
    fn default() -> Self {
        Self { first: 20_000, last: 29_999 }
    }
}

/// Properties of a target, as its agent reports them when it joins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetInfo {
    pub name: TargetName,
    pub region: String,
    /// Zone within the region: targets that may fail together.
    pub zone: String,
    /// The labels by which environments select it.
    pub labels: BTreeMap<String, String>,
    /// Address at which gateways reach its instances.
    pub address: IpAddr,
    pub ports: PortRange,
    pub agent_version: String,
    /// None for an agent that takes no part in distribution, and fetches from the servers alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<PeerInfo>,
}

/// How other agents recognize and reach an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerInfo {
    /// SHA-256 of the public key with which the agent authenticates to other agents.
    pub key: Digest,
    /// The port on which the agent serves pieces, at the target's address. None if serving is
    /// turned off.
    pub port: Option<u16>,
}

/// One machine of the fleet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// Number of the target in sets. Numbers are dense and never used again.
    pub index: u32,
    pub info: TargetInfo,
    /// The reason given by the person who cordoned the target. None unless it is cordoned.
    pub cordoned: Option<String>,
    /// Whether the target is excluded from all environments, regardless of its labels. A drained
    /// target is also cordoned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_drained: bool,
    /// Whether only its drain has cordoned it. It then gets requests until it has handed over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_traffic: bool,
    /// Whether another target took its address while it was lost. Its reports are ignored until it
    /// has joined again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_displaced: bool,
    /// The labels that its agent claims and its token grants, if an admin has replaced them with
    /// those in `info`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joined_labels: Option<BTreeMap<String, String>>,
    /// Time at which it first joined.
    pub joined_at: Timestamp,
    /// The log index of its last change: its ETag.
    pub revision: u64,
}

impl Target {
    /// Whether gateways avoid the target while others can serve.
    pub fn is_avoided(&self) -> bool {
        self.cordoned.is_some() && !self.keeps_traffic
    }

    /// Its properties as its agent claims them, without an admin's change of labels.
    pub fn claimed_info(&self) -> TargetInfo {
        let labels = self.joined_labels.as_ref().unwrap_or(&self.info.labels).clone();
        TargetInfo { labels, ..self.info.clone() }
    }

    /// Whether an environment with `selector` includes this target.
    pub fn is_selected_by(&self, selector: &BTreeMap<String, String>) -> bool {
        !self.is_drained
            && selector.iter().all(|(name, value)| self.info.labels.get(name) == Some(value))
    }
}

impl Record for Target {
    const TABLE: Table = Table::Targets;

    fn key(&self) -> Key {
        key(self.index)
    }
}

/// Index of targets by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetByName {
    pub name: TargetName,
    pub index: u32,
}

impl Record for TargetByName {
    const TABLE: Table = Table::TargetsByName;

    fn key(&self) -> Key {
        key(self.name.as_str())
    }
}

/// Index of targets by address. Several may share one, such as containers of a host, if their port
/// ranges do not overlap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetByAddress {
    pub address: IpAddr,
    pub index: u32,
}

impl Record for TargetByAddress {
    const TABLE: Table = Table::TargetsByAddress;

    fn key(&self) -> Key {
        key(self.address.to_string().as_str()).then(self.index)
    }
}

/// The lost targets of one chunk. The leader declares a target lost after [`TARGET_GRACE`], and it
/// stays lost until its agent reconnects.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LostTargets {
    pub chunk: u32,
    pub targets: TargetChunk,
    /// Time at which each of them was declared lost.
    pub since: BTreeMap<u32, Timestamp>,
}

impl Record for LostTargets {
    const TABLE: Table = Table::LostTargets;

    fn key(&self) -> Key {
        Self::chunk_key(&(), self.chunk)
    }
}

impl ChunkRecord for LostTargets {
    type Owner = ();

    fn new((): &(), chunk: u32, targets: TargetChunk) -> Self {
        Self { chunk, targets, since: BTreeMap::new() }
    }

    fn chunk(&self) -> (u32, &TargetChunk) {
        (self.chunk, &self.targets)
    }

    fn chunk_key((): &(), chunk: u32) -> Key {
        key(chunk)
    }
}

/// A gateway that has a session with some server, or recently had one. A gateway is registered
/// before it is sent routes, so that every server waits for it even if the server that sent the
/// routes fails.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredGateway {
    pub id: GatewayId,
    pub name: String,
    /// The services that it routes to. A verdict on their traffic needs its measurements.
    pub serves: ServedServices,
    /// Log index of its last registration.
    pub revision: u64,
    /// Set once the gateway has had no session for a few seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disconnected_at: Option<Timestamp>,
    /// Whether the gateway has been away for so long that nothing waits for it any more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_lost: bool,
}

impl RegisteredGateway {
    /// Whether the gateway has a session, or had one a few seconds ago.
    pub fn is_connected(&self) -> bool {
        self.disconnected_at.is_none()
    }
}

impl Record for RegisteredGateway {
    const TABLE: Table = Table::Gateways;

    fn key(&self) -> Key {
        key(self.id.0.as_str())
    }
}

/// The targets of one chunk whose agents are connected to one server. Sorted by chunk and then by
/// server, so that the presence of some targets is read without the others.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Presence {
    pub chunk: u32,
    pub server: u64,
    pub connected: TargetChunk,
}

impl Record for Presence {
    const TABLE: Table = Table::Presence;

    fn key(&self) -> Key {
        Self::chunk_key(&self.server, self.chunk)
    }
}

impl ChunkRecord for Presence {
    type Owner = u64;

    fn new(server: &u64, chunk: u32, connected: TargetChunk) -> Self {
        Self { chunk, server: *server, connected }
    }

    fn chunk(&self) -> (u32, &TargetChunk) {
        (self.chunk, &self.connected)
    }

    fn chunk_key(server: &u64, chunk: u32) -> Key {
        key(chunk).then(*server)
    }
}

/// A freeze of an environment, which blocks all new rollouts except rollbacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Freeze {
    /// The reason given by the person who froze the environment.
    pub why: String,
    pub by: Principal,
    pub at: Timestamp,
}

/// The policy of an environment. The `[deploy]` section of a pipeline file can only be stricter.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PolicyLimits {
    /// The minimum duration of every bake.
    pub min_bake: Option<Millis>,
    /// The maximum size of the first wave.
    pub max_first_wave: Option<Amount>,
    /// Whether a bake with too few requests to judge pauses the rollout, and `mode = "shadow"` is
    /// ignored.
    pub pause_inconclusive: bool,
    /// Whether gateways must not record requests for rehearsals.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forbid_recording: bool,
    pub protection: Protection,
    pub freeze_windows: Vec<FreezeWindow>,
    /// The environments that may use the same targets, even if this one is protected.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shares_with: BTreeMap<EnvironmentName, Sharing>,
    /// The log index at which the requirements for releases last became stricter. What was admitted
    /// before then is no longer trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
}

/// New settings of an environment. Fields that are `None` keep their current value.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EnvironmentEdit {
    pub selector: Option<BTreeMap<String, String>>,
    /// Zero lifts the limit.
    pub min_bake: Option<Millis>,
    /// 100% lifts the limit.
    pub max_first_wave: Option<Amount>,
    pub pause_inconclusive: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forbid_recording: Option<bool>,
    /// Accepts that the new selector takes a service down.
    #[serde(default)]
    pub allow_outage: bool,
    /// Environments that may, or may no longer, use the same targets.
    #[serde(default)]
    pub shares_with: BTreeMap<EnvironmentName, bool>,
    /// The reason, which is required if the edit weakens a protection.
    #[serde(default)]
    pub why: Option<String>,
}

/// A named set of targets and the policy for changing them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Environment {
    pub name: EnvironmentName,
    /// Labels of its targets, all of which must match. An empty selector matches every target.
    pub selector: BTreeMap<String, String>,
    /// Number of its members.
    pub target_count: u64,
    /// Members that are drained or no longer selected. They stay members until the replacements of
    /// their instances serve.
    #[serde(default, skip_serializing_if = "RoaringBitmap::is_empty")]
    pub leaving: RoaringBitmap,
    pub frozen: Option<Freeze>,
    pub policy: PolicyLimits,
    /// The name that it was created with, if it was renamed. Together with `created_at`, this
    /// identifies it across renames.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_name: Option<EnvironmentName>,
    pub created_at: Timestamp,
    /// The log index of the environment's last change, used as its ETag. A change of its members,
    /// or of a member's cordon, region or zone, also counts, because plans depend on these.
    pub revision: u64,
}

/// The members of an environment in one chunk: the targets that its selector matches.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EnvironmentMembers {
    pub environment: EnvironmentName,
    pub chunk: u32,
    pub targets: TargetChunk,
}

impl Record for EnvironmentMembers {
    const TABLE: Table = Table::EnvironmentMembers;

    fn key(&self) -> Key {
        Self::chunk_key(&self.environment, self.chunk)
    }
}

impl ChunkRecord for EnvironmentMembers {
    type Owner = EnvironmentName;

    fn new(environment: &EnvironmentName, chunk: u32, targets: TargetChunk) -> Self {
        Self { environment: environment.clone(), chunk, targets }
    }

    fn chunk(&self) -> (u32, &TargetChunk) {
        (self.chunk, &self.targets)
    }

    fn chunk_key(environment: &EnvironmentName, chunk: u32) -> Key {
        key(environment.as_str()).then(chunk)
    }
}

impl Record for Environment {
    const TABLE: Table = Table::Environments;

    fn key(&self) -> Key {
        key(self.name.as_str())
    }
}

/// Leases of the targets of one chunk for one `auto` port of a service: two ports each, so that a
/// new instance can start beside the old one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortLeases {
    pub chunk: u32,
    pub pipeline: PipelineName,
    pub environment: EnvironmentName,
    pub service: ServiceName,
    pub port: PortName,
    /// The first port of each target's pair. The second is the next number.
    pub first_ports: ChunkValues<u16>,
}

impl PortLeases {
    /// The deployment of the service.
    pub fn deployment_id(&self) -> DeploymentId {
        DeploymentId::new(&self.pipeline, &self.environment)
    }

    /// The pair of `target`, which the chunk covers.
    pub fn pair(&self, target: u32) -> Option<[u16; 2]> {
        self.first_ports.get(target).map(|first| [*first, first + 1])
    }
}

impl Record for PortLeases {
    const TABLE: Table = Table::PortLeases;

    fn key(&self) -> Key {
        lease_key(self.chunk, &self.deployment_id(), &self.service, &self.port)
    }
}

/// The key of the leases of a chunk for a port of a service.
pub fn lease_key(
    chunk: u32,
    deployment: &DeploymentId,
    service: &ServiceName,
    port: &PortName,
) -> Key {
    key(chunk).then_deployment(deployment).then(service.as_str()).then(port.as_str())
}

/// Chooses the port of a new instance: the first of its leased `numbers` that no instance on the
/// target uses. `own` holds the ports that the service's instances use for the same purpose, and
/// `others` holds all other ports in use.
///
/// Instances of other services may still use the leased numbers, from before the target was removed
/// and joined again. They keep those ports for as long as they run. If they use all remaining
/// numbers, the highest free port of the target's `range` is chosen, because leases begin with the
/// lowest.
///
/// Returns `None` while the service has as many instances as numbers, because one of them must end
/// first. If the target has no free port at all, returns one of `numbers`, so that the instance
/// fails to start and reports which process has the port.
pub fn free_port(
    numbers: &[u16],
    own: &BTreeSet<u16>,
    others: &BTreeSet<u16>,
    range: PortRange,
) -> Option<u16> {
    if own.len() >= numbers.len() {
        return None;
    }
    let is_free = |port: &u16| !own.contains(port) && !others.contains(port);
    let leased = || numbers.iter().copied();
    let spare = || (range.first..=range.last).rev().find(is_free);
    leased().find(is_free).or_else(spare).or_else(|| leased().find(|port| !own.contains(port)))
}
