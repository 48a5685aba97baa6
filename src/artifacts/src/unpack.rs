//! Unpacks an artifact completely, or leaves nothing behind. The archive is treated as hostile even
//! after its digest was checked, because anyone who can run a build chooses its bytes. Synchronous:
//! async callers use `spawn_blocking`.
//!
//! No link is followed. Each directory is opened one component at a time, and each file must be
//! new. A duplicate name is therefore an error, and no entry can write through an earlier one.
//!
//! Modes become 0755 or 0644, and the unpacking user owns the files. Set-id and sticky bits,
//! devices, fifos, extended headers and sparse files are refused, since [`super::pack`] never
//! writes them.

mod disk;
mod error;
mod inspect;
mod place;

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use sha2::{Digest as _, Sha256};
use tar::{Archive, EntryType};

pub use self::error::UnpackError;
use self::{
    error::{OverLimit, Result, damaged, refused},
    place::{FileHeader, Place},
};
use super::{
    manifest::Manifest,
    pieces::CONTENT_BYTES_MAX,
    tree::{self, NamesBudget},
};
use swell_system::disk_space::{self, SpaceError};
use swell_values::digest::Digest;

/// Maximum ratio of an upload's unpacked size to its compressed size. Programs and text reach 3 to
/// 20, and zeros 30,000.
pub const EXPANSION_MAX: u64 = 100;
/// Unpacked size that is always allowed, however small the upload is, in bytes.
const ANY_EXPANSION_BYTES: u64 = 64 << 20;

/// Bounds of an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of files, directories and links.
    pub entries_max: u64,
    /// Maximum size of the tar, in bytes. Applies when the archive's manifest is not available.
    pub unpacked_bytes_max: u64,
    /// Maximum total length of all paths and symbolic link targets, in bytes.
    pub names_bytes_max: u64,
    /// Digest and size that the tar must have.
    pub expected: Option<(Digest, u64)>,
}

impl Limits {
    /// Limits that require the archive to match `manifest` exactly.
    pub fn of(manifest: &Manifest) -> Self {
        let expected = Some((manifest.unpacked_digest, manifest.unpacked_size));
        Self { unpacked_bytes_max: manifest.unpacked_size, expected, ..Self::of_any() }
    }

    /// Limits for an uploaded archive of `size` bytes that has no manifest. They keep the cost of
    /// reading it proportional to the cost of sending it.
    pub fn of_upload(size: u64) -> Self {
        let unpacked_bytes_max =
            size.saturating_mul(EXPANSION_MAX).clamp(ANY_EXPANSION_BYTES, CONTENT_BYTES_MAX);
        Self { unpacked_bytes_max, ..Self::of_any() }
    }

    /// The limits that apply to every artifact.
    fn of_any() -> Self {
        Self {
            entries_max: tree::ENTRIES_MAX,
            unpacked_bytes_max: CONTENT_BYTES_MAX,
            names_bytes_max: tree::NAMES_BYTES_MAX,
            expected: None,
        }
    }

    /// Maximum size of the tar, in bytes.
    fn bytes_max(&self) -> u64 {
        self.expected.map_or(self.unpacked_bytes_max, |(_, size)| size.min(self.unpacked_bytes_max))
    }
}

/// Digest and sizes of an unpacked artifact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unpacked {
    /// SHA-256 of the tar.
    pub digest: Digest,
    /// Size of the tar, in bytes.
    pub size: u64,
    /// Number of files, directories and links.
    pub entries: u64,
}

/// Base-2 logarithm of the largest zstd window accepted, which takes 8 MiB of memory. The packer
/// uses 2 MiB.
const WINDOW_LOG_MAX: u32 = 23;

/// Unpacks the artifact from `reader` into the new directory `dest`, whose parent must exist. The
/// tree is built in the sibling directory `.<name>.partial`, which is synced and renamed once
/// everything has been checked. The next call removes the leftovers of an interrupted one. Two
/// calls for the same `dest` must not run concurrently.
pub fn unpack(reader: impl Read, dest: &Path, limits: &Limits) -> Result<Unpacked> {
    let io = |action, path: &Path| {
        let path = path.to_owned();
        move |source| UnpackError::Io { action, path, source }
    };
    let invalid = || io("use", dest)(io::ErrorKind::InvalidInput.into());
    let parent = dest.parent().ok_or_else(invalid)?;
    let name = dest.file_name().ok_or_else(invalid)?;
    let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
    if dest.symlink_metadata().is_ok() {
        return Err(UnpackError::Exists(dest.to_owned()));
    }
    let mut partial_name = std::ffi::OsString::from(".");
    partial_name.push(name);
    partial_name.push(".partial");
    let partial = parent.join(partial_name);
    remove_in_place(&partial).map_err(io("remove the partly unpacked directory", &partial))?;
    let expected_size = limits.expected.map_or(0, |(_, size)| size);
    match disk_space::check_space(parent, expected_size) {
        Ok(()) => {}
        Err(SpaceError::NoSpace(error)) => return Err(error.into()),
        Err(SpaceError::Unknown { path, source }) => {
            return Err(io("read the free space of", &path)(source));
        }
    }

    fs::DirBuilder::new().mode(0o700).create(&partial).map_err(io("create", &partial))?;
    let mut leftover = RemoveOnDrop(Some(partial.clone()));
    let unpacked = lay_out(reader, &partial, limits)?;
    swell_system::crash::point("unpack::before_rename");
    fs::rename(&partial, dest).map_err(io("rename a finished directory to", dest))?;
    leftover.0 = Some(dest.to_owned());
    File::open(parent).and_then(|parent| parent.sync_all()).map_err(io("sync", parent))?;
    leftover.0 = None;
    Ok(unpacked)
}

/// Removes a tree without needing free space, so it can clean up after an archive that filled the
/// disk. `swell_system::removal` renames directories, which may need space. The unusual modes and
/// depths that it handles do not occur here.
fn remove_in_place(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

struct RemoveOnDrop(Option<PathBuf>);

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        if let Some(path) = self.0.take()
            && let Err(error) = remove_in_place(&path)
        {
            tracing::warn!(path = %path.display(), %error, "failed to remove an unfinished directory");
        }
    }
}

/// Checks an archive without writing it. Refuses everything that [`unpack`] would refuse, so a bad
/// archive is caught before it is deployed. Memory use is about 100 bytes per entry plus the names,
/// which take at most 256 MiB.
pub fn inspect(reader: impl Read, limits: &Limits) -> Result<Unpacked> {
    read_archive(reader, limits, &mut inspect::Seen::default())
}

fn lay_out(reader: impl Read, partial: &Path, limits: &Limits) -> Result<Unpacked> {
    let mut layout = disk::Layout::open(partial, limits.bytes_max())?;
    let unpacked = read_archive(reader, limits, &mut layout)?;
    layout.finish()?;
    Ok(unpacked)
}

fn read_archive(reader: impl Read, limits: &Limits, place: &mut impl Place) -> Result<Unpacked> {
    let damaged = |error: io::Error| damaged(&error);
    let mut decoder = zstd::Decoder::with_buffer(BufReader::with_capacity(128 << 10, reader))
        .map_err(damaged)?
        .single_frame();
    decoder.window_log_max(WINDOW_LOG_MAX).map_err(damaged)?;

    let mut archive = Archive::new(HashedRead {
        inner: decoder,
        hash: Sha256::new(),
        size: 0,
        size_max: limits.bytes_max(),
    });
    let mut entries = 0;
    let mut files = 0;
    let mut names = LongNames::default();
    let mut budget = NamesBudget::of(limits.names_bytes_max);

    // Raw, because the library would read a long name of any length into memory.
    for entry in archive.entries().map_err(damaged)?.raw(true) {
        let mut entry = entry.map_err(damaged)?;
        if names.take(&mut entry)? {
            continue;
        }
        // Check the size in the header, before any of the entry is decompressed.
        if entry.raw_file_position().saturating_add(entry.size()) > limits.bytes_max() {
            return Err(UnpackError::TooLarge(limits.bytes_max()));
        }
        entries += 1;
        if entries > limits.entries_max {
            return Err(UnpackError::TooMany(limits.entries_max));
        }
        files += u64::from(entry.header().entry_type() == EntryType::Regular);
        let (path, link) = names.of(&entry);
        add(place, &mut budget, entry, path, &link)?;
    }

    if names.pending() {
        return Err(UnpackError::Damaged("it ends after a long name".to_owned()));
    }
    let mut stream = archive.into_inner();
    stream.expect_zeros()?;

    let digest = Digest(stream.hash.finalize().into());
    let size = stream.size;
    let mut rest = stream.inner.finish();
    if !rest.fill_buf().map_err(damaged)?.is_empty() {
        return Err(UnpackError::Damaged(
            "unexpected data follows the compressed stream".to_owned(),
        ));
    }
    if let Some((expected, expected_size)) = limits.expected
        && (expected, expected_size) != (digest, size)
    {
        return Err(UnpackError::Mismatch {
            expected,
            expected_size,
            found: digest,
            found_size: size,
        });
    }

    if files == 0 {
        return Err(UnpackError::Damaged("it holds no file".to_owned()));
    }
    Ok(Unpacked { digest, size, entries })
}

/// A reader that counts, hashes and limits the decompressed bytes.
struct HashedRead<R> {
    inner: R,
    hash: Sha256,
    size: u64,
    size_max: u64,
}

impl<R: Read> Read for HashedRead<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.size += read as u64;
        if self.size > self.size_max {
            return Err(io::Error::other(OverLimit(self.size_max)));
        }
        self.hash.update(&buffer[..read]);
        Ok(read)
    }
}

impl<R: Read> HashedRead<R> {
    /// After the end of a tar only padding may come.
    fn expect_zeros(&mut self) -> Result<()> {
        let mut buffer = [0; 4096];
        loop {
            match self.read(&mut buffer).map_err(|error| damaged(&error))? {
                0 => return Ok(()),
                read if buffer[..read].iter().all(|byte| *byte == 0) => {}
                _ => {
                    return Err(UnpackError::Damaged(
                        "unexpected data follows the end of the tar".to_owned(),
                    ));
                }
            }
        }
    }
}

type Entry<'a, R> = tar::Entry<'a, R>;

/// Names that are too long for a header. They arrive in separate entries, before the entry that
/// they belong to.
#[derive(Default)]
struct LongNames {
    path: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
}

impl LongNames {
    /// Takes `entry` if it is a long name.
    fn take<R: Read>(&mut self, entry: &mut Entry<'_, R>) -> Result<bool> {
        let slot = match entry.header().entry_type() {
            EntryType::GNULongName => &mut self.path,
            EntryType::GNULongLink => &mut self.link,
            _ => return Ok(false),
        };
        let refused = |why| Err(UnpackError::Refused { path: PathBuf::from("a long name"), why });
        let size = entry.header().entry_size().map_err(|error| damaged(&error))?;
        if size > tree::PATH_BYTES_MAX as u64 + 1 {
            return refused("it is longer than 3072 bytes");
        }
        if slot.is_some() {
            return refused("it is given twice");
        }

        let mut name = Vec::with_capacity(size as usize);
        entry.read_to_end(&mut name).map_err(|error| damaged(&error))?;
        if name.len() as u64 != size {
            return Err(UnpackError::Damaged("it ends within a long name".to_owned()));
        }
        if name.last() == Some(&0) {
            name.pop();
        }
        *slot = Some(name);
        Ok(true)
    }

    /// Returns the path and link target of `entry`, using any long names that preceded it.
    fn of<R: Read>(&mut self, entry: &Entry<'_, R>) -> (Vec<u8>, Vec<u8>) {
        let header = entry.header();
        let path = self.path.take().unwrap_or_else(|| header.path_bytes().into_owned());
        let link = self.link.take();
        let link = link.unwrap_or_else(|| {
            header.link_name_bytes().map(|link| link.into_owned()).unwrap_or_default()
        });
        (path, link)
    }

    fn pending(&self) -> bool {
        self.path.is_some() || self.link.is_some()
    }
}

/// Refuses an entry that could do harm, and passes others to `place`.
fn add<R: Read>(
    place: &mut impl Place,
    names: &mut NamesBudget,
    mut entry: Entry<'_, R>,
    mut path: Vec<u8>,
    link: &[u8],
) -> Result<()> {
    let header = entry.header();
    let kind = header.entry_type();
    if kind == EntryType::Directory && path.ends_with(b"/") {
        path.pop();
    }

    tree::check_path(&path).map_err(|why| refused(&path, why))?;
    // The target of a hard link was already counted with its own entry.
    let target_len = if kind == EntryType::Symlink { link.len() } else { 0 };
    if !names.take(path.len() + target_len) {
        return Err(UnpackError::TooManyNames(names.bytes_max()));
    }

    let number = |number: io::Result<u64>| number.map_err(|error| damaged(&error));
    let size = number(header.entry_size())?;
    let mtime_secs = number(header.mtime())?;
    let mode = header.mode().map_err(|error| damaged(&error))?;
    if mode & 0o7000 != 0 {
        return Err(refused(&path, "it has a set-user-id, set-group-id or sticky bit"));
    }
    if size != 0 && kind != EntryType::Regular {
        return Err(refused(&path, "only a file may have content"));
    }

    match kind {
        EntryType::Regular => {
            let executable = mode & 0o111 != 0;
            place.file(&path, FileHeader { size, executable, mtime_secs }, &mut entry)
        }
        EntryType::Directory => place.folder(path, mtime_secs),
        EntryType::Symlink => {
            tree::check_link(&path, link).map_err(|why| refused(&path, why))?;
            place.symbolic_link(&path, link)
        }
        EntryType::Link => {
            tree::check_path(link)
                .map_err(|_| refused(&path, "it is a hard link to a path outside the archive"))?;
            place.hard_link(&path, link)
        }
        EntryType::Char | EntryType::Block => Err(refused(&path, "it is a device")),
        EntryType::Fifo => Err(refused(&path, "it is a fifo")),
        _ => Err(refused(&path, "an artifact holds only files, directories and links")),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
