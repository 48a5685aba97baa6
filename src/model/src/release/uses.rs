//! Counts the uses of releases and artifacts, from which follows when an artifact expires. Updated
//! once for each command from the records that it wrote, so that no rule can forget to count.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    archive::{Archivable, ArchiveEntry},
    change::RecordingTables,
    digest::Digest,
    ids::{PipelineName, ReleaseId},
    pipeline::{Pipeline, Retention},
    release::{Artifact, Release, delete_artifact, release_key},
    tables::{Key, ReadTables, Record, Table, Tables, TablesError, key},
    units::{Millis, Timestamp},
};

/// The releases that a record uses, and its own end.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Uses {
    /// Releases whose artifacts must stay.
    pub needed: BTreeSet<ReleaseId>,
    /// Further releases, of which only the records must stay.
    pub named: BTreeSet<ReleaseId>,
    /// The record itself, once it has ended and can be archived, with its pipeline and the time of
    /// its end.
    pub ended: Option<(Archivable, PipelineName, Timestamp)>,
}

/// Number of records that use a release. There is no record for zero.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseUse {
    pub release: ReleaseId,
    /// Records that need its artifact.
    pub needed: u32,
    /// Records that refer to it, including those that need its artifact.
    pub named: u32,
}

impl Record for ReleaseUse {
    const TABLE: Table = Table::ReleaseUses;

    fn key(&self) -> Key {
        release_key(&self.release)
    }
}

/// Number of releases that have an artifact. There is no record for zero.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArtifactUse {
    pub digest: Digest,
    /// Releases in state.
    pub releases: u32,
    /// Releases that some record needs. While there is one, the artifact is not deleted.
    pub needed: u32,
}

impl Record for ArtifactUse {
    const TABLE: Table = Table::ArtifactUses;

    fn key(&self) -> Key {
        key(self.digest.hex().as_str())
    }
}

/// Index of artifacts that nothing needs, by the time from which they may be deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArtifactExpiry {
    pub expires_at: Timestamp,
    pub digest: Digest,
}

impl Record for ArtifactExpiry {
    const TABLE: Table = Table::ArtifactExpiries;

    fn key(&self) -> Key {
        key(self.expires_at.0).then(self.digest.hex().as_str())
    }
}

/// Time for which the records of `pipeline` stay in state after their end. The default for a
/// removed pipeline.
pub(crate) fn history_of<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Millis, TablesError> {
    let pipeline: Option<Pipeline> = tables.get(&key(pipeline.as_str()))?;
    Ok(pipeline.map_or(Retention::default(), |pipeline| pipeline.retention).history)
}

/// Updates the counts after a command that was applied at `at`.
pub(crate) fn settle<T: Tables>(
    tables: &mut RecordingTables<'_, T>,
    at: Timestamp,
) -> Result<(), TablesError> {
    let mut changes: BTreeMap<ReleaseId, (i64, i64)> = BTreeMap::new();
    for (before, after) in tables.take_uses() {
        if before.ended.is_none()
            && let Some((what, pipeline, ended_at)) = &after.ended
        {
            let due_at = ended_at.plus(history_of(tables, pipeline)?);
            tables.put(&ArchiveEntry { due_at, what: what.clone() })?;
        }
        for (uses, by) in [(before, -1), (after, 1)] {
            for release in &uses.needed {
                changes.entry(release.clone()).or_default().0 += by;
            }
            for release in uses.named.union(&uses.needed) {
                changes.entry(release.clone()).or_default().1 += by;
            }
        }
    }
    for (release, (needed, named)) in changes {
        if (needed, named) != (0, 0) {
            count_release(tables, release, needed, named, at)?;
        }
    }
    Ok(())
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
        // What named it stayed for that long after its own end: the release need not stay as long
        // again.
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

/// Counts a new release for each of its artifacts.
pub(crate) fn add_release<T: Tables>(tables: &mut T, release: &Release) -> Result<(), TablesError> {
    release
        .artifacts()
        .into_iter()
        .try_for_each(|digest| count_artifact(tables, digest, |artifact| artifact.releases += 1))
}

/// Counts a release less, after it left state. With the last one the record of a deleted artifact
/// is removed.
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
