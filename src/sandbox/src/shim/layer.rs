//! The disposable layer that receives an instance's writes to its release and its image. Blocking.

use std::{
    fs::{self, File},
    io,
    os::fd::{AsRawFd, IntoRawFd, RawFd},
    path::{Path, PathBuf},
    time::SystemTime,
};

use nix::{
    fcntl::{OFlag, OpenHow, ResolveFlag, openat2},
    sys::statvfs::fstatvfs,
};
use walkdir::WalkDir;

use super::record::{SHIM_PID_FILE, read_process};
use crate::scratch_disk::{self, FULL_BELOW_BYTES};
use swell_system::disk_space;

/// The file with the number of the shim's descriptor for the layer.
const LAYER_FILE: &str = "layer";
/// The layer's directories for changes to the image and to the release.
pub(super) const OVER_IMAGE: &str = "image";
pub(super) const OVER_RELEASE: &str = "release";

const BYTES_PER_INODE: u64 = 8 << 10;
/// The smallest layer, in bytes.
const BYTES_MIN: u64 = 16 << 20;
/// Limits on a search of one of the layer's directories.
const SEARCHED_ENTRIES_MAX: usize = 50_000;
const SEARCHED_DEPTH_MAX: usize = 16;

/// Creates a layer of at most `limit` bytes, and at most half of the free space of the disk of
/// `dir`. If the disk cannot hold one, the layer is in memory, so that the instance still starts.
pub(super) fn create(dir: &Path, limit: u64) -> io::Result<File> {
    let limit = limit.max(BYTES_MIN);
    let bytes = disk_space::of(dir).map_or(limit, |space| limit.min(space.available / 2));
    let on_disk = if bytes < BYTES_MIN {
        Err(io::ErrorKind::StorageFull.into())
    } else {
        scratch_disk::on_disk(dir, bytes, bytes / BYTES_PER_INODE)
    };
    on_disk.or_else(|error| {
        tracing::warn!(%error, "failed to create the writable layer on disk, using memory");
        scratch_disk::in_memory(limit, limit / BYTES_PER_INODE)
    })
}

/// Keeps `layer` open until the shim exits, so that [`WritableLayer::of`] finds it.
pub(super) fn publish(dir: &Path, layer: File) {
    if let Err(error) = fs::write(dir.join(LAYER_FILE), layer.into_raw_fd().to_string()) {
        tracing::warn!(%error, "failed to record the writable layer");
    }
}

/// The layer of a running instance, seen from outside. The instance may change it at any time.
#[derive(Debug)]
pub struct WritableLayer {
    root: File,
    created: SystemTime,
}

impl WritableLayer {
    /// Opens the layer of the shim in `dir`, if that runs and has one.
    pub fn of(dir: &Path) -> Option<Self> {
        let fd: RawFd = fs::read_to_string(dir.join(LAYER_FILE)).ok()?.parse().ok()?;
        let shim = read_process(dir, SHIM_PID_FILE).ok()??;
        let root = File::open(format!("/proc/{}/fd/{fd}/.", shim.pid)).ok()?;
        let created = dir.join(SHIM_PID_FILE).metadata().ok()?.modified().ok()?;
        shim.is_alive().then_some(Self { root, created })
    }

    /// Whether the layer has reached its limit on bytes or on files.
    pub fn is_full(&self) -> bool {
        fstatvfs(&self.root).is_ok_and(|space| {
            space.files_available() == 0
                || space.blocks_available() * space.fragment_size() < FULL_BELOW_BYTES
        })
    }

    /// Finds a file that the instance has written and that `matches`. Paths are the instance's own,
    /// with its release at `release`.
    pub fn find(&self, release: &Path, matches: impl Fn(&Path, File) -> bool) -> Option<PathBuf> {
        let root = PathBuf::from(format!("/proc/self/fd/{}", self.root.as_raw_fd()));
        for (folder, place) in [(OVER_RELEASE, release), (OVER_IMAGE, Path::new("/"))] {
            let top = root.join(folder);
            let entries = WalkDir::new(&top).max_depth(SEARCHED_DEPTH_MAX).into_iter();
            for entry in entries.take(SEARCHED_ENTRIES_MAX).flatten() {
                let below = entry.path().strip_prefix(&top).ok()?;
                if entry.file_type().is_file()
                    && let Some(file) = self.open_written(&Path::new(folder).join(below))
                    && matches(&place.join(below), file)
                {
                    return Some(place.join(below));
                }
            }
        }
        None
    }

    /// A file that was only opened for writing is in the layer too, but has kept its time.
    fn open_written(&self, path: &Path) -> Option<File> {
        let how = OpenHow::new()
            .flags(OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC)
            .resolve(ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_BENEATH);
        let file = File::from(openat2(&self.root, path, how).ok()?);
        let found = file.metadata().ok()?;
        (found.is_file() && found.modified().ok()? >= self.created).then_some(file)
    }
}
