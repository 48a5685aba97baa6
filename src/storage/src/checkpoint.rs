//! Stores snapshots as directories. Each has a checkpoint of the database in `db/`, and a manifest
//! with the size and SHA-256 of each file. A snapshot becomes valid when its directory is renamed
//! to its log index.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{
    StorageError, files,
    state::{Applied, StateDb, applied_of_checkpoint},
};
use swell_values::digest::Digest;

const DATABASE: &str = "db";
const MANIFEST: &str = "manifest.json";

/// The version of the manifest's format.
const FORMAT: u32 = 1;

/// Number of snapshots that are kept. The second newest is kept because a sender may just have been
/// given it, and not have opened its files yet. Once open, files stay readable after their removal.
const KEPT: usize = 2;

/// The files of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Version of this format.
    pub format: u32,
    /// Index of the last log entry that the snapshot covers.
    pub applied: u64,
    pub files: Vec<FileRecord>,
}

/// One file of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRecord {
    /// The file's name, without a directory.
    pub name: String,
    /// The file's length, in bytes.
    pub size: u64,
    pub sha256: Digest,
}

/// A snapshot in its directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotDir {
    path: PathBuf,
    manifest: Manifest,
}

impl SnapshotDir {
    /// The snapshot in `path`. Reads its manifest, not its files.
    ///
    /// # Errors
    /// When there is no manifest, or it is damaged or newer than this program.
    pub fn open(path: &Path) -> Result<Self, StorageError> {
        let file = path.join(MANIFEST);
        let text = fs::read(&file).map_err(|error| StorageError::io("read", &file, &error))?;
        let manifest: Manifest = serde_json::from_slice(&text)
            .map_err(|error| StorageError::damaged(&file, error.to_string()))?;
        let outside = manifest
            .files
            .iter()
            .find(|file| Path::new(&file.name).file_name() != Some(file.name.as_ref()));

        match outside {
            _ if manifest.format != FORMAT => {
                Err(StorageError::damaged(&file, format!("unknown format {}", manifest.format)))
            }
            Some(outside) => Err(StorageError::damaged(
                &file,
                format!("`{}` is not the name of a file", outside.name),
            )),
            None => Ok(Self { path: path.to_owned(), manifest }),
        }
    }

    /// Begins a snapshot in `path` whose files come from another server. The caller writes and
    /// syncs each file.
    ///
    /// # Errors
    /// When the directory cannot be written, or [`SnapshotDir::open`] refuses the manifest.
    pub fn create(path: &Path, manifest: &Manifest) -> Result<Self, StorageError> {
        files::create_dir(&path.join(DATABASE))?;
        let file = path.join(MANIFEST);
        let text = serde_json::to_vec_pretty(manifest)
            .map_err(|error| StorageError::io("write", &file, &error.into()))?;
        fs::write(&file, text).map_err(|error| StorageError::io("write", &file, &error))?;
        files::sync(&file)?;
        Self::open(path)
    }

    /// Syncs the snapshot's directories, so that the names of its files survive a power loss.
    ///
    /// # Errors
    /// When the sync fails.
    pub fn sync_folders(&self) -> Result<(), StorageError> {
        files::sync(&self.path.join(DATABASE))?;
        files::sync(&self.path)
    }

    /// Returns the snapshot's directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The list of its files.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The path of the database file with this name.
    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(DATABASE).join(name)
    }

    /// The position up to which the snapshot's state is applied, read from its database.
    ///
    /// # Errors
    /// When the database cannot be opened, or the manifest disagrees with it.
    pub fn applied(&self) -> Result<Applied, StorageError> {
        let applied = applied_of_checkpoint(&self.path.join(DATABASE))?.unwrap_or_default();
        if applied.index != self.manifest.applied {
            let cause = format!(
                "the snapshot's state is at log index {}, but its manifest says {}",
                applied.index, self.manifest.applied
            );
            return Err(StorageError::damaged(&self.path, cause));
        }
        Ok(applied)
    }

    /// Reads every file and compares it with the manifest. Use this for a snapshot that came over
    /// the network.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] with the name of the first file that differs.
    pub fn verify(&self) -> Result<(), StorageError> {
        for record in &self.manifest.files {
            let path = self.file(&record.name);
            let (size, sha256) = hash(&path)?;
            if size != record.size || sha256 != record.sha256 {
                let cause = format!(
                    "the file has {size} bytes and the digest {sha256}, but should have {} bytes and {}",
                    record.size, record.sha256
                );
                return Err(StorageError::damaged(&path, cause));
            }
        }
        Ok(())
    }

    /// Compares the size of every file with the manifest.
    fn verify_sizes(&self) -> Result<(), StorageError> {
        for record in &self.manifest.files {
            let path = self.file(&record.name);
            let size =
                fs::metadata(&path).map_err(|error| StorageError::io("read", &path, &error))?.len();
            if size != record.size {
                return Err(StorageError::damaged(
                    &path,
                    format!("the file has {size} bytes, but should have {}", record.size),
                ));
            }
        }
        Ok(())
    }

    /// Copies the database to `to`, which must not exist. Immutable files are hard-linked instead
    /// of copied.
    pub(super) fn copy_database(&self, to: &Path) -> Result<(), StorageError> {
        self.verify_sizes()?;
        files::create_dir(to)?;
        for record in &self.manifest.files {
            let from = self.file(&record.name);
            let to = to.join(&record.name);
            if never_changes(&record.name) {
                files::link(&from, &to)?;
            } else {
                files::copy(&from, &to)?;
            }
        }
        files::sync(to)
    }

    /// This snapshot's record of the file `name`, if that file is a hard link to `path`. Such a
    /// file never changes, so its hash can be reused.
    fn record_of_same_file(&self, name: &str, path: &Path) -> Option<FileRecord> {
        if !never_changes(name) {
            return None;
        }
        let record = self.manifest.files.iter().find(|record| record.name == name)?;
        let ours = fs::metadata(self.file(name)).ok()?;
        let theirs = fs::metadata(path).ok()?;
        let same =
            ours.dev() == theirs.dev() && ours.ino() == theirs.ino() && theirs.len() == record.size;
        same.then(|| record.clone())
    }

    /// Copies the whole snapshot to `to`, as the network does between servers.
    ///
    /// # Errors
    /// When a file cannot be copied.
    #[cfg(test)]
    pub(crate) fn copy(&self, to: &Path) -> Result<(), StorageError> {
        files::create_dir(&to.join(DATABASE))?;
        for record in &self.manifest.files {
            files::copy(&self.file(&record.name), &to.join(DATABASE).join(&record.name))?;
        }
        files::copy(&self.path.join(MANIFEST), &to.join(MANIFEST))
    }
}

/// The directory `snapshots/`.
#[derive(Debug)]
pub struct SnapshotStore {
    dir: PathBuf,
    next: AtomicU64,
    files_hashed: AtomicU64,
}

impl SnapshotStore {
    /// Opens the directory, creating it if needed, and removes unfinished snapshots.
    pub fn open(dir: &Path) -> Result<Self, StorageError> {
        files::create_dir(dir)?;
        for path in files::entries(dir)?.iter().filter(|path| index_of(path).is_none()) {
            files::remove(path)?;
        }
        Ok(Self { dir: dir.to_owned(), next: AtomicU64::new(0), files_hashed: AtomicU64::new(0) })
    }

    /// A new path in the directory for an unfinished snapshot.
    pub fn unfinished(&self) -> PathBuf {
        self.dir.join(format!("unfinished-{}", self.next.fetch_add(1, Ordering::Relaxed)))
    }

    /// The newest snapshot.
    ///
    /// # Errors
    /// When its manifest is damaged.
    pub fn newest(&self) -> Result<Option<SnapshotDir>, StorageError> {
        let newest = files::entries(&self.dir)?
            .into_iter()
            .filter_map(|path| Some((index_of(&path)?, path)))
            .max();
        newest.map(|(_, path)| SnapshotDir::open(&path)).transpose()
    }

    /// The first half of taking a snapshot: creates a checkpoint of the current state. No entries
    /// may be applied during the call.
    pub fn begin(&self, state: &StateDb) -> Result<PathBuf, StorageError> {
        let path = self.unfinished();
        files::remove(&path)?;
        files::create_dir(&path)?;
        state.checkpoint(&path.join(DATABASE))?;
        Ok(path)
    }

    /// The second half of taking a snapshot: hashes the files that the newest snapshot does not
    /// have, and makes the new snapshot valid. May run while further entries are applied.
    pub fn finish(&self, unfinished: &Path) -> Result<SnapshotDir, StorageError> {
        let database = unfinished.join(DATABASE);
        let applied = applied_of_checkpoint(&database)?.unwrap_or_default().index;
        let before = self.newest()?;
        let mut records = Vec::new();
        for path in files::entries(&database)? {
            let name =
                path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
            // Skips RocksDB's own info log, which even a read-only open rewrites.
            if name.starts_with("LOG") {
                files::remove(&path)?;
                continue;
            }
            if let Some(known) =
                before.as_ref().and_then(|before| before.record_of_same_file(&name, &path))
            {
                records.push(known);
                continue;
            }
            let (size, sha256) = hash(&path)?;
            self.files_hashed.fetch_add(1, Ordering::Relaxed);
            files::sync(&path)?;
            records.push(FileRecord { name, size, sha256 });
        }

        SnapshotDir::create(unfinished, &Manifest { format: FORMAT, applied, files: records })?
            .sync_folders()?;
        self.publish(unfinished, applied)
    }

    /// Makes a verified snapshot from another server valid. From now on, a restart may install it.
    ///
    /// # Errors
    /// When its directory cannot be renamed.
    pub fn adopt(&self, snapshot: &SnapshotDir) -> Result<SnapshotDir, StorageError> {
        self.publish(&snapshot.path, snapshot.manifest.applied)
    }

    /// Number of files that were hashed since this store was opened.
    #[cfg(test)]
    pub(crate) fn files_hashed(&self) -> u64 {
        self.files_hashed.load(Ordering::Relaxed)
    }

    fn publish(&self, unfinished: &Path, applied: u64) -> Result<SnapshotDir, StorageError> {
        let path = self.dir.join(format!("{applied:020}"));
        if path == unfinished {
            return SnapshotDir::open(&path);
        }

        files::remove(&path)?;
        swell_system::crash::point("storage::before_snapshot");
        files::rename(unfinished, &path)?;
        swell_system::crash::point("storage::after_snapshot");

        let mut finished: Vec<_> = files::entries(&self.dir)?
            .into_iter()
            .filter(|path| index_of(path).is_some())
            .collect();
        finished.truncate(finished.len().saturating_sub(KEPT));
        for old in finished {
            files::remove(&old)?;
        }
        SnapshotDir::open(&path)
    }
}

/// Whether a file of this name is a table file. RocksDB never changes such a file, so other
/// databases may link to it.
fn never_changes(name: &str) -> bool {
    name.ends_with(".sst")
}

fn index_of(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.parse().ok()
}

fn hash(path: &Path) -> Result<(u64, Digest), StorageError> {
    let failed = |error| StorageError::io("read", path, &error);
    let mut hasher = Sha256::new();
    let mut file = File::open(path).map_err(failed)?;
    let size = io::copy(&mut file, &mut HashWriter(&mut hasher)).map_err(failed)?;
    Ok((size, Digest(hasher.finalize().into())))
}

/// A writer that feeds all bytes into a hash.
struct HashWriter<'a>(&'a mut Sha256);

impl io::Write for HashWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
