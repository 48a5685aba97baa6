//! The interface between hosted repositories and the cluster. A [`PushSink`] stores pushes durably,
//! commits their refs, and reports the current state of a repository.

use std::{collections::BTreeMap, path::Path};

use futures::future::BoxFuture;

use crate::next_steps::Builders;
use swell_records::{
    rejection::Rejection,
    repository::{Bundle, BundleRange, CommitId, RefUpdate},
};
use swell_rules::source::repository::REF_UPDATES_MAX;
use swell_values::{
    digest::Digest,
    ids::RepositoryName,
    principal::Principal,
    units::{ByteSize, Timestamp},
};
use swell_wire::interfaces::ProposeError;

/// Maximum number of refs that one push may change. They all go into one command of the state
/// machine.
pub const UPDATES_MAX: usize = 500;
const _: () = assert!(
    UPDATES_MAX <= REF_UPDATES_MAX,
    "the state machine would refuse a push that was stored"
);

/// The refs of a hosted repository, according to the cluster's state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RepositoryState {
    /// Branches and tags by full name.
    pub refs: BTreeMap<String, CommitId>,
    /// The branch that a clone checks out, without `refs/heads/`; it need not exist yet.
    pub default_branch: String,
    /// A counter that grows with each push.
    pub revision: u64,
    /// The creation time, which distinguishes the repository from an earlier one of the same name.
    pub created_at: Timestamp,
    /// The number that the bundle of the next push gets.
    pub next_bundle: u64,
}

/// A push that git has received and checked, whose objects are stored, and that waits to be
/// accepted.
#[derive(Debug, Clone)]
pub struct PushRequest {
    pub repository: RepositoryName,
    /// The ref updates, which must be applied atomically. There are 1 to [`UPDATES_MAX`], with no
    /// name twice. `old` is the value that the pusher saw. A tag may point to a tag object, but a
    /// branch always points to a commit.
    pub updates: Vec<RefUpdate>,
    /// The new objects, as a git bundle that [`PushSink::store`] has stored. `None` if the push
    /// brings no objects. The bundle may contain objects that the repository has received in the
    /// meantime.
    pub bundle: Option<(Digest, ByteSize)>,
    /// The pusher, as verified by the caller of [`crate::HostedRepositories::serve`].
    pub pusher: Principal,
}

/// Why a [`PushSink`] did not do what it was asked.
#[derive(Debug, thiserror::Error)]
pub enum SinkError {
    /// The cluster refuses the push, and would refuse the same push again.
    #[error("{0}")]
    Refused(Rejection),
    /// The cluster did not commit the push in time, or is unreachable. The push may or may not have
    /// been applied. Pushing again is safe.
    #[error("{0}")]
    Undecided(ProposeError),
    /// Reading or storing data failed.
    #[error("failed to {tried}: {cause}")]
    Failed {
        /// The operation, in a form that completes "failed to …".
        tried: &'static str,
        #[source]
        cause: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl SinkError {
    /// Returns a function that wraps an error from the operation `tried`.
    pub fn failed<E: Into<Box<dyn std::error::Error + Send + Sync>>>(
        tried: &'static str,
    ) -> impl FnOnce(E) -> Self {
        move |cause| Self::Failed { tried, cause: cause.into() }
    }

    /// The message for the pusher: why the push failed, and what to do.
    pub(super) fn for_pusher(&self, sink: &dyn PushSink) -> String {
        match self {
            Self::Refused(rejection) => format!("{self}; {}", sink.hint(rejection)),
            Self::Undecided(_) | Self::Failed { .. } => format!("{self}; push again"),
        }
    }
}

/// Stores pushes and commits their refs. It is the source of truth for hosted repositories.
pub trait PushSink: Send + Sync + 'static {
    /// Stores the bundle at `path` durably. It is kept for a day, or for as long as an accepted
    /// push refers to it.
    fn store<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, Result<(Digest, ByteSize), SinkError>>;

    /// Returns the pipelines that build a repository, as `pusher` sees them. They are only for a
    /// message, so the read may be stale.
    fn builders<'a>(
        &'a self,
        repository: &'a RepositoryName,
        pusher: &'a Principal,
    ) -> BoxFuture<'a, Result<Builders, SinkError>>;

    /// Updates all refs, provided that each still has its `old` value. A push that is repeated
    /// after it was applied should be accepted again. During this call, nothing else pushes to or
    /// updates this server's cache of the repository.
    ///
    /// # Errors
    /// After [`SinkError::Refused`], nothing has changed. After any other error, the outcome may be
    /// unknown.
    fn push(&self, request: PushRequest) -> BoxFuture<'_, Result<(), SinkError>>;

    /// The advice for a pusher whom the cluster has refused.
    fn hint(&self, rejection: &Rejection) -> String;

    /// Returns the revision of a repository's refs, with a linearizable read. Returns `None` for an
    /// unknown name. Every request calls this, so its cost must not depend on the number of refs.
    fn revision<'a>(
        &'a self,
        repository: &'a RepositoryName,
    ) -> BoxFuture<'a, Result<Option<u64>, SinkError>>;

    /// Returns a repository's refs, with a linearizable read. Returns `None` for an unknown name.
    fn state<'a>(
        &'a self,
        repository: &'a RepositoryName,
    ) -> BoxFuture<'a, Result<Option<RepositoryState>, SinkError>>;

    /// Returns a repository's bundles, oldest first. Each builds on the earlier ones. Together they
    /// contain at least all objects of the refs as they were last read. They are needed to apply
    /// pushes made to other servers, to rebuild a cache, and for merging.
    fn bundles<'a>(
        &'a self,
        repository: &'a RepositoryName,
    ) -> BoxFuture<'a, Result<Vec<Bundle>, SinkError>>;

    /// Writes a bundle's bytes, verified against its digest, to the new file `destination`.
    fn bundle<'a>(
        &'a self,
        bundle: &'a Bundle,
        destination: &'a Path,
    ) -> BoxFuture<'a, Result<(), SinkError>>;

    /// Stores the bundle at `path` durably, and substitutes it for the bundles in `replaced`. It
    /// must contain their objects.
    fn merge<'a>(
        &'a self,
        repository: &'a RepositoryName,
        replaced: BundleRange,
        path: &'a Path,
    ) -> BoxFuture<'a, Result<(), SinkError>>;
}
