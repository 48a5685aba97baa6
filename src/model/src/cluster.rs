//! Records of the cluster as a whole: its leadership, time and next numbers, and the answers that
//! are kept for retries.

pub(crate) mod apply;

use serde::{Deserialize, Serialize};
use std::sync::Arc;

use crate::change::Change;
pub use crate::ids::Epoch;
use crate::{
    clock::ClusterClock,
    command::Outcome,
    content::Level,
    digest::Digest,
    event::EventSeq,
    rejection::Rejection,
    tables::{Key, ReadTables, Record, Table, TablesError, key},
    units::{Millis, Timestamp},
};

/// Time for which the answer to a command with an idempotency key is kept.
pub const IDEMPOTENCY_KEY_AGE_MAX: Millis = Millis(24 * 3_600_000);

/// The most answers that are kept.
pub const IDEMPOTENCY_KEYS_MAX: u64 = 200_000;

/// The record of the cluster as a whole, of which there is one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// Raised by a restore or recovery. Agents and gateways ignore states of an earlier generation:
    /// see [`BeginGeneration`](crate::command::ClusterAction::BeginGeneration).
    pub generation: u64,
    pub epoch: Epoch,
    /// Id of the server that leads.
    pub leader: u64,
    pub clock: ClusterClock,
    /// The chain's hash over all events.
    pub event_head: Digest,
    /// Sequence number of the newest event.
    pub last_event: EventSeq,
    /// The log index of the last command that was not rejected, with or without an event.
    pub revision: u64,
    /// Sequence number of the last event that left the event log for the archive.
    #[serde(default)]
    pub events_archived_to: EventSeq,
    /// The chain's hash at that event, from which the chain in the event log continues.
    #[serde(default)]
    pub events_archived_head: Digest,
    /// Number of all events, archived ones included.
    pub event_count: u64,
    pub next_build: u64,
    pub next_rollout: u64,
    /// Number of the last run of a task.
    pub last_task: u64,
    pub next_target: u32,
    /// Number of targets in the fleet. Numbers of removed ones never return, so
    /// [`next_target`](Self::next_target) is no count.
    pub target_count: u32,
    /// Number of the next segment of the archive.
    #[serde(default)]
    pub next_segment: u64,
    /// Number of kept answers.
    pub idempotency_key_count: u64,
    /// How full the leader last found the content store.
    #[serde(default)]
    pub content_level: Level,
    /// Whether the index of targets by label is complete. It is not in a cluster that was founded
    /// before there was one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_label_index: bool,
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
        }
    }
}

impl Cluster {
    /// Reads the record. Before the first command it is the default one.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn load<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        Ok(tables.get(&Key::all())?.unwrap_or_default())
    }
}

impl Record for Cluster {
    const TABLE: Table = Table::Cluster;
    const IS_FOLLOWED: bool = true;

    fn key(&self) -> Key {
        Key::all()
    }

    fn change(record: Arc<Self>) -> Option<Change> {
        Some(Change::Cluster(record))
    }
}

/// The answer to a command with an idempotency key, which a retry gets as well.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRecord {
    /// The idempotency key.
    pub key: String,
    /// Digest of the request that the key stands for, if the proposer gave one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<Digest>,
    pub at: Timestamp,
    pub outcome: Outcome,
}

impl IdempotencyRecord {
    /// Returns the answer for a retry with `fingerprint`.
    ///
    /// # Errors
    /// [`Rejection::IdempotencyKeyReused`] where the key stood for another request.
    pub fn replay(self, fingerprint: Option<Digest>) -> Result<Outcome, Rejection> {
        if self.fingerprint != fingerprint {
            return Err(Rejection::IdempotencyKeyReused);
        }
        Ok(Outcome { replayed: true, ..self.outcome })
    }
}

impl Record for IdempotencyRecord {
    const TABLE: Table = Table::IdempotencyKeys;

    fn key(&self) -> Key {
        key(self.key.as_str())
    }
}

/// Index of answers by time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKeyByTime {
    pub at: Timestamp,
    /// The idempotency key.
    pub key: String,
}

impl Record for IdempotencyKeyByTime {
    const TABLE: Table = Table::IdempotencyKeysByTime;

    fn key(&self) -> Key {
        key(self.at.0).then(self.key.as_str())
    }
}
