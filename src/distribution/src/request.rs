//! What another machine can ask of this one, and the outcomes.

use serde::{Deserialize, Serialize};
use swell_values::{digest::Digest, ids::TargetName};

/// A parsed request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PeerRequest {
    /// The hash of the key that the client proved.
    pub key: Digest,
    pub area: Area,
    pub artifact: Digest,
    pub wanted: Wanted,
}

/// Whether this machine is asked as a neighbor or as a regional cache.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Area {
    Swarm,
    Cache { reader: TargetName, is_early: bool },
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Wanted {
    Manifest,
    Piece(u32),
    Announcements,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// The request is not permitted, or is malformed. The connection is closed.
    Forbidden,
    Missing,
    Busy,
    /// This machine cannot serve the artifact, so the client should ask another source.
    Failed,
}
