//! Messages between servers and agents about clones. As with volumes, the session only tells an
//! agent that it has one. All else is a `POST` of MessagePack to
//! `/v1/agents/clones/PIPELINE/ENVIRONMENT/ID/STEP`, which sees the latest state, and answers 409
//! unless the agent runs that clone.
//!
//! | Step | Request | Answer |
//! |---|---|---|
//! | `spec` | nothing | [`CloneSpec`] |
//! | `secrets` | one of the clone's releases | its secrets, as for a task |
//! | `get` | a volume's id and a digest | the bytes of that object, or 404 if there is none |
//! | `requests` | nothing | a list of [`RecordedRequest`], for a rehearsal |
//! | `report` | a `CloneReport` | nothing |

use std::fmt;

use serde::{Deserialize, Serialize};
use swell_records::{
    clone::{CloneKey, ClonePurpose},
    data::{Source, VolumeKey},
};
use swell_values::{ids::ServiceName, units::Millis};

use crate::{data::VolumeSpec, desired::DesiredRelease};

/// The most recorded requests that one rehearsal gets.
pub const REQUESTS_MAX: usize = 200;

/// A clone that the target runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedClone {
    pub clone: CloneKey,
    /// Changes when the agent should ask for the [`CloneSpec`] again.
    pub revision: u64,
}

/// A target's orders for one clone, apart from its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloneOrders {
    pub purpose: ClonePurpose,
    /// The time after which the servers end the clone.
    pub time_left: Millis,
    /// The releases of the accessories, and last the application's, if the clone has one.
    pub releases: Vec<DesiredRelease>,
    /// What is rehearsed, once its release is built.
    pub candidate: Option<Candidate>,
}

/// The release that a rehearsal tries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    pub release: DesiredRelease,
    /// The same release, with the migration as its only service.
    pub migration: DesiredRelease,
    pub timeout: Millis,
}

/// The orders with the clone's data. It has no `Debug`, because of the volumes' keys.
#[derive(Clone, Serialize, Deserialize)]
pub struct CloneSpec {
    pub orders: CloneOrders,
    pub volumes: Vec<ClonedVolumeSpec>,
}

/// What a target needs to stage one volume of a clone.
#[derive(Clone, Serialize, Deserialize)]
pub struct ClonedVolumeSpec {
    pub volume: VolumeKey,
    pub holds_schema: bool,
    /// None if it starts empty.
    pub source: Option<Source>,
    pub spec: VolumeSpec,
}

/// A user's GET or HEAD request, as its instance received it.
///
/// It is a secret. It lives only in memory, and goes only to a clone of its own deployment.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedRequest {
    pub service: ServiceName,
    /// The pattern of its path, as the judge names routes. Only this may be stored or shown.
    pub route: String,
    pub is_head: bool,
    /// The path with its query.
    pub target: String,
    /// Including `host`, and without those that concern the connection.
    pub headers: Vec<(String, String)>,
}

impl fmt::Debug for RecordedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordedRequest").field("route", &self.route).finish_non_exhaustive()
    }
}
