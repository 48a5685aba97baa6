//! Writes the newest snapshot of each volume as plain files, with no cluster.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind},
    os::unix::fs::DirBuilderExt as _,
    path::{Component, Path, PathBuf},
};

use swell_records::data::{Method, Snapshot, Volume};
use swell_snapshots::{DataKey, stream, tree, wal};
use swell_system::{disk_space::check_space, files::failed};
use swell_values::{
    ids::{DeploymentId, PipelineName},
    units::Timestamp,
};
use walkdir::WalkDir;

use super::{
    remains::{Remains, name_of, newest_first},
    volumes::wal_head,
};
use crate::error::{BackupError, Result};

/// The file with the output of a service's `backup.command`.
const DUMP: &str = "dump";
const SEGMENT_NAME_BYTES: usize = 24;
/// How deep PostgreSQL's data directory may lie in a volume.
const DEPTH_MAX: usize = 12;

/// The files of one volume.
#[derive(Debug, Clone)]
pub struct Extracted {
    pub deployment: DeploymentId,
    pub folder: PathBuf,
    pub snapshot: u64,
    /// The moment that the files show, with their WAL.
    pub until: Timestamp,
    /// The data directory of PostgreSQL, which replays its WAL when it starts there.
    pub postgres: Option<PathBuf>,
}

impl Remains {
    /// Writes each volume of `pipeline` and its accessories, or else all volumes, to the new
    /// directory `into/PIPELINE/ENVIRONMENT/SERVICE`. The last part also has the volume's id if the
    /// service has several.
    pub fn extract(&self, into: &Path, pipeline: Option<&PipelineName>) -> Result<Vec<Extracted>> {
        let mut catalogs = Vec::from_iter(self.catalogs()?.into_values());
        catalogs.retain(|catalog| {
            let own = &catalog.deployment.pipeline;
            pipeline.is_none_or(|wanted| own == wanted || own.owner() == *wanted)
        });
        catalogs.sort_by_key(Volume::volume_key);

        let mut extracted = Vec::new();
        for catalog in &catalogs {
            let folder = into.join(folder_of(catalog, &catalogs));
            if folder.exists() {
                return Err(failed("create", &folder)(ErrorKind::AlreadyExists.into()).into());
            }
            extracted.extend(self.extract_volume(catalog, folder)?);
        }
        if extracted.is_empty() { Err(BackupError::NoSnapshot) } else { Ok(extracted) }
    }

    /// The directory gets its name only when it is complete.
    fn extract_volume(&self, catalog: &Volume, folder: PathBuf) -> Result<Option<Extracted>> {
        let key = DataKey::of_volume(self.seal_key(), catalog.id);
        let unfinished = folder.with_added_extension("unfinished");
        for snapshot in newest_first(catalog) {
            fs::remove_dir_all(&unfinished).ok();
            create(&unfinished).map_err(failed("create", &unfinished))?;
            let written = self.write_snapshot(&key, &snapshot, &unfinished);
            let written = written.inspect_err(|_| drop(fs::remove_dir_all(&unfinished)));
            if self.unless_skipped(&name_of(catalog, &snapshot), written)?.is_none() {
                continue;
            }

            fs::rename(&unfinished, &folder).map_err(failed("create", &folder))?;
            let is_postgres = snapshot.method == Method::BaseBackup;
            return Ok(Some(Extracted {
                deployment: catalog.deployment.clone(),
                snapshot: snapshot.number,
                until: snapshot.until(),
                postgres: is_postgres.then(|| postgres_in(&folder)).flatten(),
                folder,
            }));
        }
        Ok(None)
    }

    fn write_snapshot(&self, key: &DataKey, snapshot: &Snapshot, folder: &Path) -> io::Result<()> {
        let has_room = |bytes| check_space(folder, bytes).map_err(io::Error::other);
        let mut content = stream::Reader::open(key, &self.lineage, snapshot.root)?;
        if snapshot.method == Method::Dump {
            has_room(snapshot.bytes)?;
            return io::copy(&mut content, &mut File::create_new(folder.join(DUMP))?).map(drop);
        }

        let mut folders = BTreeMap::new();
        for name in snapshot.directories.iter().map(|entry| tree::name_of(entry)) {
            if !Path::new(&name).components().all(|part| matches!(part, Component::Normal(_))) {
                return Err(io::Error::other(format!("the snapshot has the directory {name:?}")));
            }
            create(&folder.join(&name))?;
            folders.insert(name.clone(), folder.join(name));
        }
        tree::unpack(content, &folders, None, &has_room)?;

        let Some(head) = wal_head(snapshot) else { return Ok(()) };
        let (log, segment_bytes) = postgres_in(folder)
            .and_then(|data| log_of(&data))
            .ok_or_else(|| io::Error::other("the snapshot holds no base backup of PostgreSQL"))?;
        wal::write_files(key, &self.lineage, Some(head), &log, segment_bytes)
    }
}

fn create(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

fn folder_of(catalog: &Volume, all: &[Volume]) -> String {
    let Volume { deployment, service, id, .. } = catalog;
    let alike = all.iter().filter(|it| it.deployment == *deployment && it.service == *service);
    let suffix = if alike.count() > 1 { format!("-{id}") } else { String::new() };
    format!("{}/{}/{service}{suffix}", deployment.pipeline, deployment.environment)
}

/// The directory of a base backup below `folder`.
fn postgres_in(folder: &Path) -> Option<PathBuf> {
    let entries = WalkDir::new(folder).max_depth(DEPTH_MAX).into_iter().flatten();
    let labels = entries.filter(|entry| entry.file_name() == "backup_label");
    Some(labels.min_by_key(walkdir::DirEntry::depth)?.path().parent()?.to_owned())
}

/// The directory of the WAL in PostgreSQL's directory `data`, and the size of the files in it.
fn log_of(data: &Path) -> Option<(PathBuf, u64)> {
    let log = data.join("pg_wal");
    if !fs::symlink_metadata(&log).ok()?.is_dir() {
        return None;
    }
    let mut entries = fs::read_dir(&log).ok()?.flatten();
    let segment = entries.find(|entry| entry.file_name().len() == SEGMENT_NAME_BYTES)?;
    Some((log, segment.metadata().ok()?.len()))
}
