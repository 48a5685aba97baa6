//! The record of the cluster as a whole, its clock, and the failures of its actors.

pub mod actor_failure;
pub mod clock;
mod disk_level;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_values::{digest::Digest, event_seq::EventSeq, ids::Epoch};

use self::clock::ClusterClock;
use crate::tables::{Key, ReadTables, Record, Table, TablesError};

pub use self::disk_level::Level;

/// The single record about the cluster as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// Raised by a restore or recovery. Agents and gateways ignore states of an earlier generation:
    /// see [`BeginGeneration`](crate::command::ClusterAction::BeginGeneration).
    pub generation: u64,
    pub epoch: Epoch,
    /// Id of the current leader.
    pub leader: u64,
    pub clock: ClusterClock,
    /// Head of the hash chain, which covers all events.
    pub event_head: Digest,
    /// Sequence number of the newest event.
    pub last_event: EventSeq,
    /// Log index of the last accepted command, whether or not it appended an event.
    pub revision: u64,
    /// Sequence number of the last event that was moved from the event log to the archive.
    #[serde(default)]
    pub events_archived_to: EventSeq,
    /// The chain's hash at the last archived event. The chain in the event log continues from this
    /// hash.
    #[serde(default)]
    pub events_archived_head: Digest,
    /// Number of all events, archived ones included.
    pub event_count: u64,
    pub next_build: u64,
    pub next_rollout: u64,
    /// Number of the newest task run.
    pub last_task: u64,
    pub next_target: u32,
    /// Number of targets in the fleet. The numbers of removed targets are never reused, so
    /// [`next_target`](Self::next_target) is not a count.
    pub target_count: u32,
    /// Number of the next segment of the archive.
    #[serde(default)]
    pub next_segment: u64,
    /// Number of answers that are stored for retries.
    pub idempotency_key_count: u64,
    /// Fill level of the content store, as the leader last measured it.
    #[serde(default)]
    pub content_level: Level,
    /// Whether the index of targets by label is complete. The index is incomplete in a cluster that
    /// was founded before the index existed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_label_index: bool,
    /// Targets whose agents still have a session, and do not answer heartbeats. Only what people
    /// are told depends on it. Rollouts and routes wait until such a session has ended.
    #[serde(default, skip_serializing_if = "RoaringBitmap::is_empty")]
    pub silent_targets: RoaringBitmap,
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            generation: 1,
            epoch: Epoch(0),
            leader: 0,
            clock: ClusterClock::default(),
            event_head: Digest::default(),
            last_event: EventSeq::default(),
            revision: 0,
            events_archived_to: EventSeq::default(),
            events_archived_head: Digest::default(),
            event_count: 0,
            next_build: 1,
            next_rollout: 1,
            last_task: 0,
            next_target: 0,
            target_count: 0,
            next_segment: 0,
            idempotency_key_count: 0,
            content_level: Level::Normal,
            has_label_index: true,
            silent_targets: RoaringBitmap::new(),
        }
    }
}

impl Cluster {
    /// Reads the record, or returns the default before the first command.
    pub fn load<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        Ok(tables.get(&Key::all())?.unwrap_or_default())
    }
}

impl Record for Cluster {
    const TABLE: Table = Table::Cluster;

    fn key(&self) -> Key {
        Key::all()
    }
}
