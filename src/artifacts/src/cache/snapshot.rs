//! Serializes selected paths of a workspace into one stream, and extracts such a stream. Blocking.
//! Both the tree and the stream are untrusted, so no link is followed. Extraction creates only
//! directories, regular files and symbolic links, without owners, special mode bits or attributes.
//!
//! Unlike an artifact, a snapshot keeps modification times, which build tools use to decide what is
//! up to date. It also keeps links to any target, which a Python environment needs. All names and
//! times come first in the stream, followed by all contents. Files that were rewritten with the
//! same content therefore produce the same chunks.

use std::{
    collections::{BTreeMap, btree_map},
    fs::File,
    io::{self, Cursor, Read, Take},
    os::{fd::AsFd, unix::ffi::OsStringExt},
    path::Path,
};

use nix::{
    dir::Dir,
    errno::Errno,
    fcntl::{AtFlags, OFlag, openat, readlinkat},
    sys::{
        stat::{Mode, SFlag, fchmod, fstatat, futimens, mkdirat},
        time::TimeSpec,
    },
    unistd::symlinkat,
};
use serde::{Deserialize, Serialize};

use crate::tree::{ENTRIES_MAX, NAMES_BYTES_MAX, Root, check_path};
use swell_values::units::ByteSize;

/// Minimum disk space that an entry takes, in bytes.
const BLOCK_BYTES: u64 = 4096;

/// Upper bound on the bytes that the encoding adds to the names of an entry.
const ENTRY_BYTES: u64 = 64;

#[derive(Debug, Serialize, Deserialize)]
enum Entry {
    Folder,
    File { size: u64, mode: u32, modified: (i64, i64) },
    Link(Vec<u8>),
}

/// A bounded list of entries, sorted by path so that each directory precedes its contents.
#[derive(Default)]
struct Listing {
    entries: BTreeMap<Vec<u8>, Entry>,
    disk_bytes: u64,
    disk_bytes_max: u64,
    names_bytes: u64,
}

impl Listing {
    fn add(&mut self, path: Vec<u8>, entry: Entry) -> io::Result<()> {
        check_path(&path)
            .map_err(|why| io::Error::other(format!("a path cannot be cached: {why}")))?;
        let (size, target) = match &entry {
            Entry::Folder => (0, 0),
            Entry::File { size, .. } => (*size, 0),
            Entry::Link(target) => (0, target.len()),
        };
        let names_bytes = (path.len() + target) as u64 + ENTRY_BYTES;
        let btree_map::Entry::Vacant(place) = self.entries.entry(path) else { return Ok(()) };
        place.insert(entry);
        self.names_bytes += names_bytes;
        self.disk_bytes = self
            .disk_bytes
            .saturating_add(size.max(1).div_ceil(BLOCK_BYTES).saturating_mul(BLOCK_BYTES));
        if self.disk_bytes > self.disk_bytes_max {
            return Err(io::Error::other(format!(
                "the cache takes more than {}; raise `build.disk`",
                ByteSize(self.disk_bytes_max)
            )));
        }

        if self.entries.len() as u64 > ENTRIES_MAX || self.names_bytes > NAMES_BYTES_MAX {
            return Err(io::Error::other(format!(
                "the cache has more than {ENTRIES_MAX} files, or their names are too long"
            )));
        }
        Ok(())
    }

    /// Adds the entry at `path`, and returns whether it is a directory.
    fn visit(&mut self, root: &mut Root, path: &[u8]) -> io::Result<bool> {
        let Some((folder, name)) = unless_absent(root.parent(path))? else { return Ok(false) };
        let Some(stat) =
            unless_absent(fstatat(folder.as_fd(), name, AtFlags::AT_SYMLINK_NOFOLLOW))?
        else {
            return Ok(false);
        };
        let kind = SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT;
        let entry = match kind {
            SFlag::S_IFDIR => Entry::Folder,
            SFlag::S_IFREG => Entry::File {
                size: stat.st_size as u64,
                mode: stat.st_mode,
                modified: (stat.st_mtime, stat.st_mtime_nsec),
            },
            SFlag::S_IFLNK => Entry::Link(readlinkat(folder.as_fd(), name)?.into_vec()),
            _ => return Ok(false),
        };
        self.add(path.to_vec(), entry)?;
        Ok(kind == SFlag::S_IFDIR)
    }

    fn add_tree(&mut self, root: &mut Root, top: &str) -> io::Result<()> {
        let mut folders =
            Vec::from_iter(self.visit(root, top.as_bytes())?.then(|| top.as_bytes().to_vec()));
        if self.entries.contains_key(top.as_bytes()) {
            top.match_indices('/')
                .try_for_each(|(slash, _)| self.add(top[..slash].into(), Entry::Folder))?;
        }

        while let Some(folder) = folders.pop() {
            for found in Dir::openat(
                root.folder(&folder)?.as_fd(),
                ".",
                OFlag::O_RDONLY | OFlag::O_CLOEXEC,
                Mode::empty(),
            )? {
                let found = found?;
                let name = found.file_name().to_bytes();
                let path = [&folder[..], &b"/"[..], name].concat();
                if !matches!(name, b"." | b"..") && self.visit(root, &path)? {
                    folders.push(path);
                }
            }
        }
        Ok(())
    }
}

/// Returns `None` if the path does not exist or can only be reached through a link.
fn unless_absent<T>(result: Result<T, impl Into<io::Error>>) -> io::Result<Option<T>> {
    match result.map_err(Into::<io::Error>::into) {
        Err(error)
            if matches!(
                error.raw_os_error().map(Errno::from_raw),
                Some(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP)
            ) =>
        {
            Ok(None)
        }
        other => other.map(Some),
    }
}

/// The stream of selected paths under a directory. The directory must not change while the stream
/// is read.
pub struct Snapshot {
    /// Disk space of the files, in bytes. Sparse files and hard links count as if they were written
    /// out in full. Zero if none of the paths exists.
    pub disk_bytes: u64,
    root: Root,
    head: Cursor<Vec<u8>>,
    entries: btree_map::IntoIter<Vec<u8>, Entry>,
    file: Option<Take<File>>,
}

impl Snapshot {
    /// Lists `paths` below `folder`. Fails if they take more than `disk_bytes_max`.
    pub fn of(folder: &Path, paths: &[String], disk_bytes_max: u64) -> io::Result<Self> {
        let mut root = Root::open(folder)?;
        let mut listing = Listing { disk_bytes_max, ..Listing::default() };
        paths.iter().try_for_each(|path| listing.add_tree(&mut root, path))?;
        let mut head = Vec::new();
        for entry in listing.entries.iter().map(Some).chain([None]) {
            rmp_serde::encode::write(&mut head, &entry).map_err(io::Error::other)?;
        }

        Ok(Self {
            disk_bytes: listing.disk_bytes,
            root,
            head: Cursor::new(head),
            entries: listing.entries.into_iter(),
            file: None,
        })
    }
}

impl Read for Snapshot {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = match &mut self.file {
                Some(file) => file.read(buffer)?,
                None => self.head.read(buffer)?,
            };
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            if self.file.as_ref().is_some_and(|file| file.limit() > 0) {
                return Err(io::Error::other("a file changed while it was read"));
            }
            let Some((path, entry)) = self.entries.next() else { return Ok(0) };
            if let Entry::File { size, .. } = entry {
                let (folder, name) = self.root.parent(&path)?;
                let flags =
                    OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
                self.file = Some(
                    File::from(openat(folder.as_fd(), name, flags, Mode::empty())?).take(size),
                );
            }
        }
    }
}

/// Extracts the stream of a [`Snapshot`] into `folder`. Existing entries take precedence and are
/// not overwritten.
pub fn extract(stream: impl Read, folder: &Path, disk_bytes_max: u64) -> io::Result<()> {
    let mut root = Root::open(folder)?;
    let mut listing = Listing { disk_bytes_max, ..Listing::default() };
    let mut stream = io::BufReader::with_capacity(1 << 20, stream);
    // Each byte of a name is encoded in at most two bytes.
    let mut head = stream.by_ref().take(2 * NAMES_BYTES_MAX);
    while let Some((path, entry)) =
        rmp_serde::from_read::<_, Option<(Vec<u8>, Entry)>>(&mut head).map_err(io::Error::other)?
    {
        listing.add(path, entry)?;
    }

    for (path, entry) in listing.entries {
        let mut content =
            stream.by_ref().take(if let Entry::File { size, .. } = entry { size } else { 0 });
        match unless_absent(create(&mut root, &path, entry, &mut content)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => io::copy(&mut content, &mut io::sink())?,
        };
        if content.limit() > 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

fn create(root: &mut Root, path: &[u8], entry: Entry, content: &mut impl Read) -> io::Result<()> {
    let (folder, name) = root.parent(path)?;
    match entry {
        Entry::Folder => {
            mkdirat(folder.as_fd(), name, Mode::S_IRWXU)?;
            fchmod(root.folder(path)?.as_fd(), Mode::from_bits_truncate(0o755))?;
        }
        Entry::Link(target) => symlinkat(target.as_slice(), folder.as_fd(), name)?,
        Entry::File { mode, modified: (seconds, nanoseconds), .. } => {
            let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
            let mut file = File::from(openat(folder.as_fd(), name, flags, Mode::S_IRUSR)?);
            io::copy(content, &mut file)?;
            fchmod(&file, Mode::from_bits_truncate(mode & 0o777))?;
            let modified = TimeSpec::new(seconds, nanoseconds);
            futimens(&file, &modified, &modified)?;
        }
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{
        fs,
        os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    };

    use super::*;
    use crate::cache::objects::{chunks, joined};
    use swell_values::digest::Digest;

    #[test]
    fn snapshot_keeps_times_and_links_follows_none_and_replaces_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        for path in
            ["from/a/deps/old", "from/a/deps/tool", "from/a/source", "to/a/deps/old", "outside/key"]
        {
            fs::create_dir_all(at(path).parent().unwrap()).unwrap();
            fs::write(at(path), path).unwrap();
        }

        fs::set_permissions(at("from/a/deps/tool"), fs::Permissions::from_mode(0o4755)).unwrap();
        symlink(at("outside"), at("from/a/deps/link")).unwrap();
        symlink(at("outside"), at("from/b")).unwrap();
        nix::unistd::mkfifo(&at("from/a/deps/pipe"), Mode::S_IRWXU).unwrap();

        let paths = ["a/deps", "a/deps/tool", "b/key", "none"].map(String::from);
        let snapshot = Snapshot::of(&at("from"), &paths, 5 * BLOCK_BYTES).unwrap();
        extract(joined(chunks(Digest::default(), snapshot)), &at("to"), 5 * BLOCK_BYTES).unwrap();
        assert_eq!(walkdir::WalkDir::new(at("to")).min_depth(1).into_iter().count(), 5);
        assert_eq!(fs::read_to_string(at("to/a/deps/old")).unwrap(), "to/a/deps/old");
        assert_eq!(fs::read_to_string(at("to/a/deps/tool")).unwrap(), "from/a/deps/tool");
        assert_eq!(fs::read_link(at("to/a/deps/link")).unwrap(), at("outside"));

        let [from, to] =
            ["from/a/deps/tool", "to/a/deps/tool"].map(|path| at(path).metadata().unwrap());
        assert_eq!(to.mode() & 0o7777, 0o755);
        assert_eq!(to.modified().unwrap(), from.modified().unwrap());
        File::create(at("from/a/deps/holes")).unwrap().set_len(1 << 40).unwrap();
        assert!(Snapshot::of(&at("from"), &paths, 1 << 30).is_err());
    }

    #[test]
    fn hostile_stream_writes_nothing_outside_and_nothing_beyond_its_bound() {
        let outside = tempfile::tempdir().unwrap();
        let extracts = |entries: Vec<(&str, Entry)>| {
            let entries = entries
                .into_iter()
                .map(|(path, entry)| Some((path.as_bytes().to_vec(), entry)))
                .chain([None]);
            let stream: Vec<u8> =
                entries.flat_map(|entry| rmp_serde::to_vec(&entry).unwrap()).collect();
            extract(&stream[..], tempfile::tempdir_in(outside.path()).unwrap().path(), 1 << 20)
                .is_ok()
        };

        let file = |size| Entry::File { size, mode: 0o644, modified: (0, 0) };
        assert!(extracts(vec![
            ("up", Entry::Link(b"..".to_vec())),
            ("up/file", file(0)),
            ("up/folder", Entry::Folder)
        ]));

        for entry in [("../file", file(0)), ("huge", file(u64::MAX)), ("cut", file(1))] {
            assert!(!extracts(vec![entry]));
        }
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }
}
