//! Writes the entries of a tar file in GNU's format. The builder of the tar library is not used,
//! because it tidies the targets of links, and completes an archive that is dropped after an error.

use std::io::{self, Write};

use tar::{EntryType, Header};

const BLOCK_BYTES: u64 = 512;

/// The room in a header for a path, and for the target of a link.
const NAME_BYTES: usize = 100;

/// The most bytes in the holes of sparse files. Holes are read as zeros, and cost their maker
/// nothing, so without a bound one file could keep a reader busy for years.
pub(super) const HOLE_BYTES_MAX: u64 = 1 << 40;

/// What a header says besides names.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attributes {
    pub mode: u32,
    pub uid: u64,
    pub gid: u64,
    /// Seconds since 1970.
    pub modified: u64,
}

/// What follows a header.
#[derive(Debug, Clone, Copy)]
pub(super) enum Content<'a> {
    Folder,
    /// The caller writes this many bytes, and then calls [`pad`].
    File(u64),
    SymbolicLink(&'a [u8]),
    HardLink(&'a [u8]),
}

/// Writes the header of an entry, and before it the names that do not fit into it.
pub(super) fn begin_entry(
    out: &mut impl Write,
    path: &[u8],
    attributes: Attributes,
    content: Content<'_>,
) -> io::Result<()> {
    let (kind, size, target) = match content {
        Content::Folder => (EntryType::Directory, 0, &[][..]),
        Content::File(size) => (EntryType::Regular, size, &[][..]),
        Content::SymbolicLink(target) => (EntryType::Symlink, 0, target),
        Content::HardLink(target) => (EntryType::Link, 0, target),
    };
    for (kind, name) in [(EntryType::GNULongName, path), (EntryType::GNULongLink, target)] {
        if name.len() > NAME_BYTES {
            let size = name.len() as u64 + 1;
            out.write_all(header(kind, b"././@LongLink", b"", size, attributes).as_bytes())?;
            out.write_all(&[name, b"\0"].concat())?;
            pad(out, size)?;
        }
    }
    out.write_all(header(kind, path, target, size, attributes).as_bytes())
}

fn header(kind: EntryType, path: &[u8], target: &[u8], size: u64, of: Attributes) -> Header {
    let mut header = Header::new_gnu();
    let fields = header.as_old_mut();
    for (field, name) in [(&mut fields.name, path), (&mut fields.linkname, target)] {
        let length = name.len().min(NAME_BYTES);
        field[..length].copy_from_slice(&name[..length]);
    }
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(of.mode);
    header.set_uid(of.uid);
    header.set_gid(of.gid);
    header.set_mtime(of.modified);
    header.set_cksum();
    header
}

/// Fills the last block of a content of `size` bytes.
pub(super) fn pad(out: &mut impl Write, size: u64) -> io::Result<()> {
    out.write_all(&[0; BLOCK_BYTES as usize][..(size.wrapping_neg() % BLOCK_BYTES) as usize])
}

/// Marks the end of the archive.
pub(super) fn end(out: &mut impl Write) -> io::Result<()> {
    out.write_all(&[0; 2 * BLOCK_BYTES as usize])
}

/// The bits of `mode` that are kept. A program must not run as its owner, who may be another user
/// after a restore. On a directory, the group's bit only decides the group of new files.
pub(super) fn kept_mode(mode: u32, is_folder: bool) -> u32 {
    mode & if is_folder { 0o3777 } else { 0o777 }
}
