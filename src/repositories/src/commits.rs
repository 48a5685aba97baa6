//! Resolves the name that a user gives for a commit to the commit itself. Refs of a hosted
//! repository are read from the cluster's state. Refs of any other repository are read from its
//! remote with git.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::sync::Mutex;

use swell_git::{CommitFiles, GitError, Mirrors};
use swell_raft::Node;
use swell_records::{
    pipeline::{Pipeline, Source},
    repository::{CommitId, Ref, Repository},
    tables::{ReadTables as _, TablesError, key},
};
use swell_values::ids::RepositoryName;
use swell_wire::interfaces::ProposeError;

/// Minimum interval between two fetches of one repository on behalf of read-only requests. It keeps
/// requests for made-up commits from flooding a forge.
const FETCH_PAUSE: Duration = Duration::from_secs(30);

/// A commit, and the ref that led to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundCommit {
    /// The commit that the ref points at.
    pub commit: CommitId,
    /// The ref's full name, or `HEAD` if only a commit id was given. Such a commit is not
    /// attributed to any branch, so it is not deployed automatically.
    pub git_ref: String,
}

/// Why a name could not be resolved to a commit. The API adds the remedy as a hint.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ResolveError {
    /// The pipeline's hosted repository does not exist.
    #[error("there is no repository {0}")]
    NoRepository(RepositoryName),
    /// No branch, tag or commit has that name.
    #[error("there is no `{wanted}` in {place}")]
    NoRef {
        /// The name that was asked for.
        wanted: String,
        /// A human-readable name of the repository.
        place: String,
    },
    /// This server was started without mirrors of remote repositories.
    #[error("this server is not set up to read remote repositories")]
    NoMirrors,
    /// The source is not a valid address, or this server's operator does not allow it.
    #[error(transparent)]
    Refused(GitError),
    /// The remote repository could not be read.
    #[error(transparent)]
    Remote(#[from] GitError),
    /// This server cannot read the cluster's latest state.
    #[error(transparent)]
    State(#[from] ProposeError),
    /// State could not be read.
    #[error(transparent)]
    Tables(#[from] TablesError),
    /// The remote repository returned an invalid commit id, or the reading thread ended.
    #[error("failed to resolve a ref: {0}")]
    Internal(String),
}

impl ResolveError {
    /// Whether repeating the same request later may succeed.
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Remote(error) if error.retryable())
    }
}

/// Resolves refs of hosted and remote repositories to commits.
#[derive(Clone)]
pub struct Commits {
    node: Node,
    mirrors: Option<Mirrors>,
    /// When the last fetch for a read-only request ended, by address. The lock is held during such
    /// a fetch, so only one runs at a time.
    fetched: Arc<Mutex<HashMap<String, Instant>>>,
}

impl Commits {
    /// Without `mirrors`, refs of remote repositories cannot be resolved.
    pub fn new(node: Node, mirrors: Option<Mirrors>) -> Self {
        Self { node, mirrors, fetched: Arc::default() }
    }

    /// Checks a source before it is proposed. The Raft log keeps rejected proposals too, and an
    /// address may contain a password.
    ///
    /// # Errors
    /// [`ResolveError::Refused`], if this server would not fetch from the source.
    pub fn check_source(&self, source: &Source) -> Result<(), ResolveError> {
        match (source, &self.mirrors) {
            (Source::Remote(url), Some(mirrors)) => {
                mirrors.check(url).map_err(ResolveError::Refused)
            }
            _ => Ok(()),
        }
    }

    /// Resolves `wanted` to its current commit in the source of `pipeline`. `wanted` is a ref's
    /// full or short name, and `None` means the default branch.
    ///
    /// # Errors
    /// [`ResolveError`], when there is no such ref or the repository cannot be read.
    pub async fn resolve(
        &self,
        pipeline: &Pipeline,
        wanted: Option<String>,
    ) -> Result<FoundCommit, ResolveError> {
        self.check_source(&pipeline.source)?;
        match &pipeline.source {
            Source::Hosted(repository) => self.resolve_hosted(repository.clone(), wanted).await,
            Source::Remote(url) => self.resolve_remote(pipeline, url, wanted).await,
        }
    }

    /// Opens this server's mirror of `url`, the source of `pipeline`. Fetches first if the mirror
    /// lacks any commit in `wanted`. A fetch that has begun continues even if the caller is
    /// canceled.
    ///
    /// # Errors
    /// [`ResolveError`], when the mirror cannot be opened. A failed fetch is not an error, and just
    /// leaves the commits missing.
    pub async fn mirrored(
        &self,
        pipeline: &Pipeline,
        url: &str,
        wanted: &[CommitId],
    ) -> Result<CommitFiles, ResolveError> {
        let mirrors = self.mirrors.as_ref().ok_or(ResolveError::NoMirrors)?;
        let mirror = mirrors.for_pipeline(pipeline).await?.of(url, None).await?;
        let files = mirror.commit_files();
        let found = files.describe(wanted).await.unwrap_or_default();
        if wanted.iter().any(|id| found.iter().all(|commit| commit.id != *id)) {
            let mut fetched = Arc::clone(&self.fetched).lock_owned().await;
            fetched.retain(|_, at| at.elapsed() < FETCH_PAUSE);
            if !fetched.contains_key(url) {
                let url = url.to_owned();
                let fetch = tokio::spawn(async move {
                    if let Err(error) = mirror.fetch().await {
                        tracing::debug!(%error, "failed to fetch commits for a reader");
                    }
                    fetched.insert(url, Instant::now());
                });
                fetch.await.map_err(|error| ResolveError::Internal(error.to_string()))?;
            }
        }
        Ok(files)
    }

    async fn resolve_hosted(
        &self,
        name: RepositoryName,
        wanted: Option<String>,
    ) -> Result<FoundCommit, ResolveError> {
        let view = self.node.linearizable_view().await?;
        let read = tokio::task::spawn_blocking(move || {
            let Some(repository) = view.get::<Repository>(&key(name.as_str()))? else {
                return Err(ResolveError::NoRepository(name));
            };
            let wanted =
                wanted.unwrap_or_else(|| format!("refs/heads/{}", repository.default_branch));
            for candidate in candidates(&wanted) {
                let found: Option<Ref> = view.get(&key(name.as_str()).then(candidate.as_str()))?;
                if let Some(found) = found {
                    return Ok(FoundCommit { commit: found.commit, git_ref: found.name });
                }
            }
            Err(ResolveError::NoRef { wanted, place: format!("repository {name}") })
        });
        read.await.map_err(|error| ResolveError::Internal(error.to_string()))?
    }

    async fn resolve_remote(
        &self,
        pipeline: &Pipeline,
        url: &str,
        wanted: Option<String>,
    ) -> Result<FoundCommit, ResolveError> {
        let mirrors = self.mirrors.as_ref().ok_or(ResolveError::NoMirrors)?;
        let listed = mirrors.for_pipeline(pipeline).await?.ls_remote(url).await?;
        let no_ref = |wanted: &str| ResolveError::NoRef {
            wanted: wanted.to_owned(),
            place: "the repository".to_owned(),
        };
        let wanted = wanted.or(listed.head).ok_or_else(|| no_ref("HEAD"))?;
        for candidate in candidates(&wanted) {
            if let Some((name, id)) = listed.refs.iter().find(|(name, _)| *name == candidate) {
                let commit = id
                    .as_str()
                    .parse()
                    .map_err(|error| ResolveError::Internal(format!("{error}")))?;
                return Ok(FoundCommit { commit, git_ref: name.clone() });
            }
        }
        Err(no_ref(&wanted))
    }
}

/// The full ref names that a short name may mean. Unlike in git, the branch comes first, because
/// any developer can push a tag with the name of a protected branch.
fn candidates(name: &str) -> Vec<String> {
    if name.starts_with("refs/") {
        return vec![name.to_owned()];
    }
    vec![format!("refs/heads/{name}"), format!("refs/tags/{name}")]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_does_not_stand_in_for_the_branch_of_its_name() {
        assert_eq!(candidates("main"), ["refs/heads/main", "refs/tags/main"]);
        assert_eq!(candidates("refs/tags/main"), ["refs/tags/main"]);
    }
}
