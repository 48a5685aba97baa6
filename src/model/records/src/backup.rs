//! Defines the content that a backup holds, its manifest, and the cluster's record of backups.
//! Writing and encrypting the files happens outside this crate.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest,
    event_seq::EventSeq,
    units::{Millis, Timestamp},
};

use crate::{
    archive::ArchiveSegment,
    image::StoredImage,
    release::{Artifact, ArtifactUse, Release},
    repository::Bundle,
    tables::{Key, ReadTables, Record, Scan, Table, TablesError},
};

/// The point in a cluster's history that a backup or a data directory holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryPoint {
    /// Time of the last command.
    pub at: Timestamp,
    pub generation: u64,
    /// Term of the last log entry. Of two surviving servers, the one with the higher term is ahead.
    /// If the terms are equal, the higher index decides.
    pub term: u64,
    /// Index of the last log entry.
    pub index: u64,
    pub last_event: EventSeq,
    /// Head of the hash chain, which covers all events.
    pub event_head: Digest,
    /// Addresses of the servers' APIs, which the fleet uses to reach the cluster.
    pub servers: BTreeMap<u64, String>,
}

/// The last part of a backup. It holds the hashes by which all other parts are verified.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupManifest {
    pub point: RecoveryPoint,
    /// Hash of each section, such as a table of state, by its name.
    pub sections: BTreeMap<String, Digest>,
    pub totals: BackupTotals,
}

impl BackupManifest {
    /// The digest that identifies the backup in the event `backup.created`.
    pub fn digest(&self) -> Digest {
        // A struct of plain fields always serializes.
        Digest::of(&rmp_serde::to_vec_named(self).unwrap_or_default())
    }
}

/// Counts and sizes of a backup's contents, before compression.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTotals {
    pub state_bytes: u64,
    pub events: u64,
    /// Number of event ranges that the backup lacks: they are not archived yet, and the server did
    /// not have them.
    pub event_gaps: u64,
    pub objects: u64,
    pub object_bytes: u64,
    /// Number of objects of [`essential_content`] that no server could deliver.
    pub missing_objects: u64,
}

/// The single record of the cluster's last backup and last export of the seal key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStatus {
    /// Time at which the newest backup was finished.
    pub created_at: Option<Timestamp>,
    /// Number of objects that the newest backup lacks.
    pub missing_objects: u64,
    /// Time at which the seal key was last exported, alone or in a backup.
    pub seal_key_exported_at: Option<Timestamp>,
    /// The schedules of the servers that have one, by server.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub schedules: BTreeMap<u64, BackupSchedule>,
}

/// How the scheduled backups of one server are going.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSchedule {
    pub every: Millis,
    /// Wall-clock time at which the next attempt begins.
    pub due_at: Timestamp,
    /// Why the last attempt failed, if it did.
    pub failure: Option<String>,
}

impl BackupSchedule {
    /// Whether the attempt should long have ended. It may take a quarter of the interval, and at
    /// least ten minutes.
    pub fn is_overdue(&self, now: Timestamp) -> bool {
        now.since(self.due_at) > Millis(self.every.0 / 4).max(Millis::from_secs(600))
    }
}

impl BackupStatus {
    /// Reads the record, or returns the default if nothing has been recorded yet.
    pub fn load<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        Ok(tables.get(&Key::all())?.unwrap_or_default())
    }
}

impl Record for BackupStatus {
    const TABLE: Table = Table::BackupStatus;

    fn key(&self) -> Key {
        Key::all()
    }
}

/// The generation that follows `former`: at least the current time in seconds. A counter would not
/// do, because a backup has no record of earlier restores, and a second restore of the same backup
/// must outrank the first.
pub fn next_generation(former: u64, now: Timestamp) -> u64 {
    former.saturating_add(1).max(now.0 / 1000)
}

/// The content that a cluster needs to keep working: bundles of hosted repositories, images,
/// segments of the archive, and the artifacts that run or could be rolled back to. The caller adds
/// the segments that are listed only in other segments.
pub fn essential_content<T: ReadTables>(tables: &T) -> Result<BTreeSet<Digest>, TablesError> {
    let mut needed = BTreeSet::new();
    tables.for_each(Scan::all(), |uses: ArtifactUse| {
        if uses.needed > 0 {
            needed.insert(uses.digest);
        }
    })?;

    let mut content = BTreeSet::new();
    tables.for_each(Scan::all(), |artifact: Artifact| {
        if artifact.deleted_at.is_none() && needed.contains(&artifact.digest) {
            content.extend([artifact.digest, artifact.manifest]);
        }
    })?;
    tables.for_each(Scan::all(), |release: Release| {
        if needed.contains(&release.artifact) {
            content.extend(release.provenance);
        }
    })?;
    tables.for_each(Scan::all(), |stored: StoredImage| {
        content.extend(stored.image.layers.iter().flat_map(|layer| [layer.digest, layer.manifest]))
    })?;
    tables.for_each(Scan::all(), |bundle: Bundle| content.extend([bundle.digest]))?;
    tables.for_each(Scan::all(), |segment: ArchiveSegment| {
        content.extend([segment.summary.digest])
    })?;
    Ok(content)
}

/// The artifacts that a backup leaves out, because they are kept only for retention.
pub fn left_out_artifacts<T: ReadTables>(tables: &T) -> Result<Vec<Digest>, TablesError> {
    let essential = essential_content(tables)?;
    let mut left_out = Vec::new();
    tables.for_each(Scan::all(), |artifact: Artifact| {
        if artifact.deleted_at.is_none() && !essential.contains(&artifact.digest) {
            left_out.push(artifact.digest);
        }
    })?;
    Ok(left_out)
}

/// Parses the public keys in a file of recipients. Returns `None` if the file has no keys or has
/// any other content. Other content could be a secret key, which must not be sent anywhere.
pub fn recipients_in(text: &str) -> Option<Vec<String>> {
    let lines =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let keys: Option<Vec<String>> =
        lines.map(|line| line.starts_with("age1").then(|| line.to_owned())).collect();
    keys.filter(|keys| !keys.is_empty())
}
