//! Decides which earlier work a build may reuse, and which builds may reuse its own. Both follow
//! from the build's record, so a runner cannot widen them.

use swell_records::{
    build::{
        Build, Cause,
        cache::{BuildByInputs, CacheKey, Lookup, SavedCache},
    },
    pipeline::{ConsideredRef, Pipeline, Source, considered_key},
    release::{Artifact, Release, release_key},
    tables::{ReadTables, TablesError, key},
    trigger::default_ref,
};
use swell_values::{digest::Digest, ids::BuildId};
use swell_wire::build::{cache::keys::digest_of, secrets::secrets_of};

use crate::{
    artifact::image::{built, pin},
    authorization::cache_trust::{Destinations, claimed_scope},
};

/// The cache scopes of one build. A scope is a ref. Builds of the same ref trust each other, unless
/// they are bound for a protected environment.
#[derive(Debug, Default)]
pub struct Scopes {
    /// Identifies the pipeline together with its current source. An earlier or later pipeline of
    /// the same name has a different digest.
    pub(super) owner: Digest,
    /// The default branch, whose caches all builds may read.
    pub(super) default: Option<String>,
    /// The build's own ref, if the build may read that scope in addition to the default branch.
    pub(super) own: Option<String>,
    /// The scope in which the build saves caches. None if it may not save any.
    pub(super) written: Option<String>,
    pub(super) destinations: Destinations,
}

/// An earlier build whose artifact another build can reuse.
#[derive(Debug)]
pub struct Unchanged {
    pub build: BuildId,
    pub artifact: Artifact,
    pub(super) release: Release,
}

impl Unchanged {
    /// The objects that must still be in the content store.
    pub fn content(&self) -> Vec<Digest> {
        let layers = self.release.file.built().flat_map(|(_, built)| &built.image.layers);
        let of_layers = layers.flat_map(|layer| [layer.digest, layer.manifest]);
        of_layers.chain([self.artifact.digest, self.artifact.manifest]).collect()
    }

    /// Reads the artifact and release of `build`. None if they were deleted, depend on secrets, or
    /// name an image that no longer exists, or if a base image has been refreshed.
    pub(super) fn of(
        tables: &impl ReadTables,
        build: BuildId,
    ) -> Result<Option<Self>, TablesError> {
        let Some(id) = tables.get::<Build>(&key(build.0))?.and_then(|build| build.release) else {
            return Ok(None);
        };
        let Some(release) = tables.get::<Release>(&release_key(&id))? else { return Ok(None) };
        if pin::missing(tables, &release.id.pipeline, &release.file)?.is_some() {
            return Ok(None);
        }
        for (_, image) in release.file.built() {
            if !built::is_current(tables, &release.id.pipeline, image)? {
                return Ok(None);
            }
        }
        let artifact: Option<Artifact> = tables.get(&key(release.artifact.hex().as_str()))?;
        let artifact = artifact.filter(|artifact| {
            artifact.deleted_at.is_none() && secrets_of(&release.file).is_empty()
        });
        Ok(artifact.map(|artifact| Self { build, artifact, release }))
    }
}

impl Scopes {
    /// Reads the current scopes of `build`.
    pub fn of(
        tables: &impl ReadTables,
        build: &Build,
        lookup: &Lookup,
    ) -> Result<Self, TablesError> {
        let pipeline: Option<Pipeline> = tables.get(&key(build.pipeline.as_str()))?;
        // A cache may contain files derived from private submodules, which a fork must not read.
        let Some(pipeline) = pipeline
            .filter(|pipeline| !build.is_of_fork() || pipeline.access == Default::default())
        else {
            return Ok(Self::default());
        };
        let head: Option<ConsideredRef> =
            tables.get(&considered_key(&build.pipeline, &build.git_ref))?;

        // A manual build may combine any commit with any ref.
        let (scope, is_writer) = match head {
            _ if build.is_of_fork() => (build.git_ref.clone(), false),
            _ if build.cause == Cause::Push => (build.git_ref.clone(), true),
            Some(head) => (build.git_ref.clone(), head.commit == build.commit),
            // The servers chose the commit of a scheduled build themselves.
            None if matches!(build.cause, Cause::Schedule(_)) => (build.git_ref.clone(), true),
            None => (claimed_scope(&build.git_ref), true),
        };
        let source = match &pipeline.source {
            Source::Hosted(name) => name.as_str(),
            Source::Remote(url) => url.as_str(),
        };
        let default = default_ref(tables, &pipeline)?;

        // Forks may read caches once the pipeline's last login is removed. They must not find the
        // caches that were saved before then.
        let private = (pipeline.access != Default::default()).then_some("private");
        let created_at = pipeline.created_at.0.to_string();
        Ok(Self {
            owner: digest_of(
                [pipeline.name.as_str(), source, created_at.as_str()].into_iter().chain(private),
            ),
            own: (default.as_ref() != Some(&scope)).then(|| scope.clone()),
            // A tag is built only once, so it saves no caches.
            written: (is_writer && !build.git_ref.starts_with("refs/tags/")).then_some(scope),
            default,
            destinations: Destinations::of(tables, build, &lookup.environments)?,
        })
    }

    /// The key under which a build with these `inputs` is indexed in `scope`.
    pub(super) fn name_of(&self, scope: &str, inputs: Digest) -> Digest {
        digest_of([&self.owner.0[..], scope.as_bytes(), &inputs.0[..]])
    }

    /// Finds a build of the same inputs, on the default branch or on the build's own ref.
    pub fn unchanged(
        &self,
        tables: &impl ReadTables,
        inputs: Digest,
    ) -> Result<Option<Unchanged>, TablesError> {
        for scope in self.default.iter().chain(&self.own) {
            if let Some(found) =
                tables.get::<BuildByInputs>(&key(self.name_of(scope, inputs).hex().as_str()))?
                && let Some(unchanged) = Unchanged::of(tables, found.build)?
                && self.destinations.trust_artifact(tables, &unchanged.release)?
            {
                return Ok(Some(unchanged));
            }
        }
        Ok(None)
    }

    /// Finds the cache with this key. Falls back to the newest cache of the build's own ref, then
    /// to the newest cache of the default branch.
    pub(super) fn cache(
        &self,
        tables: &impl ReadTables,
        build: &Build,
        key: CacheKey,
    ) -> Result<Option<SavedCache>, TablesError> {
        let mut all = Vec::new();
        for scope in self.default.iter().chain(&self.own) {
            all.extend(SavedCache::family(tables, &build.pipeline, scope, key.family)?);
        }
        all.retain(|saved| {
            saved.owner == self.owner && !(build.is_of_fork() && saved.cache.key.has_secrets)
        });
        all.retain(|saved| self.destinations.trust(&saved.lineage()));

        // If both scopes have this key, prefer the branch's own cache. It may have been saved to
        // replace a cache whose objects were lost.
        Ok(all.into_iter().max_by_key(|saved| {
            (saved.cache.key == key, self.own.as_ref() == Some(&saved.scope), saved.saved_by)
        }))
    }
}
