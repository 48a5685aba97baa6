//! Reference counts for releases and artifacts, which determine when an artifact can expire. The
//! counts are updated once per command, from the records that the command wrote, so that no rule
//! can forget to update them.

use std::collections::BTreeMap;

use swell_records::{
    archive::ArchiveEntry,
    pipeline::{Pipeline, Retention},
    release::{
        Artifact, ArtifactExpiry, ArtifactUse, Release, ReleaseUse, delete_artifact, release_key,
    },
    tables::{Archivable, ReadTables, Record, Tables, TablesError, key},
};
use swell_values::{
    digest::Digest,
    ids::{PipelineName, ReleaseId},
    units::{Millis, Timestamp},
};

use crate::context::recording::RecordingTables;

/// How long the records of `pipeline` stay in state after they end. A removed pipeline gets the
/// default.
pub(crate) fn history_of<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Millis, TablesError> {
    let pipeline: Option<Pipeline> = tables.get(&key(pipeline.owner().as_str()))?;
    Ok(pipeline.map_or(Retention::default(), |pipeline| pipeline.retention).history)
}

/// Updates the counts after a command that was applied at `at`.
pub(crate) fn settle<T: Tables>(
    tables: &mut RecordingTables<'_, T>,
    at: Timestamp,
) -> Result<(), TablesError> {
    let mut changes: BTreeMap<ReleaseId, UseChange> = BTreeMap::new();
    for (before, after) in tables.take_uses() {
        if before.ended.is_none()
            && let Some((what, pipeline, ended_at)) = &after.ended
        {
            let due_at = ended_at.plus(history_of(tables, pipeline)?);
            tables.put(&ArchiveEntry { due_at, what: what.clone() })?;
        }
        for (uses, by) in [(before, -1), (after, 1)] {
            for release in &uses.needed {
                changes.entry(release.clone()).or_default().needed += by;
            }
            for release in uses.named.union(&uses.needed) {
                changes.entry(release.clone()).or_default().named += by;
            }
        }
    }

    for (release, UseChange { needed, named }) in changes {
        if needed != 0 || named != 0 {
            count_release(tables, release, needed, named, at)?;
        }
    }
    Ok(())
}

/// By how much one command changes the counts of a [`ReleaseUse`].
#[derive(Default)]
struct UseChange {
    needed: i64,
    named: i64,
}

fn count_release<T: Tables>(
    tables: &mut T,
    release: ReleaseId,
    needed: i64,
    named: i64,
    at: Timestamp,
) -> Result<(), TablesError> {
    let kept: Option<ReleaseUse> = tables.get(&release_key(&release))?;
    let before = kept.unwrap_or(ReleaseUse { release, needed: 0, named: 0 });
    let add = |count: u32, by: i64| u32::try_from(i64::from(count) + by).unwrap_or(0);
    let after = ReleaseUse {
        release: before.release.clone(),
        needed: add(before.needed, needed),
        named: add(before.named, named),
    };
    if after.named == 0 {
        tables.delete::<ReleaseUse>(&after.key())?
    } else {
        tables.put(&after)?
    }

    let Some(release) = tables.get::<Release>(&release_key(&after.release))? else { return Ok(()) };
    if after.named == 0 {
        // The records that referred to the release have already stayed for the history period. So
        // count the release's period from its creation, not from now.
        let due_at = at.max(release.created_at.plus(history_of(tables, &release.id.pipeline)?));
        tables.put(&ArchiveEntry { due_at, what: Archivable::Release(release.id.clone()) })?;
    }

    let by = match (before.needed, after.needed) {
        (0, 1..) => 1,
        (1.., 0) => -1,
        _ => return Ok(()),
    };
    let count = |digest| {
        count_artifact(tables, digest, |artifact| artifact.needed = add(artifact.needed, by))
    };
    release.artifacts().into_iter().try_for_each(count)
}

/// Changes the counts of an artifact, and its expiry accordingly.
pub(super) fn count_artifact<T: Tables>(
    tables: &mut T,
    digest: Digest,
    change: impl FnOnce(&mut ArtifactUse),
) -> Result<(), TablesError> {
    let kept: Option<ArtifactUse> = tables.get(&key(digest.hex().as_str()))?;
    let mut after = kept.unwrap_or(ArtifactUse { digest, releases: 0, needed: 0 });
    let needed_before = after.needed;
    change(&mut after);

    let is_gone = after.releases == 0 && after.needed == 0;
    if is_gone {
        tables.delete::<ArtifactUse>(&after.key())?
    } else {
        tables.put(&after)?
    }

    let artifact: Option<Artifact> = tables.get(&key(digest.hex().as_str()))?;
    let Some(Artifact { expires_at, deleted_at: None, .. }) = artifact else { return Ok(()) };
    let entry = ArtifactExpiry { expires_at, digest };
    match (needed_before, after.needed) {
        (1.., 0) => tables.put(&entry),
        (0, 1..) => tables.delete::<ArtifactExpiry>(&entry.key()),
        _ => Ok(()),
    }
}

/// Increments the release count of each artifact of a new release.
pub(crate) fn add_release<T: Tables>(tables: &mut T, release: &Release) -> Result<(), TablesError> {
    release
        .artifacts()
        .into_iter()
        .try_for_each(|digest| count_artifact(tables, digest, |artifact| artifact.releases += 1))
}

/// Decrements an artifact's release count after a release has left state. If that was the last
/// release and the artifact is deleted, the artifact's record is removed too.
pub(crate) fn remove_release<T: Tables>(tables: &mut T, digest: Digest) -> Result<(), TablesError> {
    count_artifact(tables, digest, |artifact| {
        artifact.releases = artifact.releases.saturating_sub(1)
    })?;
    let artifact: Option<Artifact> = tables.get(&key(digest.hex().as_str()))?;
    let Some(artifact) = artifact.filter(|artifact| artifact.deleted_at.is_some()) else {
        return Ok(());
    };
    if tables.get::<ArtifactUse>(&key(digest.hex().as_str()))?.is_some() {
        return Ok(());
    }
    delete_artifact(tables, &artifact)
}
