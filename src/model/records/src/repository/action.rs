//! The commands for repositories.

use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest,
    ids::{RepositoryName, TeamName},
    units::ByteSize,
};

use super::{Bundle, RefUpdate};

/// Actions on hosted repositories.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RepositoryAction {
    /// Creates a repository without refs. Proposed by users. Rejected if the name is taken.
    Create {
        name: RepositoryName,
        /// The branch that `HEAD` names.
        default_branch: String,
        /// The team that owns it. None is the default team.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        team: Option<TeamName>,
    },
    /// Changes the branch that `HEAD` names: `repository.edited`. Proposed by users.
    SetDefaultBranch { name: RepositoryName, branch: String },
    /// Renames a repository, and updates the pipelines that use it: `repository.renamed`. Proposed
    /// by users. Rejected while one of these pipelines is building.
    Rename { name: RepositoryName, to: RepositoryName },
    /// Removes a repository with its refs and bundles: `repository.removed`. Proposed by users.
    /// Rejected while a pipeline uses the repository.
    Remove { name: RepositoryName },
    /// Moves refs atomically, after the pushed objects were stored: `repository.ref-moved` for each
    /// ref. Proposed on behalf of the pusher. Rejected if a ref has moved since the pusher saw it,
    /// or if a protected branch would lose commits.
    Push {
        repository: RepositoryName,
        /// Old and new commits of the refs that are moved, created or deleted.
        updates: Vec<RefUpdate>,
        /// The bundle with the new objects, if the push has any.
        bundle: Option<(Digest, ByteSize)>,
    },
    /// Protects a branch: `repository.branch-protected`. A name that ends in `*` protects all
    /// branches with that prefix. Proposed by users.
    Protect { repository: RepositoryName, branch: String },
    /// Removes the protection of a branch: `repository.branch-unprotected`. Proposed by admins.
    Unprotect { repository: RepositoryName, branch: String },
    /// Replaces several bundles with one that has all of their objects:
    /// `repository.bundles-merged`. Proposed by a server. Rejected if any of the replaced bundles
    /// is gone, for example after another merge.
    MergeBundles { repository: RepositoryName, replaced: BundleRange, bundle: (Digest, ByteSize) },
}

/// Identifies a run of consecutive bundles of a repository. The range stops matching once any of
/// its bundles has been merged with others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundleRange {
    /// Number of the first bundle.
    pub first: u64,
    /// Number of the last bundle.
    pub last: u64,
    /// Hash of the bundles' digests, in order.
    pub digests: Digest,
}

impl BundleRange {
    /// The range that covers `bundles`, which must be in order. `None` if the slice is empty.
    pub fn of(bundles: &[Bundle]) -> Option<Self> {
        let digests: Vec<u8> = bundles.iter().flat_map(|bundle| bundle.digest.0).collect();
        Some(Self {
            first: bundles.first()?.number,
            last: bundles.last()?.number,
            digests: Digest::of(&digests),
        })
    }
}
