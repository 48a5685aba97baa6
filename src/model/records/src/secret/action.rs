//! The actions on secrets. Actions are written to the Raft log, so they never contain a plaintext
//! value.

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{EnvironmentName, PipelineName},
    secret::SecretId,
    subject::Subject,
};

use super::{Content, Scope, VersionId};

/// Actions on secrets. Owners manage the secrets of their pipelines, and administrators the shared
/// ones.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SecretAction {
    /// Adds a version to an entry (`secret.version-added`), changes its scope (`secret.edited`), or
    /// both. A new entry needs a version. Rejected if the new scope would exclude a release that is
    /// running with the secret.
    Set {
        #[serde(rename = "name")]
        id: SecretId,
        environment: Option<EnvironmentName>,
        version: Option<NewVersion>,
        scope: Option<Box<Scope>>,
        why: Option<String>,
    },
    /// Destroys a version, and emits `secret.version-revoked`. From then on, consumers get the
    /// current version instead. The current version cannot be revoked, and neither can one that an
    /// accessory runs with.
    Revoke {
        #[serde(rename = "name")]
        id: SecretId,
        version: u32,
        why: Option<String>,
    },
    /// Destroys the entry of one environment, or all entries, and emits `secret.removed`. Rejected
    /// while a deployment uses such an entry, unless forced.
    Remove {
        #[serde(rename = "name")]
        id: SecretId,
        environment: Option<EnvironmentName>,
        force: bool,
    },
    /// Records that a value is about to leave a server or be used there, and emits `secret.read`.
    /// Proposed by that server.
    RecordRead {
        #[serde(rename = "name")]
        id: SecretId,
        version: u32,
        /// The build, pipeline or cluster for which the value is read. None if a person reveals it.
        user: Option<Subject>,
        why: Option<String>,
    },
    /// Records which secrets of a pipeline contain the passwords of its accessories. Proposed by a
    /// server, because only servers see the values.
    RecordContents {
        pipeline: PipelineName,
        /// Pairs of a version and a password that it contains.
        found: Vec<(VersionId, VersionId)>,
    },
}

/// A version that has no number yet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewVersion {
    pub content: Content,
    /// Whether the value can be stored in an environment variable.
    pub is_text: bool,
}
