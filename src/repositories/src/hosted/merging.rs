//! Puts one bundle in the place of several. It is made of them in a repository of its own, so that
//! it has exactly their objects whatever the cache has. Must not know when that is worth it.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use super::{HostedRepositories, in_state};
use swell_git::{GitError, bundle, files};
use swell_model::{
    ids::RepositoryName,
    repository::{Bundle, BundleRange, bundles_to_merge},
};

/// How often the bundles are on the disk at once: unpacked, packed anew, as a bundle, and in the
/// content store, which may share the disk.
const MERGE_COPIES: u64 = 4;

impl HostedRepositories {
    /// Merges bundles of a repository where there are many. Returns whether it did: then there may
    /// be more to merge. Pushes and fetches go on meanwhile; what is pushed then is not merged. One
    /// call at a time for a repository.
    ///
    /// # Errors
    /// `State` also where this server does not lead; `NoSpace`; `Failed` where a bundle is damaged.
    /// The bundles stay then.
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
            // What they build on was deleted since, and is only in earlier bundles.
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

    /// Merges these bundles, which build on earlier ones or not.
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

    /// `cache` is a repository with the objects that the bundles build on.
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
            // Objects that differ from those in the cache are made whole by git, which compares
            // these with their names.
            bases.extend(self.apply_bundle(git_dir, cache.as_deref(), bundle).await?);
        }
        bundle::write_all(&self.git, git_dir, &refs, &bases, path).await
    }
}
