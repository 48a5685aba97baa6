//! Reads the entries of a tar archive in bounded memory. The archive may be plain or compressed
//! with gzip or Zstandard. Blocking.

use std::{
    cell::{Cell, RefCell},
    ffi::OsString,
    io::{self, BufReader, Read},
    os::unix::ffi::OsStringExt as _,
    path::{Component, Path, PathBuf},
    rc::Rc,
};

use sha2::{Digest as _, Sha256};

use super::extensions::Extensions;
use crate::pieces::CONTENT_BYTES_MAX;
use swell_values::digest::Digest;

/// Maximum bytes of headers before an entry, which the tar library holds in memory. The same limit
/// applies to the bytes after the last entry.
const HEADER_BYTES_MAX: u64 = 2 << 20;

/// Maximum length of an entry's path, in bytes.
pub(super) const PATH_BYTES_MAX: usize = 4000;

/// One entry, from which its content is read.
pub struct Entry<'a> {
    content: &'a mut dyn Read,
    header: tar::Header,
    size: u64,
    /// The target of a link. Empty for other entries.
    pub link_name: PathBuf,
    /// The names and values of the extended attributes.
    pub xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

impl<'a> Entry<'a> {
    /// Completes `inner` from the `headers` that were read for it. Also returns its absolute path.
    fn new(
        inner: &'a mut tar::Entry<'_, impl Read>,
        headers: &[u8],
    ) -> io::Result<(PathBuf, Self)> {
        let Extensions { path, link_name, size, xattrs } = Extensions::parse(headers)?;
        let header = inner.header().clone();
        let as_path = |bytes: Vec<u8>| PathBuf::from(OsString::from_vec(bytes));
        let path = rooted(&as_path(path.unwrap_or_else(|| header.path_bytes().into_owned())))?;
        let link_name = link_name.or_else(|| Some(header.link_name_bytes()?.into_owned()));
        if size.is_some_and(|size| size != inner.size()) && !header.entry_type().is_gnu_sparse() {
            let why = format!("{path:?} exceeds 8 GiB, and its name or an attribute has a newline");
            return Err(io::Error::other(why));
        }
        let link_name = as_path(link_name.unwrap_or_default());
        Ok((path, Self { size: inner.size(), content: inner, header, link_name, xattrs }))
    }

    /// The entry's own header. Its names and its size may be cut short.
    pub fn header(&self) -> &tar::Header {
        &self.header
    }

    /// The size of the content, in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }
}

impl Read for Entry<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.content.read(buffer)
    }
}

/// A reader that hashes its bytes, and fails beyond the size of the largest layer.
struct Hashed {
    inner: Box<dyn Read>,
    total: u64,
    hash: Sha256,
}

impl Read for Hashed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.total += count as u64;
        if self.total > CONTENT_BYTES_MAX {
            return Err(io::Error::other("the tar exceeds 64 GiB"));
        }
        self.hash.update(&buffer[..count]);
        Ok(count)
    }
}

/// A reader that fails when more is read than `allowed` currently permits.
struct Metered<R> {
    inner: R,
    allowed: Rc<Cell<u64>>,
    /// The offset at which the content of the last entry ends.
    content_end: Rc<Cell<u64>>,
    /// The bytes since the content of the last entry. None while content is being read.
    headers: Rc<RefCell<Option<Vec<u8>>>>,
    total: u64,
}

impl<R: Read> Read for Metered<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        if count == 0 && self.total == self.content_end.get() {
            // umoci ends a tar without padding its last file to a whole block, and Go's reader
            // accepts that.
            let padding =
                buffer.len().min((self.total.next_multiple_of(512) - self.total) as usize);
            buffer[..padding].fill(0);
            self.total += padding as u64;
            return Ok(padding);
        }

        self.total += count as u64;
        let left = self.allowed.get().checked_sub(count as u64);
        self.allowed
            .set(left.ok_or_else(|| io::Error::other("the headers of an entry exceed 2 MiB"))?);
        if let Some(headers) = self.headers.borrow_mut().as_mut() {
            headers.extend_from_slice(&buffer[..count]);
        }
        Ok(count)
    }
}

/// Calls `each` with every entry and its absolute path. Returns the digest of the uncompressed tar.
pub(super) fn for_each<E: From<io::Error>>(
    bytes: impl Read + 'static,
    each: impl FnMut(PathBuf, &mut Entry<'_>) -> Result<(), E>,
) -> Result<Digest, E> {
    let mut plain = Hashed { inner: decompress(bytes)?, total: 0, hash: Sha256::new() };
    for_each_plain(&mut plain, each)?;
    Ok(Digest(plain.hash.finalize().into()))
}

/// Calls `each` with every entry of an uncompressed tar of any size, and with its absolute path.
/// Reads `plain` to its end. Returns whether the tar has the block of zeros that marks its end.
pub fn for_each_plain<E: From<io::Error>>(
    plain: impl Read,
    mut each: impl FnMut(PathBuf, &mut Entry<'_>) -> Result<(), E>,
) -> Result<bool, E> {
    let allowed = Rc::new(Cell::new(HEADER_BYTES_MAX));
    let content_end = Rc::new(Cell::new(0));
    let headers = Rc::new(RefCell::new(Some(Vec::new())));
    let mut archive = tar::Archive::new(Metered {
        inner: plain,
        allowed: allowed.clone(),
        content_end: content_end.clone(),
        headers: headers.clone(),
        total: 0,
    });

    for entry in archive.entries()? {
        let mut entry = entry?;
        let read = headers.take().unwrap_or_default();
        if entry.header().entry_type().is_pax_global_extensions() {
            io::copy(&mut entry, &mut io::sink())?;
        } else {
            allowed.set(entry.size());
            let end = entry.raw_file_position().saturating_add(entry.size());
            let (path, mut entry) = Entry::new(&mut entry, &read)?;
            each(path, &mut entry)?;
            io::copy(&mut entry, &mut io::sink())?;
            content_end.set(end);
        }
        allowed.set(HEADER_BYTES_MAX);
        headers.replace(Some(Vec::new()));
    }

    let has_end = headers.take().is_some_and(|after_last| after_last.len() >= 512);
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(has_end)
}

/// Detects the compression from the first bytes. `docker save` records no media types, and
/// registries report wrong ones.
pub fn decompress(mut bytes: impl Read + 'static) -> io::Result<Box<dyn Read>> {
    let mut magic = [0; 4];
    bytes.read_exact(&mut magic)?;
    let whole = BufReader::with_capacity(256 << 10, io::Cursor::new(magic).chain(bytes));
    Ok(match magic {
        [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(whole)),
        [0x28, 0xb5, 0x2f, 0xfd] => Box::new(zstd::Decoder::with_buffer(whole)?),
        _ => Box::new(whole),
    })
}

/// Normalizes `path` to an absolute path without `.` and `..`. Fails if the path escapes the root.
pub fn rooted(path: &Path) -> io::Result<PathBuf> {
    if path.as_os_str().len() > PATH_BYTES_MAX {
        return Err(io::Error::other(format!("a path exceeds {PATH_BYTES_MAX} bytes")));
    }
    let mut rooted = PathBuf::from("/");
    for part in path.components() {
        if let Component::Normal(name) = part {
            rooted.push(name);
        } else if part == Component::ParentDir && !rooted.pop() {
            return Err(io::Error::other(format!("{path:?} leads out of the archive")));
        }
    }
    Ok(rooted)
}
