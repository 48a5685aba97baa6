//! Replaces several bundles with one. The merged bundle is built in a temporary repository, so that
//! it has exactly their objects regardless of what the cache has. The policy for when to merge does
//! not belong here.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use super::{HostedRepositories, in_state};
use swell_git::{GitError, bundle, files};
use swell_records::repository::{Bundle, BundleRange};
use swell_rules::source::repository::bundles_to_merge;
use swell_values::ids::RepositoryName;

/// Number of copies of the bundles on disk during a merge: unpacked, repacked, as the merged
/// bundle, and in the content store, which may share the disk.
const MERGE_COPIES: u64 = 4;

impl HostedRepositories {
    /// Merges a repository's bundles if there are many. Returns whether it merged any, in which
    /// case there may be more to merge. Pushes and fetches continue meanwhile, and new pushes are
    /// not included. Calls for the same repository must not overlap.
    ///
    /// # Errors
    /// `State`, also if this server is not the leader; `NoSpace`; `Failed` if a bundle is damaged.
    /// The bundles are then unchanged.
    pub async fn merge_bundles(&self, name: &RepositoryName) -> Result<bool, GitError> {
        let bundles = self.bundles(name).await?;
        let Some(merged) = bundles_to_merge(&bundles) else { return Ok(false) };
        let is_among =
            |bundle: &&Bundle| merged.last().is_some_and(|last| bundle.number <= last.number);
        let with_earlier = &bundles[..bundles.iter().take_while(is_among).count()];
        let mut result = self.merge(name, merged, with_earlier.len() > merged.len()).await;
        if let Err(error @ GitError::Failed { .. }) = &result
            && with_earlier.len() > merged.len()
        {
            // The objects that these bundles build on may have been deleted since, and exist only
            // in earlier bundles.
            tracing::info!(%error, repository = %name, "merging the earlier bundles of a repository, too");
            result = self.merge(name, with_earlier, false).await;
        }
        result.map(|()| true)
    }

    pub(super) async fn bundles(&self, name: &RepositoryName) -> Result<Vec<Bundle>, GitError> {
        self.sink
            .bundles(name)
            .await
            .map_err(|error| in_state("reading the bundles of", name, &error))
    }

    /// Merges `bundles`. `has_earlier` says whether they may build on earlier bundles.
    async fn merge(
        &self,
        name: &RepositoryName,
        bundles: &[Bundle],
        has_earlier: bool,
    ) -> Result<(), GitError> {
        let Some(range) = BundleRange::of(bundles) else { return Ok(()) };
        self.check_space(bundles, MERGE_COPIES)?;
        let git_dir = self.incoming().join(format!("{name}.merging"));
        let path = self.incoming().join(format!("{name}.merged"));
        let cache = if has_earlier { Some(self.refresh(name).await?) } else { None };
        let merged = self.write_merged(name, bundles, cache, &git_dir, &path).await;
        let result = match merged {
            Ok(()) => self
                .sink
                .merge(name, range, &path)
                .await
                .map_err(|error| in_state("merging the bundles of", name, &error)),
            Err(error) => Err(error),
        };

        for left in [git_dir, path] {
            if let Err(error) = files::remove(&left).await {
                tracing::warn!(%error, "failed to remove what was left of merged bundles");
            }
        }
        result
    }

    /// Writes the merged bundle to `path`. `cache` is a repository with the objects that the
    /// bundles build on.
    async fn write_merged(
        &self,
        name: &RepositoryName,
        bundles: &[Bundle],
        cache: Option<PathBuf>,
        git_dir: &Path,
        path: &Path,
    ) -> Result<(), GitError> {
        let state = self
            .sink
            .state(name)
            .await
            .map_err(|error| in_state("reading the refs of", name, &error))?;
        let refs = state.unwrap_or_default().refs;
        self.git.init(git_dir, "main").await?;

        let mut bases = BTreeSet::new();
        for bundle in bundles {
            // Git completes deltas with base objects from the cache, and verifies those objects
            // against their ids.
            bases.extend(self.apply_bundle(git_dir, cache.as_deref(), bundle).await?);
        }
        bundle::write_all(&self.git, git_dir, &refs, &bases, path).await
    }
}
