//! Overlay mounts: read-only layers below a directory that receives all writes. Mounting takes
//! constant time. Blocking.
//!
//! Each layer is stored once, with ids from 0. Each container has its own id range, so an idmapped
//! mount shifts the layer's ids (Linux 5.19).

use std::{
    fs::{self, File},
    io,
    os::{
        fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
        unix::fs::{MetadataExt, lchown},
    },
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    mount::{MntFlags, MsFlags, mount, umount2},
    unistd::mkdtemp,
};

use crate::user_namespace::{self, IdMap};
use swell_system::files::{FileError, failed};

/// Number of user and group ids in one container.
pub const ID_COUNT: u32 = 65_536;

/// The overlay's mount options. Directories from layers can be renamed. Nothing is synced, because
/// an upper directory is never used after a power loss.
const OPTIONS: &str = "redirect_dir=on,index=off,metacopy=off,volatile";

/// Flags of linux/mount.h.
const OPEN_TREE_CLONE: libc::c_int = 1;
const MOVE_MOUNT_EMPTY_PATHS: libc::c_int = 0x4 | 0x40;
const MOUNT_ATTR_RDONLY_IDMAP: u64 = 0x1 | 0x10_0000;

/// The parts of an overlay. All directories must exist.
#[derive(Debug, Clone, Copy)]
pub struct Overlay<'a> {
    /// From 1 to 150 layers, the topmost first. They must not change while they are mounted.
    pub lower: &'a [PathBuf],
    /// The directory that receives the writes. The container's root becomes the owner of it and of
    /// its contents.
    pub upper: &'a Path,
    /// A directory outside `upper`, on the same mount. Each overlay mount leaves a subdirectory in
    /// it.
    pub scratch: &'a Path,
    /// The host id to which id 0 of the layers is mapped.
    pub id_base: u32,
}

impl Overlay<'_> {
    /// Mounts the overlay on `target`, which may be the upper directory itself.
    pub fn mount(&self, target: &Path) -> Result<(), FileError> {
        hand_over(self.upper, self.id_base).map_err(failed("hand over", self.upper))?;
        let map = IdMap::default().with(0, self.id_base, ID_COUNT);
        let ids =
            user_namespace::create(&map, &map, 0).map_err(failed("map user ids for", target))?;
        self.mount_mapped(target, &ids)
    }

    /// Mounts the overlay with the id maps of the user namespace `ids`, and changes no owner.
    pub(crate) fn mount_mapped(&self, target: &Path, ids: &File) -> Result<(), FileError> {
        // Use a new work directory: mounting empties it, and a mount from before a restart may
        // still use the old one.
        let own = mkdtemp(&self.scratch.join("overlay-XXXXXX"))
            .map_err(io::Error::from)
            .map_err(failed("write", self.scratch))?;
        let mut layers = Vec::new();
        for (number, layer) in self.lower.iter().enumerate() {
            let shifted = ShiftedLayer::mount(layer, own.join(number.to_string()), ids);
            layers.push(shifted.map_err(failed("make an idmapped mount of", layer))?);
        }
        self.stack(&layers, &own.join("work"), target)
            .map_err(failed("mount an overlay (requires Linux 5.19) on", target))
    }

    fn stack(&self, layers: &[ShiftedLayer], work: &Path, target: &Path) -> io::Result<()> {
        fs::create_dir(work)?;
        let upper = File::open(self.upper)?;
        let work = File::open(work)?;
        // Descriptor paths are short, contain no separators, and reveal no host path to the
        // container.
        let path = |fd: &dyn AsRawFd| format!("/proc/self/fd/{}", fd.as_raw_fd());
        let lower = layers.iter().map(|layer| path(&layer.tree)).collect::<Vec<_>>().join(":");
        let options =
            format!("lowerdir={lower},upperdir={},workdir={},{OPTIONS}", path(&upper), path(&work));
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOATIME;
        Ok(mount(Some("overlay"), target, Some("overlay"), flags, Some(options.as_str()))?)
    }
}

/// An idmapped mount of a layer, which is unmounted on drop. An overlay keeps its own copy of the
/// mount.
struct ShiftedLayer {
    tree: OwnedFd,
    point: PathBuf,
}

impl ShiftedLayer {
    fn mount(layer: &Path, point: PathBuf, ids: &File) -> io::Result<Self> {
        fs::create_dir(&point)?;
        let layer = File::open(layer)?;
        let onto = File::open(&point)?;
        let empty = c"".as_ptr();

        // The fields of `struct mount_attr`: flags to set, flags to clear, propagation, user
        // namespace.
        let attributes = [MOUNT_ATTR_RDONLY_IDMAP, 0, 0, ids.as_raw_fd() as u64];
        let flags = OPEN_TREE_CLONE | libc::O_CLOEXEC | libc::AT_EMPTY_PATH;

        // SAFETY: descriptors and pointers outlive the calls, and nothing else owns the descriptor
        // that open_tree(2) returns.
        unsafe {
            let fd =
                Errno::result(libc::syscall(libc::SYS_open_tree, layer.as_raw_fd(), empty, flags))?
                    as RawFd;
            let tree = OwnedFd::from_raw_fd(fd);
            let size = size_of_val(&attributes);
            Errno::result(libc::syscall(
                libc::SYS_mount_setattr,
                fd,
                empty,
                libc::AT_EMPTY_PATH,
                attributes.as_ptr(),
                size,
            ))?;

            Errno::result(libc::syscall(
                libc::SYS_move_mount,
                fd,
                empty,
                onto.as_raw_fd(),
                empty,
                MOVE_MOUNT_EMPTY_PATHS,
            ))?;
            Ok(Self { tree, point })
        }
    }
}

impl Drop for ShiftedLayer {
    fn drop(&mut self) {
        if let Err(errno) = umount2(&self.point, MntFlags::MNT_DETACH) {
            tracing::warn!(%errno, folder = %self.point.display(), "failed to unmount a layer");
        }
    }
}

/// Recursively makes the container's root the owner of a directory, unless it already is. Symlinks
/// are not followed, and other file systems below the directory are skipped.
pub(crate) fn hand_over(path: &Path, id_base: u32) -> io::Result<()> {
    // The top directory is changed last, so its owner shows that the whole tree is done. A tree
    // that a container created is therefore not walked.
    if fs::metadata(path)?.uid() == id_base {
        return Ok(());
    }
    for entry in
        walkdir::WalkDir::new(path).follow_links(false).same_file_system(true).contents_first(true)
    {
        lchown(entry?.path(), Some(id_base), Some(id_base))?;
    }
    Ok(())
}
