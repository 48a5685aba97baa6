//! The contents of copied files, each under a number. A copy shares the blocks of its original if
//! the file system can do that. Otherwise only the blocks that differ are written, so that holes
//! stay holes. The disk is that of the data, and its reserve is never used.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use nix::sys::statvfs::statvfs;

use super::error::{DataError, failed};
use swell_records::data::FailureKind;
use swell_sandbox::live_file::reflink;
use swell_system::{crash, disk_space::check_space, files::unnamed_file, removal::remove_tree};

/// The bytes that are read at a time.
const READ_BYTES: usize = 256 << 10;
/// The bytes that are compared and written at a time.
const BLOCK_BYTES: usize = 64 << 10;
/// The bytes that may be written after one look at the free space.
const STEP_BYTES: u64 = 4 << 20;
/// What a new file counts as.
const FILE_BYTES: u64 = 16 << 10;
/// The inodes that stay free, unless that is more than a twentieth of all.
const RESERVE_INODES: u64 = 10_000;

/// Fails when a long piece of work should end early.
pub(super) type Check<'c> = &'c dyn Fn() -> Result<(), DataError>;

/// The directory with the contents.
pub(super) struct Contents {
    folder: PathBuf,
    has_reflinks: bool,
    last_number: u64,
    /// The bytes that may be written before the next look at the free space.
    allowance: u64,
    original: Vec<u8>,
    copy: Vec<u8>,
}

impl Contents {
    pub fn create(folder: PathBuf) -> Result<Self, DataError> {
        fs::create_dir(&folder).map_err(failed("create", &folder))?;
        let has_reflinks = has_reflinks(&folder).map_err(failed("write to", &folder))?;
        Ok(Self {
            folder,
            has_reflinks,
            last_number: 0,
            allowance: 0,
            original: vec![0; READ_BYTES],
            copy: vec![0; READ_BYTES],
        })
    }

    /// Fails unless there is room for copies of `bytes` from the directories `originals`.
    pub fn check_room_for(&self, originals: &[PathBuf], bytes: u64) -> Result<(), DataError> {
        let device_of = |path: &PathBuf| path.metadata().ok().map(|found| found.dev());
        let is_beside = originals.iter().all(|path| device_of(path) == device_of(&self.folder));
        check_room(&self.folder, if self.has_reflinks && is_beside { 0 } else { bytes })
    }

    pub fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub fn path(&self, number: u64) -> PathBuf {
        self.folder.join(number.to_string())
    }

    pub fn remove(&self, number: u64) {
        // What stays goes with the whole directory.
        fs::remove_file(self.path(number)).ok();
    }

    pub fn remove_all(self) -> Result<(), DataError> {
        remove_tree(&self.folder).map_err(failed("remove", &self.folder))
    }

    /// Does, while the service runs, what shortens a later [`Self::update`]. The copy is equal to
    /// the original afterward if that `is_settled` and stays so.
    pub fn prepare(
        &mut self,
        original: &File,
        number: u64,
        is_settled: bool,
        check: Check<'_>,
    ) -> io::Result<()> {
        if self.has_reflinks && original.metadata()?.dev() == self.folder.metadata()?.dev() {
            // A reflink first writes the file to the disk, and locks the service out meanwhile.
            original.sync_data()?;
            if !is_settled {
                return Ok(());
            }
        }
        self.copy(original, number, check, || ())
    }

    /// Makes the copy `number` equal to `original`.
    pub fn update(&mut self, original: &File, number: u64, check: Check<'_>) -> io::Result<()> {
        self.copy(original, number, check, || {
            crash::point("agent::data_copying");
            crash::delay("agent::data_copy_delay");
        })
    }

    /// Calls `midway` in the middle of the file.
    fn copy(
        &mut self,
        original: &File,
        number: u64,
        check: Check<'_>,
        midway: fn(),
    ) -> io::Result<()> {
        self.spend(FILE_BYTES)?;
        let mut options = File::options();
        let copy =
            options.read(true).write(true).create(true).mode(0o600).open(self.path(number))?;
        let length = original.metadata()?.len();
        let mut copied = copy.metadata()?.len();
        if self.has_reflinks && original.metadata()?.dev() == copy.metadata()?.dev() {
            copy.set_len(0)?;
            copied = 0;
            if reflink(original, &copy)? {
                midway();
                return Ok(());
            }
        }

        copy.set_len(length)?;
        for at in (0..length).step_by(READ_BYTES) {
            if (at..at + READ_BYTES as u64).contains(&(length / 2)) {
                midway();
            }
            check()?;
            let bytes = (length - at).min(READ_BYTES as u64) as usize;
            read_padded(original, &mut self.original[..bytes], at)?;
            if at < copied {
                read_padded(&copy, &mut self.copy[..bytes], at)?;
            } else {
                zero(&mut self.copy[..bytes]);
            }
            self.write_differences(&copy, at, bytes)?;
        }
        Ok(())
    }

    fn write_differences(&mut self, copy: &File, at: u64, bytes: usize) -> io::Result<()> {
        for start in (0..bytes).step_by(BLOCK_BYTES) {
            let block = start..bytes.min(start + BLOCK_BYTES);
            if self.original[block.clone()] != self.copy[block.clone()] {
                self.spend(block.len() as u64)?;
                copy.write_all_at(&self.original[block], at + start as u64)?;
            }
        }
        Ok(())
    }

    fn spend(&mut self, bytes: u64) -> Result<(), DataError> {
        if self.allowance < bytes {
            check_room(&self.folder, STEP_BYTES)?;
            self.allowance = STEP_BYTES;
        }
        self.allowance -= bytes;
        Ok(())
    }
}

/// Fails unless `bytes` and some more files fit into `folder` without using the disk's reserve.
pub(super) fn check_room(folder: &Path, bytes: u64) -> Result<(), DataError> {
    check_space(folder, bytes)?;
    let disk = statvfs(folder).map_err(failed("read the free space of", folder))?;
    if disk.files_available() < RESERVE_INODES.min(disk.files() / 20) {
        let folder = folder.display();
        let why = format!("the disk of {folder} has too few free inodes; remove some files");
        return Err(DataError::new(FailureKind::TargetFull, why));
    }
    Ok(())
}

fn has_reflinks(folder: &Path) -> io::Result<bool> {
    let original = unnamed_file(folder)?;
    original.set_len(BLOCK_BYTES as u64)?;
    reflink(&original, &unnamed_file(folder)?)
}

/// Fills `buffer` from the position `at`, with zeros beyond the end of a file that has shrunk.
fn read_padded(file: &File, buffer: &mut [u8], at: u64) -> io::Result<()> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], at + filled as u64) {
            Ok(0) => break,
            Ok(bytes) => filled += bytes,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    zero(&mut buffer[filled..]);
    Ok(())
}

/// Unlike `fill`, this is fast in a build without optimizations too.
fn zero(buffer: &mut [u8]) {
    static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
    for block in buffer.chunks_mut(BLOCK_BYTES) {
        block.copy_from_slice(&ZEROS[..block.len()]);
    }
}
