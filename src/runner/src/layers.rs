//! The store of unpacked image layers on this runner, with a limit on its total size. Blocking.
//!
//! | path | meaning |
//! |---|---|
//! | `images/layers/CHAIN_ID/files/` | a layer, complete and synced before it gets this name; see also [`exact_id`] |
//! | `images/layers/CHAIN_ID/size` | the layer's size in bytes; the file's modification time is the layer's last use |
//! | `images/scratch/` | the layer that is being fetched or unpacked, and one that is being removed |
//! | `attempts/ATTEMPT/layers` | the chain ids that the attempt pins while it exists, even across a restart |

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use parking_lot::Mutex;

use super::folder::{FolderError, make_dir, remove_dir};
use swell_artifacts::image::LayerPlan;
use swell_sandbox::{layer_root::write_layer, shim::boot_id};
use swell_system::{
    disk_space,
    files::{FileError, Survives, failed, replace},
    removal::remove_tree,
};
use swell_values::{digest::Digest, units::ByteSize};

/// Why a layer is not on this runner.
#[derive(Debug, thiserror::Error)]
pub(super) enum LayerError {
    #[error(
        "the runner needs {0} more disk space for the image; raise its `image_disk_max`, or free space on its disk"
    )]
    NoSpace(ByteSize),
    /// The layer is invalid, so no runner could unpack it.
    #[error("{0}")]
    Invalid(io::Error),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Folder(#[from] FolderError),
}

/// The id of a layer that is unpacked for a Dockerfile, whose steps pass on the setuid bits and
/// capabilities that other builds do without. Only root can enter the store.
///
/// A sync after each step would take longer than most steps. So these layers are not synced, and
/// their ids hold only until the machine restarts.
pub(super) fn exact_id(chain_id: &Digest) -> Digest {
    Digest::of(format!("exact {chain_id} {}", boot_id()).as_bytes())
}

/// The layers of one runner.
pub(super) struct Layers {
    root: PathBuf,
    attempts: PathBuf,
    bytes_max: u64,
    /// Keeps a layer from being pinned between the decision to remove it and its removal.
    pins: Mutex<()>,
    /// Held while `scratch/` is in use. Builds whose layers are already unpacked do not wait for
    /// it.
    pub turn: Arc<tokio::sync::Mutex<()>>,
}

impl Layers {
    /// Refers to the layer store next to the directory `attempts`, without creating anything.
    pub fn beside(attempts: &Path, size_max: ByteSize) -> Self {
        let root = attempts.with_file_name("images");
        let attempts = attempts.to_owned();
        Self { root, attempts, bytes_max: size_max.0, pins: Mutex::default(), turn: Arc::default() }
    }

    fn folder(&self, id: &Digest) -> PathBuf {
        self.root.join("layers").join(id.hex())
    }

    fn scratch(&self) -> PathBuf {
        self.root.join("scratch")
    }

    /// The directories of these chain ids in overlay order, topmost first.
    pub fn stack(&self, ids: &[Digest]) -> Vec<PathBuf> {
        ids.iter().rev().map(|id| self.folder(id).join("files")).collect()
    }

    pub fn has(&self, id: &Digest) -> bool {
        self.folder(id).is_dir()
    }

    /// Pins these layers while the directory `attempt` exists, whether or not they are unpacked
    /// yet. The attempt's earlier pins stay.
    pub fn pin(&self, attempt: &Path, ids: &[Digest]) -> Result<(), LayerError> {
        let _pins = self.pins.lock();
        let path = attempt.join("layers");
        let earlier = match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            read => read.map_err(failed("read", &path))?,
        };
        let mut pinned: BTreeSet<String> = earlier.lines().map(str::to_owned).collect();
        pinned.extend(ids.iter().map(Digest::hex));
        let text = Vec::from_iter(pinned).join("\n");
        replace(&path, text.as_bytes(), Survives::Crashes).map_err(failed("write", &path))?;
        for path in
            ids.iter().rev().filter(|id| self.has(id)).map(|id| self.folder(id).join("size"))
        {
            File::open(&path)
                .and_then(|file| file.set_modified(SystemTime::now()))
                .map_err(failed("touch", &path))?;
        }
        Ok(())
    }

    /// Removes unused layers until `size` bytes may be written. The caller holds the lock `turn`.
    pub fn make_space(&self, size: u64) -> Result<(), LayerError> {
        remove_dir(&self.scratch())?;
        [self.scratch().join("layer"), self.root.join("layers")]
            .iter()
            .try_for_each(|folder| make_dir(folder))?;
        self.free(size).map(drop)
    }

    /// Returns an empty file for a layer of `size` stored bytes. The caller holds the lock `turn`.
    pub fn begin(&self, size: u64) -> Result<File, LayerError> {
        self.make_space(size)?;
        let path = self.scratch().join("blob");
        Ok(File::create_new(&path).map_err(failed("create", &path))?)
    }

    /// Unpacks the file from [`Layers::begin`] as the layer `id`, on top of the layers `below`.
    pub fn unpack(&self, below: &[Digest], id: &Digest, diff_id: Digest) -> Result<(), LayerError> {
        let unpacked = self.unpack_in(&self.scratch().join("blob"), below, id, diff_id, false);
        remove_dir(&self.scratch())?;
        unpacked
    }

    /// Like [`Layers::unpack`], for a file that is already complete. It keeps setuid bits and
    /// capabilities, so the ids are those of [`exact_id`]. The caller holds the lock `turn`.
    pub fn unpack_file(
        &self,
        blob: &Path,
        below: &[Digest],
        id: &Digest,
        diff_id: Digest,
    ) -> Result<(), LayerError> {
        self.make_space(0)?;
        let unpacked = self.unpack_in(blob, below, id, diff_id, true);
        remove_dir(&self.scratch())?;
        unpacked
    }

    fn unpack_in(
        &self,
        blob: &Path,
        below: &[Digest],
        id: &Digest,
        diff_id: Digest,
        is_exact: bool,
    ) -> Result<(), LayerError> {
        let scratch = &self.scratch();
        let layer = scratch.join("layer");
        let plan = File::open(blob)
            .and_then(|file| LayerPlan::read(file, diff_id))
            .map_err(failed("check", blob))?;
        let plan = if is_exact { plan.exact() } else { plan };
        let bytes_max = self.free(plan.disk_bytes)?;
        let file = File::open(blob).map_err(failed("read", blob))?;
        let survives = if is_exact { Survives::Crashes } else { Survives::PowerCuts };
        let written =
            write_layer(&self.stack(below), &layer.join("files"), scratch, survives, move || {
                plan.apply_to_root(file, bytes_max)
            });

        let bytes =
            written.map_err(failed("use an overlay in", scratch))?.map_err(|error| match error
                .kind()
            {
                ErrorKind::NotFound
                | ErrorKind::NotADirectory
                | ErrorKind::AlreadyExists
                | ErrorKind::InvalidInput => LayerError::Invalid(error),
                _ => LayerError::File(failed("write", &layer)(error)),
            })?;

        let sized = replace(&layer.join("size"), bytes.to_string().as_bytes(), survives);
        Ok(sized
            .and_then(|()| fs::rename(&layer, self.folder(id)))
            .map_err(failed("keep", &layer))?)
    }

    /// Removes the least recently used layers until `needed` bytes may be written. Returns the
    /// number of bytes that may be written.
    fn free(&self, needed: u64) -> Result<u64, LayerError> {
        if needed > self.bytes_max {
            return Err(LayerError::NoSpace(ByteSize(needed - self.bytes_max)));
        }
        let mut layers = self.newest_first().map_err(failed("list", &self.root))?;
        let mut used: u64 = layers.iter().map(|(_, bytes, _)| bytes).sum();
        loop {
            let space = disk_space::of(&self.root).map_err(failed("measure", &self.root))?;
            let allowed = space.available.min(self.bytes_max.saturating_sub(used));
            if allowed >= needed {
                return Ok(allowed);
            }
            let (_, bytes, id) =
                layers.pop().ok_or(LayerError::NoSpace(ByteSize(needed - allowed)))?;
            if self.remove_unless_pinned(&id).map_err(failed("remove", &self.folder(&id)))? {
                used -= bytes;
            }
        }
    }

    /// Lists each layer's last use, size and id, most recently used first.
    fn newest_first(&self) -> io::Result<Vec<(SystemTime, u64, Digest)>> {
        let mut layers = Vec::new();
        for entry in fs::read_dir(self.root.join("layers"))? {
            let Ok(id) = entry?.file_name().to_string_lossy().parse::<Digest>() else { continue };
            let size = self.folder(&id).join("size");
            // A layer with a damaged `size` file counts as the oldest, so it is evicted first.
            let read = || {
                Some((
                    size.metadata().ok()?.modified().ok()?,
                    fs::read_to_string(&size).ok()?.parse::<u64>().ok()?,
                    id,
                ))
            };
            layers.push(read().unwrap_or((SystemTime::UNIX_EPOCH, 0, id)));
        }
        layers.sort_by_key(|layer| std::cmp::Reverse(*layer));
        Ok(layers)
    }

    fn remove_unless_pinned(&self, id: &Digest) -> io::Result<bool> {
        let pins = self.pins.lock();
        for attempt in fs::read_dir(&self.attempts)? {
            match fs::read_to_string(attempt?.path().join("layers")) {
                Ok(pinned) if pinned.contains(&id.hex()) => return Ok(false),
                Err(error)
                    if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
                {
                    return Err(error);
                }
                _ => {}
            }
        }

        let removed = self.scratch().join("removed");
        fs::rename(self.folder(id), &removed)?;
        drop(pins);
        // Without this sync, a power loss could leave a half-removed layer under its real name.
        File::open(self.root.join("layers"))?.sync_all()?;
        remove_tree(&removed).map(|()| true)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn layers_used_least_recently_go_first_and_pinned_ones_stay_through_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let attempts = dir.path().join("attempts");
        let layers = Layers::beside(&attempts, ByteSize(300));
        let ids = [1, 2, 3].map(|byte| Digest([byte; 32]));
        for id in &ids {
            make_dir(&layers.folder(id)).unwrap();
            make_dir(&attempts.join(id.short())).unwrap();
            fs::write(layers.folder(id).join("size"), "100").unwrap();
            layers.pin(&attempts.join(id.short()), &[*id]).unwrap();
        }

        for id in &ids[1..] {
            remove_dir(&attempts.join(id.short())).unwrap();
        }
        let layers = Layers::beside(&attempts, ByteSize(300));
        let after = |size: u64| (layers.begin(size).is_ok(), ids.map(|id| layers.has(&id)));
        assert_eq!(after(301), (false, [true, true, true]));
        assert_eq!(after(100), (true, [true, false, true]));
        assert_eq!(after(201), (false, [true, false, false]));
    }
}
