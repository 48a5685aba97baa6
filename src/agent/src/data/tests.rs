//! Tests with real control groups, and real file systems on loop devices. They need root.

mod copies;
mod installs;
mod pauses;
mod workers;

use std::{
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

use super::{
    contents::Check,
    mirror::{Mirror, Writers},
};

const ALWAYS: Check<'static> = &|| Ok(());

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

fn write(path: impl AsRef<Path>, bytes: impl AsRef<[u8]>) {
    fs::create_dir_all(path.as_ref().parent().unwrap()).unwrap();
    fs::write(path, bytes).unwrap();
}

/// One line for each entry below `folder`, with its mode, its owner and its text.
fn listing(folder: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().display();
        let found = path.symlink_metadata().unwrap();
        let text = if found.is_file() {
            fs::read_to_string(&path).unwrap()
        } else {
            fs::read_link(&path).unwrap_or_default().display().to_string()
        };
        lines.push(format!("{name} {:o} {}:{} {text}", found.mode(), found.uid(), found.gid()));
        if found.is_dir() {
            lines.extend(listing(&path).iter().map(|line| format!("{name}/{line}")));
        }
    }
    lines.sort();
    lines
}

/// A file system of its own, which is gone when this is dropped.
struct Disk {
    path: PathBuf,
    _folder: TempDir,
}

impl Disk {
    fn ext4(mib: u64) -> Self {
        Self::new("mkfs.ext4", mib)
    }

    /// The smallest that XFS allows.
    fn xfs() -> Self {
        Self::new("mkfs.xfs", 320)
    }

    fn new(program: &str, mib: u64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let image = folder.path().join("image");
        let path = folder.path().canonicalize().unwrap().join("disk");
        File::create(&image).unwrap().set_len(mib << 20).unwrap();
        fs::create_dir(&path).unwrap();
        run(Command::new(program).arg("-q").arg(&image));
        run(Command::new("mount").args(["-o", "loop"]).args([&image, &path]));
        Self { path, _folder: folder }
    }

    /// The directory that [`Self::mirror`] copies.
    fn data(&self) -> PathBuf {
        self.path.join("data")
    }

    fn mirror(&self) -> Mirror {
        Mirror::new(vec![self.data()], self.path.join("contents")).unwrap()
    }

    fn build(&self, mirror: Mirror) -> PathBuf {
        let copy = self.path.join("copy");
        mirror.build(std::slice::from_ref(&copy), ALWAYS).unwrap();
        copy
    }

    /// Takes the last pass, and returns the copy.
    fn finish(&self, mut mirror: Mirror) -> PathBuf {
        mirror.pass(Writers::Still, ALWAYS).unwrap();
        self.build(mirror)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        run(Command::new("umount").arg("--lazy").arg(&self.path));
    }
}
