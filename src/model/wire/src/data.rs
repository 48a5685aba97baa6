//! Messages between servers and agents about volumes. As with tasks, the session only tells an
//! agent that it has something to do. All else is a `POST` of MessagePack to
//! `/v1/agents/volumes/PIPELINE/ENVIRONMENT/ID/STEP`, which sees the latest state, and answers 409
//! unless the agent is one of the volume's workers.
//!
//! | Step | Request | Answer |
//! |---|---|---|
//! | `spec` | nothing | [`VolumeSpec`] |
//! | `secrets` | nothing | the secrets of the volume's service, as for a task |
//! | `report` | the job's number and a `JobReport` | nothing |
//! | `wal` | [`WalReport`] | nothing |
//! | `missing` | up to [`DIGESTS_MAX`] digests | those that have to be sent |
//! | `put` | the bytes of one object, as they are | nothing |
//! | `get` | a digest | the bytes of that object as they are, or 404 if there is no intact one |

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_records::data::{FailureKind, Job, VolumeKey};
use swell_values::{digest::Digest, ids::ServiceName, units::Millis};

use crate::desired::DesiredRelease;

/// The most digests in one request.
pub const DIGESTS_MAX: usize = 256;

/// A volume of which the target is a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedVolume {
    pub volume: VolumeKey,
    /// Changes when the agent should ask for the [`VolumeSpec`] again.
    pub revision: u64,
}

/// A target's orders for one volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeOrders {
    /// The release that uses the volume, with only the services that do. Each has the binding that
    /// it has on this target, if any.
    pub release: DesiredRelease,
    /// The service whose settings decide on backups.
    pub service: ServiceName,
    pub directories: BTreeSet<String>,
    /// The volume's job, if it is for this target.
    pub job: Option<Job>,
    /// The open transfer to this target. What was staged for any other can be removed.
    pub transfer: Option<u64>,
    /// The snapshots whose WAL this target sends, each with the position (LSN) of its next byte.
    pub wal: Vec<(u64, u64)>,
}

/// The orders, with the key of the volume's objects. It has no `Debug`, because of that key.
#[derive(Clone, Serialize, Deserialize)]
pub struct VolumeSpec {
    pub orders: VolumeOrders,
    pub key: [u8; 32],
}

/// Consecutive bytes of one of PostgreSQL's WAL files, stored as one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalPiece {
    pub timeline: u32,
    /// The position (LSN) of its first byte.
    pub start: u64,
    pub bytes: u32,
    pub object: Digest,
}

/// What an agent says about the WAL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WalReport {
    /// Adds up to [`DIGESTS_MAX`] stored pieces to the WAL of a snapshot. They must begin where it
    /// ends. Without pieces, this says that the database has written nothing.
    Extend {
        snapshot: u64,
        pieces: Vec<WalPiece>,
        /// The time since the database had written no more than this. None if more is waiting.
        age: Option<Millis>,
    },
    Failed {
        kind: FailureKind,
        why: String,
    },
}
