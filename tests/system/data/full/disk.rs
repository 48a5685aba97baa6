//! Real file systems on loop devices. Those in a cluster's data directory are unmounted with it.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use nix::{fcntl::posix_fallocate, sys::statvfs::statvfs};

use crate::{
    data::bank::Bank,
    harness::{mount, text},
    site::Site,
};

/// The size of each disk. Its file takes only the space that is written.
const DISK_BYTES: u64 = 2 << 30;

/// Mounts a new file system of `kind`, such as `xfs`, at `folder`.
pub fn mount_new(folder: &Path, kind: &str) {
    fs::create_dir_all(folder).unwrap();
    let image = folder.with_extension("image");
    File::create(&image).unwrap().set_len(DISK_BYTES).unwrap();
    let made = Command::new(format!("/usr/sbin/mkfs.{kind}")).arg(&image).output().unwrap();
    assert!(made.status.success(), "mkfs.{kind}: {}", text(&made.stderr));
    mount(&["-o", "loop", &image.to_string_lossy(), &folder.to_string_lossy()]);
}

/// A cluster with one target, whose services have their data on a file system of `kind`.
pub fn site_on(kind: &str) -> Site {
    let mut site = Site::start(0);
    mount_new(&Bank::disk_of(&site, "web-1"), kind);
    site.add_target("");
    site
}

/// Takes all but `left_bytes` of the free space at `folder`. Returns the file that holds it.
pub fn fill(folder: &Path, left_bytes: u64) -> PathBuf {
    let space = statvfs(folder).unwrap();
    let bytes = space.blocks_available() * space.fragment_size() - left_bytes;
    let filler = folder.join("filler");
    posix_fallocate(File::create(&filler).unwrap(), 0, bytes as i64).unwrap();
    filler
}
