//! The file of one buffer. It has no name, so not even a crash leaves it behind. All methods block.

use std::{fs::File, io, os::unix::fs::FileExt, path::Path};

use bytes::Bytes;
use nix::sys::statvfs::fstatvfs;

/// Free space that buffers leave on the disk, so that routes and certificates can still be saved.
const RESERVE_BYTES: u64 = 64 << 20;

/// A ring: offsets wrap around at `size_max`.
#[derive(Debug)]
pub struct BufferFile {
    file: File,
    size_max: u64,
}

impl BufferFile {
    /// Creates an empty file in `dir`.
    pub fn create(dir: &Path, size_max: u64) -> io::Result<Self> {
        Ok(Self { file: tempfile::tempfile_in(dir)?, size_max: size_max.max(1) })
    }

    /// Writes all of `data`, unless the disk is nearly full.
    pub fn write(&self, mut offset: u64, mut data: &[u8]) -> io::Result<()> {
        let disk = fstatvfs(&self.file)?;
        if disk.blocks_available().saturating_mul(disk.fragment_size()) < RESERVE_BYTES {
            return Err(io::ErrorKind::StorageFull.into());
        }

        while !data.is_empty() {
            let (part, rest) = data.split_at(self.contiguous(offset, data.len() as u64));
            self.file.write_all_at(part, offset % self.size_max)?;
            offset += part.len() as u64;
            data = rest;
        }
        Ok(())
    }

    /// Reads `length` bytes, or fewer where the ring wraps around.
    pub fn read(&self, offset: u64, length: u64) -> io::Result<Bytes> {
        let mut data = vec![0; self.contiguous(offset, length)];
        self.file.read_exact_at(&mut data, offset % self.size_max)?;
        Ok(data.into())
    }

    fn contiguous(&self, offset: u64, length: u64) -> usize {
        length.min(self.size_max - offset % self.size_max) as usize
    }
}
