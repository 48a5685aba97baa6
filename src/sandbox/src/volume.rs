//! A file system of bounded bytes and inodes, in a sparse file on a loop device. Blocking. Must not
//! know what is written there.
//!
//! mount(8) attaches the file so that the kernel frees the device with its last mount, and finds
//! the device again where the file is still mounted in another namespace. Removing a volume deletes
//! one file, whatever tree is in it.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use nix::{
    mount::{MntFlags, MsFlags, mount, umount2},
    sched::{CloneFlags, unshare},
    sys::{stat::minor, statvfs::statvfs},
};

use crate::shim::{ContainerSpec, DEFAULT_PATH};
use swell_system::files::{FileError, failed};

/// Bytes of a block. A volume has one inode for each at most.
const BLOCK_BYTES: u64 = 4096;
/// ext4 without journal, backups and room to grow, and with tables that are written when they are
/// used: 120 KiB to make.
const FEATURES: &str = "none,extent,flex_bg,sparse_super,sparse_super2,uninit_bg,dir_index,dir_nlink,filetype,large_file,huge_file,extra_isize,ext_attr";
/// Without barriers: nothing in a volume is used after a power cut.
const MOUNT_OPTIONS: &str = "loop,nosuid,nodev,noatime,nobarrier,noinit_itable,errors=remount-ro";
/// The kernel reserves space for 2 MiB at a time, so a write may fail while that much is free.
const FULL_BELOW_BYTES: u64 = 3 << 20;
/// The first id of all volumes, and how many ranges follow: above what useradd and systemd hand
/// out, and below 2^31.
const FIRST_ID: u32 = 0x7800_0000;
const ID_RANGES: u64 = 2000;

/// A volume, by the folder at which it is mounted. Its file lies beside that folder. Holding it
/// keeps nothing alive.
#[derive(Debug, Clone)]
pub struct Volume {
    folder: PathBuf,
}

/// The bound of a volume that was reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exhausted {
    /// Its size, of so many bytes.
    Bytes(u64),
    /// Its inodes, of which it has so many.
    Inodes(u64),
}

impl Volume {
    /// Names the volume at `folder`; creates nothing.
    pub fn at(folder: PathBuf) -> Self {
        Self { folder }
    }

    fn image(&self) -> PathBuf {
        self.folder.with_extension("img")
    }

    /// Makes it empty and mounts it on its folder, which must exist. It takes at most `bytes` of
    /// the disk below, its own tables included, and has about `inodes`: fewer where it is too small
    /// for them.
    pub fn create(&self, bytes: u64, inodes: u64) -> Result<(), FileError> {
        let image = self.image();
        let file = File::options().write(true).create_new(true).mode(0o600).open(&image);
        file.and_then(|file| file.set_len(bytes)).map_err(failed("create", &image))?;
        let inodes = inodes.min(bytes / BLOCK_BYTES).to_string();
        let mut format = tool("mke2fs");
        format
            .env("MKE2FS_CONFIG", "/dev/null")
            .args(["-q", "-F", "-T", "default", "-m", "0", "-I", "256", "-G", "4096"]);
        format.args(["-b", &BLOCK_BYTES.to_string(), "-N", &inodes, "-O", FEATURES]);
        format.args(["-E", "lazy_itable_init=1,nodiscard,num_backup_sb=0"]);
        run(format.arg(&image)).map_err(failed("make a file system in", &image))?;
        self.mount()
    }

    /// Mounts it, unless it is mounted here already.
    pub fn mount(&self) -> Result<(), FileError> {
        if self.device().is_some() {
            return Ok(());
        }
        let image = self.image();
        run(tool("mount")
            .args(["-n", "-t", "ext4", "-o", MOUNT_OPTIONS])
            .args([&image, &self.folder]))
        .map_err(failed("mount", &image))
    }

    /// The device that is mounted on its folder, if one is.
    fn device(&self) -> Option<u64> {
        let device_of = |path: &Path| fs::symlink_metadata(path).ok().map(|found| found.dev());
        let (own, above) = (device_of(&self.folder)?, device_of(self.folder.parent()?)?);
        (own != above).then_some(own)
    }

    /// A [`ContainerSpec::id_base`], whose user and group ids no other volume of this machine has
    /// while this one is mounted. They follow from the number of its loop device, so runners need
    /// not know of each other.
    pub fn id_base(&self) -> Result<u32, FileError> {
        let number = self.device().map(minor).filter(|number| *number < ID_RANGES);
        let error =
            || io::Error::other(format!("it is not on one of the first {ID_RANGES} loop devices"));
        let number = number.ok_or_else(error).map_err(failed("find user ids for", &self.folder))?;
        Ok(FIRST_ID
            + ContainerSpec::HOST_USER
            + number as u32 * (ContainerSpec::HOST_USER + ContainerSpec::ID_COUNT))
    }

    /// The bound that made a writer fail, whose last words were `output`. Those count too, because
    /// the space of a file that was deleted or never had a name is free again by now. `None` also
    /// where the volume is not mounted.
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

    /// Fails if something that was written to it is lost, as when the disk below was full. Writers
    /// are not told of that.
    pub fn check_writes(&self) -> Result<(), FileError> {
        if self.device().is_none() {
            return Ok(());
        }
        File::open(&self.folder)
            .and_then(|folder| Ok(nix::unistd::syncfs(folder)?))
            .map_err(failed("write", &self.image()))
    }

    /// Unmounts it and deletes its file. The caller removes its folder, which ends the mounts that
    /// other namespaces copied.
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

/// Checks that this machine has what volumes are made with. The error says what is missing.
pub fn probe() -> Result<(), String> {
    File::open("/dev/loop-control").map_err(|error| format!("/dev/loop-control: {error}"))?;
    let is_installed =
        |name: &&str| DEFAULT_PATH.split(':').any(|folder| Path::new(folder).join(name).is_file());
    ["mke2fs", "mount"]
        .into_iter()
        .find(|name| !is_installed(name))
        .map_or(Ok(()), |name| Err(format!("{name} is not installed")))
}

/// Gives this process mounts of its own: its volumes are then unmounted when it and its shims have
/// ended, however they end. Call it before any thread exists.
pub fn keep_mounts_to_this_process() -> nix::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    let none: Option<&str> = None;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none)
}

fn tool(name: &str) -> Command {
    let mut command = Command::new(name);
    command.env_clear().env("PATH", DEFAULT_PATH).stdin(Stdio::null());
    command
}

fn run(command: &mut Command) -> io::Result<()> {
    let output = command.output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("{} ({})", said.trim(), output.status)))
    }
}
