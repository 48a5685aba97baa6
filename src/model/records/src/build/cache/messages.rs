//! The cache-related values that runners and servers exchange, and that commands carry.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};
use swell_values::{
    digest::Digest,
    ids::{BuildId, EnvironmentName},
    units::Millis,
};
use utoipa::ToSchema;

use crate::protection::Lineage;

/// The cache calls that a live attempt can make. Requests and responses are MessagePack, except for
/// the bytes of objects. Every call is safe to repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum CacheCall {
    /// Sends a [`Lookup`], and gets an [`Offer`].
    Lookup,
    /// Sends a digest, and gets that object.
    Get,
    /// Sends up to [`CacheCall::DIGESTS_MAX`] digests, and gets back the digests whose objects are
    /// not stored.
    Missing,
    /// Sends an object.
    Put,
    /// Sends a [`NewCache`] whose objects are already stored.
    Save,
}

impl CacheCall {
    /// Maximum number of digests in one call.
    pub const DIGESTS_MAX: usize = 16;

    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Identifies a cache within a pipeline and a branch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheKey {
    /// Digest of the image, the names of the build's secrets and the `[[cache]]` table. A cache can
    /// be a fallback only for caches of the same family.
    pub family: Digest,
    /// Digest of the files that the table's `key` names.
    pub files: Digest,
    /// Whether the build uses secrets. If so, its cache may contain files that an untrusted build
    /// must not read, such as private packages.
    pub has_secrets: bool,
}

/// The request for reusable work that an attempt sends before its checkout.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lookup {
    /// Digest of all inputs that determine the artifact.
    pub inputs: Digest,
    /// One key for each `[[cache]]`.
    pub caches: Vec<CacheKey>,
    /// The environments for which the pipeline file has a `[deploy]` section. They can only narrow
    /// the offer.
    #[serde(default)]
    pub environments: BTreeSet<EnvironmentName>,
}

/// The work of earlier builds that an attempt may reuse.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// An earlier build with the same inputs. To reuse that build's artifact, the attempt ends as
    /// succeeded.
    pub unchanged_since: Option<BuildId>,
    /// One entry for each key of the lookup. Empty for a build that runs without caches.
    pub caches: Vec<Option<OfferedCache>>,
    /// Identifies the pipeline. Every object of the pipeline's caches begins with this digest.
    pub owner: Digest,
    /// The scope in which the attempt may save caches. None if it may not save any.
    pub scope: Option<String>,
}

/// A cache to start from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedCache {
    /// The object that lists the cache's chunks.
    pub index: Digest,
    /// Whether the cache has exactly the requested key.
    pub is_exact: bool,
    pub saved_by: BuildId,
}

/// A cache as its runner describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCache {
    pub key: CacheKey,
    /// The object that lists the cache's chunks.
    pub index: Digest,
}

/// The part of a build's record that tracks the reuse of work between builds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reuse {
    /// Whether the build must run even if its inputs are unchanged.
    pub is_forced: bool,
    /// Whether the build is offered no caches. It still saves its own, which replace the old ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_cache: bool,
    /// The key under which later builds with the same inputs find this build.
    pub inputs: Option<Digest>,
    /// The offer that was made to the build's live attempt.
    pub offer: Option<Box<Offer>>,
    /// The earlier build whose artifact this build reused instead of running.
    pub unchanged_since: Option<BuildId>,
    /// Everything that was offered to any of its attempts.
    #[serde(default, skip_serializing_if = "Lineage::is_cold")]
    pub lineage: Lineage,
    /// Whether its caches wait for the admission of a protected environment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_candidate: bool,
}

/// The result of an attempt's lookup of one cache.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum CacheResult {
    /// A cache with the same key was found.
    Hit,
    /// No cache has the key, so the newest cache of the branch or of the default branch was used.
    Fallback,
    #[default]
    Miss,
}

impl CacheResult {
    /// All results, in the order of their definition.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.as_array().expect("same length");

    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// How an attempt used one `[[cache]]`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheOutcome {
    /// The first of the cache's paths, which serves as its display name.
    pub path: String,
    pub result: CacheResult,
    /// The build that saved the restored cache.
    pub restored_from: Option<BuildId>,
    /// Time taken to fetch and mount the cache.
    pub restore_time: Millis,
    /// Bytes that were uploaded because the cluster did not have them yet. Present only if the
    /// attempt saved the cache.
    pub uploaded_bytes: Option<u64>,
}

impl CacheOutcome {
    /// Maximum length of the reported path, in characters.
    const PATH_CHARS_MAX: usize = 80;

    /// Shortens the path that a runner reported, and removes its control characters.
    pub fn bound(&mut self) {
        self.path =
            self.path.chars().filter(|c| !c.is_control()).take(Self::PATH_CHARS_MAX).collect();
    }
}

/// Actions on caches. An action that names an attempt is proposed on behalf of the attempt's
/// runner, and is rejected unless the attempt is live. Cache actions append no events.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CacheAction {
    /// Stores the offer for an attempt in the build's record, and marks the offered caches as used.
    Offer {
        build: BuildId,
        attempt: u32,
        lookup: Lookup,
        /// The earlier build with the same inputs, if the proposer found its artifact in the
        /// content store.
        intact: Option<BuildId>,
    },
    /// Records a cache in the scope of the attempt's offer, and evicts the least recently used
    /// caches to stay within the limit. Rejected if the offer has no scope, or if the cache is
    /// larger than half of the limit.
    Save {
        build: BuildId,
        attempt: u32,
        cache: NewCache,
        /// Size of the cache's objects, as measured by the proposer.
        bytes: u64,
        /// The proposer's limit on the total size of the cluster's caches.
        total_bytes_max: u64,
    },
    /// Evicts the less recently used half of the caches, up to a limit per command, if the content
    /// store has reached a water mark. Proposed by the leader.
    Evict,
}
