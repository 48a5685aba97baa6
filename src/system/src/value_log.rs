//! Append-only files of values. Each value is on disk when its append returns. After a crash or a
//! power loss at any moment, loading returns an intact prefix of the values and ignores the rest.
//! Blocking.
//!
//! Each value is stored as its length (four bytes, little-endian), the SHA-256 of its body, and the
//! body as MessagePack with field names.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use serde::{Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};

use crate::{
    checksummed_file::Error,
    files::{FileError, failed, parent},
};

const LENGTH_BYTES: usize = size_of::<u32>();
const HEAD_BYTES: usize = LENGTH_BYTES + 32;

/// A file that values are appended to.
#[derive(Debug)]
pub struct ValueLog {
    path: PathBuf,
    file: File,
    bytes: u64,
}

impl ValueLog {
    /// Creates an empty log at `path`, replacing any existing file. Only the owner can read it.
    pub fn create(path: &Path) -> Result<Self, FileError> {
        let create = || {
            let file = OpenOptions::new()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(path)?;
            File::open(parent(path))?.sync_all()?;
            Ok(file)
        };

        Ok(Self {
            path: path.to_owned(),
            file: create().map_err(failed("create", path))?,
            bytes: 0,
        })
    }

    /// Appends a value and syncs. After an error, part of the value may be in the file and later
    /// values would be unreadable, so start a new log.
    ///
    /// # Errors
    /// [`Error::File`] when the file cannot be written. [`Error::Encoding`] when the value cannot
    /// be encoded.
    pub fn append<T: Serialize>(&mut self, value: &T) -> Result<(), Error> {
        let body = rmp_serde::to_vec_named(value)
            .map_err(|source| Error::Encoding { path: self.path.clone(), source })?;
        let length = u32::try_from(body.len())
            .map_err(io::Error::other)
            .map_err(failed("write", &self.path))?;
        let bytes =
            [length.to_le_bytes().as_slice(), Sha256::digest(&body).as_slice(), &body].concat();
        let written = self.file.write_all(&bytes).and_then(|()| self.file.sync_data());
        written.map_err(failed("write", &self.path))?;
        self.bytes += bytes.len() as u64;
        Ok(())
    }

    /// Size of the file.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// Reads the values of the log at `path` up to the first that is incomplete or damaged; none when
/// there is no such file.
pub fn load<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>, FileError> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(failed("read", path)(error)),
    };
    let mut values = Vec::new();
    let mut left = bytes.as_slice();
    while let Some((value, rest)) = first(left) {
        values.push(value);
        left = rest;
    }
    Ok(values)
}

/// The first value, and what follows it.
fn first<T: DeserializeOwned>(bytes: &[u8]) -> Option<(T, &[u8])> {
    let (head, rest) = bytes.split_at_checked(HEAD_BYTES)?;
    let (length, checksum) = head.split_at(LENGTH_BYTES);
    let (body, rest) =
        rest.split_at_checked(u32::from_le_bytes(length.try_into().ok()?) as usize)?;
    if checksum != Sha256::digest(body).as_slice() {
        return None;
    }
    Some((rmp_serde::from_slice(body).ok()?, rest))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn values_before_the_first_damaged_one_are_loaded() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        assert_eq!(load::<String>(&path).unwrap(), [""; 0]);
        let mut log = ValueLog::create(&path).unwrap();
        let mut ends = vec![0];
        for value in ["one", "two", "three"] {
            log.append(&value).unwrap();
            ends.push(log.bytes() as usize);
        }

        let whole = fs::read(&path).unwrap();
        assert_eq!(load::<String>(&path).unwrap(), ["one", "two", "three"]);
        let before = |byte: usize| ends[1..].iter().filter(|end| **end <= byte).count();
        for byte in 0..whole.len() {
            fs::write(&path, &whole[..byte]).unwrap();
            assert_eq!(load::<String>(&path).unwrap().len(), before(byte), "cut at {byte}");
            let mut damaged = whole.clone();
            damaged[byte] ^= 1;
            fs::write(&path, &damaged).unwrap();
            assert_eq!(load::<String>(&path).unwrap().len(), before(byte), "damaged at {byte}");
        }
        assert_eq!(ValueLog::create(&path).unwrap().bytes(), 0);
        assert_eq!(load::<String>(&path).unwrap(), [""; 0], "a new log is empty");
    }
}
