//! Records of caches, and the index of builds by their inputs.

use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest,
    ids::{BuildId, PipelineName},
};

use super::{CacheKey, NewCache};
use crate::{
    build::Build,
    protection::{Admissions, Lineage},
    tables::{Key, ReadTables, Record, SCAN_RECORDS_MAX, Scan, Table, Tables, TablesError, key},
};

/// Maximum number of caches per family and scope. Older caches would be useful only after a revert.
/// Admitted caches are counted apart, so that unreviewed builds cannot push them out.
pub const FAMILY_MAX: usize = 4;

/// A cache in the content store. Its objects never change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedCache {
    pub pipeline: PipelineName,
    /// The digest with which each of the cache's objects begins.
    pub owner: Digest,
    /// The ref whose builds wrote the cache.
    pub scope: String,
    pub cache: NewCache,
    /// Size of the cache's objects, including those shared with other caches.
    pub bytes: u64,
    pub saved_by: BuildId,
    /// The cache's position in [`CacheByUse`].
    pub last_use: u64,
    /// Whether a protected environment may admit the cache's build. Nobody knows yet which build
    /// that will be, so several builds can each keep a cache under the same key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_candidate: bool,
    /// The protected environments that have admitted the cache's build.
    #[serde(default, skip_serializing_if = "Admissions::is_empty")]
    pub admissions: Admissions,
}

impl Record for SavedCache {
    const TABLE: Table = Table::Caches;

    fn key(&self) -> Key {
        self.listed().cache_key()
    }
}

fn family_key(pipeline: &PipelineName, scope: &str, family: Digest) -> Key {
    key(pipeline.as_str()).then(scope).then(family.hex().as_str())
}

impl SavedCache {
    /// Reads the caches of a family in one scope, the least recently used first.
    pub fn family(
        tables: &impl ReadTables,
        pipeline: &PipelineName,
        scope: &str,
        family: Digest,
    ) -> Result<Vec<Self>, TablesError> {
        let mut all: Vec<Self> =
            tables.scan(&Scan::prefix(family_key(pipeline, scope, family)), SCAN_RECORDS_MAX)?;
        all.sort_by_key(|saved| saved.last_use);
        Ok(all)
    }

    /// The lineage of a build that starts from this cache.
    pub fn lineage(&self) -> Lineage {
        Lineage { builds: [self.saved_by].into(), admissions: Some(self.admissions.clone()) }
    }

    fn listed(&self) -> CacheByUse {
        CacheByUse {
            number: self.last_use,
            pipeline: self.pipeline.clone(),
            scope: self.scope.clone(),
            key: self.cache.key,
            candidate: self.is_candidate.then_some(self.saved_by),
        }
    }

    /// Stores this cache as the most recently used one, replacing any cache with the same key.
    pub fn put_as_used(mut self, tables: &mut impl Tables) -> Result<(), TablesError> {
        if let Some(before) = tables.get::<Self>(&self.key())? {
            before.remove(tables)?;
        }
        CacheTotals::change(tables, |totals| {
            totals.count += 1;
            totals.bytes += self.bytes;
            totals.uses += 1;
            self.last_use = totals.uses;
        })?;
        tables.put(&self.listed())?;
        tables.put(&self)
    }

    /// Removes the cache's record. The content store's sweep deletes the objects later.
    pub fn remove(&self, tables: &mut impl Tables) -> Result<(), TablesError> {
        tables.delete::<Self>(&self.key())?;
        tables.delete::<CacheByUse>(&key(self.last_use))?;
        CacheTotals::change(tables, |totals| {
            (totals.count, totals.bytes) = (totals.count - 1, totals.bytes - self.bytes)
        })
    }
}

/// Index of caches, the least recently used first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheByUse {
    number: u64,
    pipeline: PipelineName,
    scope: String,
    key: CacheKey,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    candidate: Option<BuildId>,
}

impl CacheByUse {
    /// The key of the cache that this index entry points to.
    pub fn cache_key(&self) -> Key {
        let family = family_key(&self.pipeline, &self.scope, self.key.family);
        let files = family.then(self.key.files.hex().as_str());
        match self.candidate {
            Some(build) => files.then(build.0),
            None => files,
        }
    }
}

impl Record for CacheByUse {
    const TABLE: Table = Table::CachesByUse;

    fn key(&self) -> Key {
        key(self.number)
    }
}

/// Sums over all caches, and counters since the cluster was created.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheTotals {
    pub count: u64,
    pub bytes: u64,
    /// Bytes of all caches that were ever saved.
    pub saved_bytes: u64,
    /// Sequence number of the most recent use of any cache.
    pub uses: u64,
    /// Number of cache lookups by ended attempts, indexed by `CacheResult`.
    pub results: [u64; 3],
    /// Builds that reused the artifact of an earlier build with the same inputs.
    pub unchanged_builds: u64,
}

impl CacheTotals {
    /// Reads the single totals record. All values are zero until it is first written.
    pub fn load(tables: &impl ReadTables) -> Result<Self, TablesError> {
        Ok(tables.get(&Self::default().key())?.unwrap_or_default())
    }

    /// Loads the totals, applies `change`, and stores them.
    pub fn change(
        tables: &mut impl Tables,
        change: impl FnOnce(&mut Self),
    ) -> Result<(), TablesError> {
        let mut totals = Self::load(&*tables)?;
        change(&mut totals);
        tables.put(&totals)
    }
}

impl Record for CacheTotals {
    const TABLE: Table = Table::CacheTotals;

    fn key(&self) -> Key {
        key(0_u64)
    }
}

/// The newest build that created a release from given inputs, within one pipeline and scope.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildByInputs {
    pub inputs: Digest,
    pub build: BuildId,
}

impl Record for BuildByInputs {
    const TABLE: Table = Table::BuildsByInputs;

    fn key(&self) -> Key {
        key(self.inputs.hex().as_str())
    }
}

/// Updates the index and the counters for a build that changed from `before` to `after`. `after` is
/// None when the build is removed from state.
pub(crate) fn follow_build(
    tables: &mut impl Tables,
    before: &Build,
    after: Option<&Build>,
) -> Result<(), TablesError> {
    let listed = |build: &Build| {
        build
            .release
            .as_ref()
            .and(build.reuse.inputs)
            .map(|inputs| BuildByInputs { inputs, build: build.id })
    };
    match (listed(before), after.and_then(listed)) {
        (None, Some(new)) => tables.put(&new)?,
        (Some(old), None) if tables.get::<BuildByInputs>(&old.key())?.as_ref() == Some(&old) => {
            tables.delete::<BuildByInputs>(&old.key())?;
        }
        _ => {}
    }

    let ended =
        after.filter(|after| before.live_attempt().is_some() && after.live_attempt().is_none());
    let Some(attempt) =
        ended.and_then(|build| build.attempts.last()).filter(|last| !last.facts.caches.is_empty())
    else {
        return Ok(());
    };
    CacheTotals::change(tables, |totals| {
        for cache in &attempt.facts.caches {
            totals.results[cache.result as usize] += 1;
        }
    })
}
