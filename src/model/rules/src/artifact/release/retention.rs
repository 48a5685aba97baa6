//! Finds artifacts that may be deleted, and content that no record refers to.

use swell_records::{
    archive::ArchiveSegment,
    build::{Attempt, Build},
    cluster::{Cluster, Level},
    fleet::observation::ReadReports,
    image::StoredImage,
    pipeline::Pipeline,
    release::{Artifact, ArtifactByPipeline, ArtifactExpiry, Release},
    repository::Bundle,
    rollout::{Evidence, RolloutEvidence, RolloutHead},
    tables::{ReadTables, Record, Scan, TablesError, key},
    task::TaskRun,
};
use swell_values::{
    digest::Digest,
    ids::PipelineName,
    units::{Millis, Timestamp},
};
use swell_wire::content::LEASE;

/// Minimum age for evicting an artifact. A younger artifact's bytes are still leased, so evicting
/// it would free no space.
const EVICTED_AGE_MIN: Millis = LEASE;

/// Returns at most `limit` artifacts that nothing needs and that have expired at `now`. Reads no
/// more records than it returns.
pub fn expired_artifacts<T: ReadTables>(
    tables: &T,
    now: Timestamp,
    limit: usize,
) -> Result<Vec<Digest>, TablesError> {
    let entries: Vec<ArtifactExpiry> = tables.scan(&Scan::all(), limit)?;
    Ok(entries
        .into_iter()
        .take_while(|entry| entry.expires_at <= now)
        .map(|entry| entry.digest)
        .collect())
}

/// The age up to which `pipeline` currently keeps artifacts. Zero for a removed pipeline.
pub(crate) fn age_of<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Millis, TablesError> {
    let pipeline: Option<Pipeline> = tables.get(&key(pipeline.as_str()))?;
    Ok(pipeline.map_or(Millis(0), |pipeline| pipeline.retention.age))
}

/// The time until which an artifact is kept under its pipeline's current retention.
pub(super) fn kept_until<T: ReadTables>(
    tables: &T,
    artifact: &Artifact,
) -> Result<Timestamp, TablesError> {
    // A new pipeline that reuses the name of a removed one does not list the removed pipeline's
    // artifacts.
    let is_listed =
        tables.get::<ArtifactByPipeline>(&ArtifactByPipeline::of(artifact).key())?.is_some();
    let age = if is_listed { age_of(tables, &artifact.pipeline)? } else { Millis(0) };
    Ok(artifact.created_at.plus(age))
}

/// Whether an artifact that nothing needs may be deleted before it expires.
pub(crate) fn is_evictable(artifact: &Artifact, level: Level, now: Timestamp) -> bool {
    level > Level::Normal && now.since(artifact.created_at) >= EVICTED_AGE_MIN
}

/// Returns at most `limit` unneeded artifacts to evict when the content store has reached a water
/// mark. Artifacts that expire soonest come first. Artifacts from the last hour are skipped, no
/// matter how many there are.
pub fn evictable_artifacts<T: ReadTables>(
    tables: &T,
    limit: usize,
) -> Result<Vec<Digest>, TablesError> {
    let cluster = Cluster::load(tables)?;
    let mut digests = Vec::new();
    let mut scan = Scan::all();
    while digests.len() < limit && cluster.content_level > Level::Normal {
        let page: Vec<ArtifactExpiry> = tables.scan(&scan, limit)?;
        let Some(last) = page.last() else { break };
        scan = scan.after(last.key());
        for ArtifactExpiry { digest, .. } in page {
            let artifact: Option<Artifact> = tables.get(&key(digest.hex().as_str()))?;
            if artifact.is_some_and(|artifact| {
                is_evictable(&artifact, cluster.content_level, cluster.clock.now)
            }) {
                digests.push(digest);
            }
        }
    }
    digests.truncate(limit);
    Ok(digests)
}

/// Filters `artifacts` to those that are deleted according to state.
pub fn deleted_among<T: ReadTables>(
    tables: &T,
    artifacts: Vec<Digest>,
) -> Result<Vec<Digest>, TablesError> {
    let mut deleted = Vec::new();
    for digest in artifacts {
        let artifact: Option<Artifact> = tables.get(&key(digest.hex().as_str()))?;
        if artifact.is_none_or(|artifact| artifact.deleted_at.is_some()) {
            deleted.push(digest);
        }
    }
    Ok(deleted)
}

/// Filters the deleted `artifacts` to those whose bytes may be removed. A layer is kept as long as
/// an image contains it.
pub fn without_layers<T: ReadTables>(
    tables: &T,
    mut artifacts: Vec<Digest>,
) -> Result<Vec<Digest>, TablesError> {
    tables.for_each(Scan::all(), |stored: StoredImage| {
        artifacts.retain(|digest| stored.image.layers.iter().all(|layer| layer.digest != *digest));
    })?;
    Ok(artifacts)
}

/// Returns the members of `stored` that no record refers to, such as artifacts of canceled builds
/// and bundles of rejected pushes. Reads most of state once, and takes 33 bytes of memory for each
/// member of `stored`.
///
/// `tables` must not be older than `stored`. The caller must still keep three kinds of content:
///
/// - content that was recently stored or leased, because a command that refers to it may be in
///   flight
/// - the objects of caches and of snapshots
/// - archive segments that other segments list
pub fn unnamed_content<T: ReadReports>(
    tables: &T,
    mut stored: Vec<Digest>,
) -> Result<Vec<Digest>, TablesError> {
    stored.sort_unstable();
    let mut is_named = vec![false; stored.len()];
    let mut name = |digest: Digest| {
        if let Ok(place) = stored.binary_search(&digest) {
            is_named[place] = true;
        }
    };
    tables.for_each(Scan::all(), |artifact: Artifact| {
        if artifact.deleted_at.is_none() {
            name(artifact.digest);
            name(artifact.manifest);
        }
    })?;

    tables.for_each(Scan::all(), |release: Release| {
        if let Some(provenance) = release.provenance {
            name(provenance);
        }
    })?;
    tables.for_each(Scan::all(), |stored: StoredImage| {
        for layer in &stored.image.layers {
            name(layer.digest);
            name(layer.manifest);
        }
    })?;

    tables.for_each(Scan::all(), |segment: ArchiveSegment| name(segment.summary.digest))?;
    tables.for_each(Scan::all(), |run: TaskRun| {
        if let Some(output) = &run.output {
            name(output.digest);
        }
    })?;
    tables.for_each(Scan::all(), |bundle: Bundle| name(bundle.digest))?;
    tables.for_each(Scan::all(), |build: Build| {
        build.attempts.iter().flat_map(Attempt::content).for_each(&mut name);
        // A finished image has no release until the other images and the tests are done too.
        for (_, built) in build.live_attempt().into_iter().flat_map(Attempt::products) {
            built.image.layers.iter().flat_map(|it| [it.digest, it.manifest]).for_each(&mut name);
        }
    })?;
    tables.for_each_report(|_, report| {
        report.failure.iter().filter_map(|failure| failure.output_blob).for_each(&mut name)
    })?;

    tables.for_each(Scan::all(), |rollout: RolloutHead| {
        if let Some(errors) = rollout.findings.new_errors {
            name(errors);
        }
    })?;
    tables.for_each(Scan::all(), |evidence: RolloutEvidence| {
        evidence
            .failures
            .iter()
            .filter_map(|failed| failed.failure.output_blob)
            .for_each(&mut name);
        for record in &evidence.verdicts {
            if let Evidence::Traffic(traffic) = &record.evidence
                && let Some(series) = traffic.series
            {
                name(series);
            }
        }
    })?;

    let mut is_named = is_named.into_iter();
    stored.retain(|_| is_named.next() != Some(true));
    Ok(stored)
}
