//! The generations of the database `state/`.
//!
//! Each time a snapshot from another server is installed, a new generation of the database replaces
//! the old one. A generation is a numbered directory, and becomes valid when it is renamed into
//! `state/`. The generation with the highest number is the current one. Readers of an old
//! generation keep it until they are done.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;

use super::{StorageError, View, checkpoint::SnapshotDir, files, state::StateDb};

/// A shared handle to the current generation of the database.
#[derive(Clone)]
pub struct StateStore {
    dir: PathBuf,
    current: Arc<ArcSwap<StateDb>>,
}

impl StateStore {
    /// Opens the database in `dir`, or creates an empty one. Opening does not read all records, so
    /// a large state does not slow down a start. Most damage is found only by a later read, or by
    /// [`StateDb::verify`].
    ///
    /// # Errors
    /// When the database is damaged, in use, or not writable.
    pub fn open(dir: &Path) -> Result<Self, StorageError> {
        files::create_dir(dir)?;
        let mut generations = Vec::new();
        for path in files::entries(dir)? {
            match generation_of(&path) {
                Some(generation) => generations.push(generation),
                // A generation that was never renamed into place was never valid.
                None => files::remove(&path)?,
            }
        }

        let present = generations.iter().copied().max().unwrap_or(1);
        for old in generations.into_iter().filter(|old| *old < present) {
            files::remove(&folder(dir, old))?;
        }
        let db = StateDb::open(&folder(dir, present))?;
        Ok(Self { dir: dir.to_owned(), current: Arc::new(ArcSwap::from_pointee(db)) })
    }

    /// Reads the state in `dir`, if it has any, and changes no file. [`Self::open`] adds the tables
    /// of this version, after which earlier versions cannot open the state.
    ///
    /// # Errors
    /// When the database is damaged.
    pub fn peek(dir: &Path) -> Result<Option<View>, StorageError> {
        if !dir.exists() {
            return Ok(None);
        }
        let present = files::entries(dir)?.iter().filter_map(|path| generation_of(path)).max();
        let Some(present) = present else { return Ok(None) };
        Ok(Some(View::new(Arc::new(StateDb::open_read_only(&folder(dir, present))?))))
    }

    /// Returns the current generation.
    pub fn current(&self) -> Arc<StateDb> {
        self.current.load_full()
    }

    /// State as it is now.
    pub fn view(&self) -> View {
        View::new(self.current())
    }

    /// Number of clones of this store, including this one.
    pub fn holders(&self) -> usize {
        Arc::strong_count(&self.current)
    }

    /// Replaces the current state with the snapshot. The snapshot's files remain unchanged. This
    /// call compares only file sizes, so first verify a snapshot that came over the network with
    /// [`SnapshotDir::verify`].
    ///
    /// # Errors
    /// When the snapshot is damaged or cannot be copied. The current state then remains.
    pub fn install(&self, snapshot: &SnapshotDir) -> Result<(), StorageError> {
        self.replace(|coming| {
            snapshot.copy_database(coming)?;
            StateDb::open(coming)?.forget_flushed_log()
        })
    }

    /// Replaces the current state with an empty database, so that it can be rebuilt from a log that
    /// still has every entry.
    ///
    /// # Errors
    /// When the database cannot be created. The current state then remains.
    pub fn start_over(&self) -> Result<(), StorageError> {
        self.replace(|coming| StateDb::open(coming)?.sync())
    }

    fn replace(
        &self,
        fill: impl FnOnce(&Path) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let old = self.current();
        let generation = generation_of(old.path()).unwrap_or(0) + 1;
        let coming = self.dir.join(format!("coming-{generation}"));
        files::remove(&coming)?;
        fill(&coming)?;
        let path = folder(&self.dir, generation);
        swell_system::crash::point("storage::before_install");
        files::rename(&coming, &path)?;
        swell_system::crash::point("storage::after_install");
        let new = StateDb::open(&path)?;
        self.current.store(Arc::new(new));
        old.retire();
        Ok(())
    }
}

fn folder(dir: &Path, generation: u64) -> PathBuf {
    dir.join(format!("{generation:06}"))
}

fn generation_of(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.parse().ok()
}
