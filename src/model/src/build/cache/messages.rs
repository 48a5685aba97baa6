//! The values that runners, servers and commands exchange about caches. Knows nothing of how they
//! travel.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{digest::Digest, ids::BuildId, units::Millis};

/// The calls of a live attempt. Requests and answers are MessagePack, except for the bytes of
/// objects. Each may be repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CacheCall {
    /// Sends a [`Lookup`], and gets an [`Offer`].
    Lookup,
    /// Sends a digest, and gets that object.
    Get,
    /// Sends up to [`CacheCall::DIGESTS_MAX`] digests, and gets those that are not stored.
    Missing,
    /// Sends an object.
    Put,
    /// Sends a [`NewCache`] whose objects are stored.
    Save,
}

impl CacheCall {
    /// The most digests of one call.
    pub const DIGESTS_MAX: usize = 16;

    /// The stable name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Lookup => "lookup",
            Self::Get => "get",
            Self::Missing => "missing",
            Self::Put => "put",
            Self::Save => "save",
        }
    }
}

/// Identifies a cache within a pipeline and a branch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheKey {
    /// Digest of the image, the names of the build's secrets and the `[[cache]]` table. Only caches
    /// of one family stand in for each other.
    pub family: Digest,
    /// Digest of the files that the table's `key` names.
    pub files: Digest,
    /// Whether the build names secrets. Then its cache may hold what a stranger must not read, such
    /// as private packages.
    pub has_secrets: bool,
}

/// The question of an attempt before its checkout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lookup {
    /// Digest of all that the artifact follows from.
    pub inputs: Digest,
    /// One for each `[[cache]]`.
    pub caches: Vec<CacheKey>,
}

/// The work of earlier builds that an attempt may take.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// A build of the same inputs. The attempt takes its artifact by ending as succeeded.
    pub unchanged_since: Option<BuildId>,
    /// One for each key of the lookup; none for a build that runs without caches.
    pub caches: Vec<Option<OfferedCache>>,
    /// Stands for the pipeline at the head of each object of its caches.
    pub owner: Digest,
    /// The scope in which the attempt may save caches, if in any.
    pub scope: Option<String>,
}

/// A cache to start from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedCache {
    /// The object that lists its chunks.
    pub index: Digest,
    /// Whether it has the key that was asked for.
    pub is_exact: bool,
    pub saved_by: BuildId,
}

/// A cache as its runner describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCache {
    pub key: CacheKey,
    /// The object that lists its chunks.
    pub index: Digest,
}

/// The part of a build's record that is about the work of other builds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reuse {
    /// Whether it is to run even if its inputs are unchanged.
    pub is_forced: bool,
    /// The name under which later builds of the same inputs find it.
    pub inputs: Option<Digest>,
    /// The offer to its live attempt.
    pub offer: Option<Box<Offer>>,
    /// The build whose artifact it took instead of running.
    pub unchanged_since: Option<BuildId>,
}

/// The state in which an attempt found one cache.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CacheResult {
    /// It has the same key.
    Hit,
    /// It is the newest of the branch or of the default branch, with another key.
    Fallback,
    #[default]
    Miss,
}

impl CacheResult {
    /// All results, in the order of their definition.
    pub const ALL: [Self; 3] = [Self::Hit, Self::Fallback, Self::Miss];

    /// The stable name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Hit => "hit",
            Self::Fallback => "fallback",
            Self::Miss => "miss",
        }
    }
}

/// The use that an attempt made of one `[[cache]]`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheOutcome {
    /// The first of its paths, by which people know it.
    pub path: String,
    pub result: CacheResult,
    /// The build that saved what was restored.
    pub restored_from: Option<BuildId>,
    /// Time to fetch and mount it.
    pub restore_time: Millis,
    /// Bytes that the cluster did not have yet, if the attempt saved it.
    pub uploaded_bytes: Option<u64>,
}

impl CacheOutcome {
    /// The most characters of its path.
    const PATH_CHARS_MAX: usize = 80;

    pub(crate) fn bound(&mut self) {
        self.path =
            self.path.chars().filter(|c| !c.is_control()).take(Self::PATH_CHARS_MAX).collect();
    }
}

/// Actions on caches. Those that name an attempt are proposed for its runner, and rejected unless
/// it is live. They append no events.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CacheAction {
    /// Writes the offer to an attempt into its build, and counts the caches in it as used.
    Offer {
        build: BuildId,
        attempt: u32,
        lookup: Lookup,
        /// The build of the same inputs whose artifact the proposer found in the content store.
        intact: Option<BuildId>,
    },
    /// Records a cache in the scope of the attempt's offer, and forgets the least recently used
    /// ones beyond the limit. Rejected without a scope, and for more than half of the limit.
    Save {
        build: BuildId,
        attempt: u32,
        cache: NewCache,
        /// Size of its objects, as the proposer found them.
        bytes: u64,
        /// The proposer's limit for all caches of the cluster.
        total_bytes_max: u64,
    },
    /// Forgets the less recently used half of the caches, up to a bound, if the content store is at
    /// a water mark. Proposed by the leader.
    Evict,
}
