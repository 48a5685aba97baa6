//! Volumes: file systems with limits on bytes and inodes, each in a sparse file on a loop device.
//! Blocking.
//!
//! mount(8) attaches the file so that the kernel frees the loop device with its last mount. It also
//! reuses the device if the file is still mounted in another namespace. Removing a volume deletes a
//! single file, however large the tree inside is.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use nix::{
    mount::{MntFlags, MsFlags, mount, umount2},
    sched::{CloneFlags, unshare},
    sys::{stat::minor, statvfs::statvfs},
};

use crate::{
    scratch_disk::{BLOCK_BYTES, EXT4_OPTIONS, FULL_BELOW_BYTES, TOOL_PATH, format, run, tool},
    shim::ContainerSpec,
};
use swell_system::files::{FileError, failed};

/// The first user id that is used for volumes. The id ranges from here on are above those that
/// useradd and systemd assign, and below 2^31.
const FIRST_ID: u32 = 0x7800_0000;
const ID_RANGES: u64 = 2000;

/// A volume, identified by its mount point. Its image file is next to that directory. This value
/// does not own the volume.
#[derive(Debug, Clone)]
pub struct Volume {
    folder: PathBuf,
}

/// The limit that a volume has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exhausted {
    /// The size limit, in bytes.
    Bytes(u64),
    /// The limit on the number of inodes.
    Inodes(u64),
}

impl Volume {
    /// Refers to the volume at `folder`, without creating it.
    pub fn at(folder: PathBuf) -> Self {
        Self { folder }
    }

    fn image(&self) -> PathBuf {
        self.folder.with_extension("img")
    }

    /// Creates an empty volume and mounts it on its directory, which must exist. It uses at most
    /// `bytes` of the underlying disk, including metadata. It has about `inodes` inodes, or fewer
    /// if it is too small for that many.
    pub fn create(&self, bytes: u64, inodes: u64) -> Result<(), FileError> {
        let image = self.image();
        let file = File::options().write(true).create_new(true).mode(0o600).open(&image);
        let file = file.map_err(failed("create", &image))?;
        format(&file, bytes, inodes).map_err(failed("make a file system in", &image))?;
        self.mount()
    }

    /// Mounts the volume, unless it is already mounted here.
    pub fn mount(&self) -> Result<(), FileError> {
        if self.device().is_some() {
            return Ok(());
        }
        let image = self.image();
        run(tool("mount")
            .args(["-n", "-t", "ext4", "-o", &format!("loop,nosuid,nodev,noatime,{EXT4_OPTIONS}")])
            .args([&image, &self.folder]))
        .map_err(failed("mount", &image))
    }

    /// The device that is mounted on the volume's directory, if any.
    fn device(&self) -> Option<u64> {
        let device_of = |path: &Path| fs::symlink_metadata(path).ok().map(|found| found.dev());
        let own = device_of(&self.folder)?;
        let above = device_of(self.folder.parent()?)?;
        (own != above).then_some(own)
    }

    /// A [`ContainerSpec::id_base`] whose user and group ids no other volume on this machine uses
    /// while this one is mounted. It is derived from the number of the loop device, so runners need
    /// not coordinate.
    pub fn id_base(&self) -> Result<u32, FileError> {
        let number = self.device().map(minor).filter(|number| *number < ID_RANGES);
        let error = || {
            io::Error::other(format!(
                "the volume is not on one of the first {ID_RANGES} loop devices"
            ))
        };
        let number = number.ok_or_else(error).map_err(failed("find user ids for", &self.folder))?;
        Ok(FIRST_ID
            + ContainerSpec::HOST_USER
            + number as u32 * (ContainerSpec::HOST_USER + ContainerSpec::ID_COUNT))
    }

    /// The limit that made a writer fail, if any. The writer's final `output` is checked too,
    /// because the space of deleted or unnamed files has been freed by now. Returns `None` if the
    /// volume is not mounted.
    pub fn exhausted(&self, output: &str) -> Option<Exhausted> {
        self.device()?;
        let space = statvfs(&self.folder).ok()?;
        if space.files_available() == 0 {
            return Some(Exhausted::Inodes(space.files()));
        }
        let is_full = space.blocks_available() * BLOCK_BYTES < FULL_BELOW_BYTES;
        let was_full = output.to_ascii_lowercase().contains("no space left on device");
        (is_full || was_full).then_some(Exhausted::Bytes(self.image().metadata().ok()?.len()))
    }

    /// Fails if writes to the volume were lost, for example because the underlying disk was full.
    /// The writers themselves get no error in that case.
    pub fn check_writes(&self) -> Result<(), FileError> {
        if self.device().is_none() {
            return Ok(());
        }
        File::open(&self.folder)
            .and_then(|folder| Ok(nix::unistd::syncfs(folder)?))
            .map_err(failed("write", &self.image()))
    }

    /// Unmounts the volume and deletes its image file. The caller removes the directory, which also
    /// detaches copies of the mount in other namespaces.
    pub fn remove(&self) -> Result<(), FileError> {
        if self.device().is_some() {
            let flags = MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW;
            umount2(&self.folder, flags)
                .map_err(io::Error::from)
                .map_err(failed("unmount", &self.folder))?;
        }
        let image = self.image();
        swell_system::removal::remove_tree(&image).map_err(failed("remove", &image))
    }
}

/// Checks that this machine has the tools to create volumes. The error says what is missing.
pub fn probe() -> Result<(), String> {
    File::open("/dev/loop-control").map_err(|error| format!("/dev/loop-control: {error}"))?;
    let is_installed =
        |name: &&str| TOOL_PATH.split(':').any(|folder| Path::new(folder).join(name).is_file());
    ["mke2fs", "mount"]
        .into_iter()
        .find(|name| !is_installed(name))
        .map_or(Ok(()), |name| Err(format!("{name} is not installed")))
}

/// Gives this process its own mount namespace. Its volumes are then unmounted once it and its shims
/// have exited, even after a crash. Call it before any thread exists.
pub fn keep_mounts_to_this_process() -> nix::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    let none: Option<&str> = None;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none)
}
