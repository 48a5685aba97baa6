//! What hosted repositories need of the cluster: a [`PushSink`] makes pushes durable and agreed,
//! and says what is. Knows neither git nor how that is done.

use std::{collections::BTreeMap, path::Path};

use futures::future::BoxFuture;

use swell_model::{
    digest::Digest,
    ids::RepositoryName,
    interfaces::ProposeError,
    principal::Principal,
    rejection::Rejection,
    repository::{Bundle, BundleRange, CommitId, REF_UPDATES_MAX, RefUpdate},
    units::{ByteSize, Timestamp},
};

/// The most refs that one push may change: they are one command of the state machine.
pub const UPDATES_MAX: usize = 500;
const _: () = assert!(
    UPDATES_MAX <= REF_UPDATES_MAX,
    "the state machine would refuse a push that was stored"
);

/// Refs of a hosted repository, as agreed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RepositoryState {
    /// Branches and tags by full name.
    pub refs: BTreeMap<String, CommitId>,
    /// The branch that a clone checks out, without `refs/heads/`; it need not exist yet.
    pub default_branch: String,
    /// Grows with each push.
    pub revision: u64,
    /// Tells the repository from an earlier one of the same name.
    pub created_at: Timestamp,
    /// The number that the bundle of the next push gets.
    pub next_bundle: u64,
}

/// A push that git has received and checked, whose objects are stored, and that waits to be
/// accepted.
#[derive(Debug, Clone)]
pub struct PushRequest {
    pub repository: RepositoryName,
    /// All or none of these are to be applied; between 1 and [`UPDATES_MAX`], no name twice. `old`
    /// is what the pusher saw. A tag may point at a tag's own object, a branch always points at a
    /// commit.
    pub updates: Vec<RefUpdate>,
    /// The new objects as a git bundle that [`PushSink::store`] has stored; nothing where the push
    /// brings none. It may have more than the repository lacks by now.
    pub bundle: Option<(Digest, ByteSize)>,
    /// As the caller of [`crate::HostedRepositories::serve`] has verified it.
    pub pusher: Principal,
}

/// Why a [`PushSink`] did not do what it was asked.
#[derive(Debug, thiserror::Error)]
pub enum SinkError {
    /// The cluster refuses the push, now and when it is repeated unchanged.
    #[error("{0}")]
    Refused(Rejection),
    /// The cluster did not agree in time, or is not reachable; whether the push was applied is not
    /// known. Pushing again is safe.
    #[error("{0}")]
    Undecided(ProposeError),
    /// Reading or keeping something failed.
    #[error("failed to {tried}: {cause}")]
    Failed {
        /// The verb and its object.
        tried: &'static str,
        #[source]
        cause: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl SinkError {
    /// For what failed while `tried` was tried.
    pub fn failed<E: Into<Box<dyn std::error::Error + Send + Sync>>>(
        tried: &'static str,
    ) -> impl FnOnce(E) -> Self {
        move |cause| Self::Failed { tried, cause: cause.into() }
    }

    /// What the pusher is shown: why not, and what to do.
    pub(super) fn for_pusher(&self) -> String {
        match self {
            Self::Refused(rejection) => format!("{self}; {}", rejection.hint()),
            Self::Undecided(_) | Self::Failed { .. } => format!("{self}; push again"),
        }
    }
}

/// Where pushes become durable and agreed, and where the truth about a repository is read from.
pub trait PushSink: Send + Sync + 'static {
    /// Stores the bundle at `path` durably. It is kept for a day, or as long as an accepted push
    /// has it.
    fn store<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, Result<(Digest, ByteSize), SinkError>>;

    /// Returns a line for the pusher on what happens once `updates` are accepted, which may be
    /// empty.
    fn next_steps<'a>(
        &'a self,
        repository: &'a RepositoryName,
        updates: &'a [RefUpdate],
    ) -> BoxFuture<'a, String>;

    /// Changes all refs if each still is `old`. A push that is repeated after it was applied should
    /// be accepted again. Nobody else pushes to this server's cache of the repository or updates it
    /// meanwhile.
    ///
    /// # Errors
    /// [`SinkError::Refused`] where nothing changed; after the others that may be unknown.
    fn push(&self, request: PushRequest) -> BoxFuture<'_, Result<(), SinkError>>;

    /// The revision of a repository's refs as agreed, read no earlier than now; nothing for an
    /// unknown name. Asked by each request, so it must cost the same however many refs there are.
    fn revision<'a>(
        &'a self,
        repository: &'a RepositoryName,
    ) -> BoxFuture<'a, Result<Option<u64>, SinkError>>;

    /// The refs as agreed, read no earlier than now; nothing for an unknown name.
    fn state<'a>(
        &'a self,
        repository: &'a RepositoryName,
    ) -> BoxFuture<'a, Result<Option<RepositoryState>, SinkError>>;

    /// What pushes brought, the oldest first: each builds on those before it. At least what held
    /// the objects of the refs when they were read last. Asked to take in pushes to other servers,
    /// to rebuild a cache, and to merge them.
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

    /// Stores the bundle at `path` durably and puts it in the place of `replaced`, whose objects it
    /// has.
    fn merge<'a>(
        &'a self,
        repository: &'a RepositoryName,
        replaced: BundleRange,
        path: &'a Path,
    ) -> BoxFuture<'a, Result<(), SinkError>>;
}
