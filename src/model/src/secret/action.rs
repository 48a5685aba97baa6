//! The actions on secrets. They are written into the log, so none has a value in the clear.

use serde::{Deserialize, Serialize};

use super::{scope::Scope, state::Content};
use crate::{
    event::Subject,
    ids::{EnvironmentName, SecretName},
};

/// Actions on secrets. Proposed by administrators unless they say otherwise.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SecretAction {
    /// Gives an entry a version (`secret.version-added`), another scope (`secret.edited`), or both.
    /// A new entry needs a version. Rejected if a release that runs with it would be outside the
    /// scope.
    Set {
        name: SecretName,
        environment: Option<EnvironmentName>,
        version: Option<NewVersion>,
        scope: Option<Box<Scope>>,
        why: Option<String>,
    },
    /// Destroys a version, in whose place the current one is given from now on:
    /// `secret.version-revoked`. Rejected for a current one.
    Revoke { name: SecretName, version: u32, why: Option<String> },
    /// Destroys the entry of an environment, or all entries: `secret.removed`. Unless forced,
    /// rejected while a deployment uses one.
    Remove { name: SecretName, environment: Option<EnvironmentName>, force: bool },
    /// Records that a value is about to leave a server or be used there: `secret.read`. Proposed by
    /// that server.
    RecordRead {
        name: SecretName,
        version: u32,
        /// The build, pipeline or cluster that it is for. None where a person reveals it.
        user: Option<Subject>,
        why: Option<String>,
    },
}

/// A version that has no number yet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewVersion {
    pub content: Content,
    /// Whether an environment variable can have it.
    pub is_text: bool,
}
