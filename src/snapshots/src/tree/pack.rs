//! Reads directories into a tar file. It runs as root while a hostile service may swap any entry
//! for another. So each entry is opened once, without following links and without access to its
//! content, and everything else is learned from that descriptor.

use std::{
    collections::{BTreeSet, HashMap},
    ffi::{CString, OsStr},
    fs::{File, Metadata},
    io::{self, Read as _, Write},
    os::{
        fd::AsRawFd as _,
        unix::{
            ffi::OsStrExt as _,
            fs::{MetadataExt as _, OpenOptionsExt as _},
        },
    },
    path::{Path, PathBuf},
};

use nix::{
    dir::Dir,
    errno::Errno,
    fcntl::{OFlag, OpenHow, ResolveFlag, open, openat, openat2, readlinkat},
    sys::stat::{Mode, fstat},
};
use swell_artifacts::tree::check_path;

use super::{
    archive::{self, Attributes, Content, HOLE_BYTES_MAX, kept_mode},
    names::{Owners, at, stored},
};

/// The memory for the names in the directories that are being read. It fits a million names.
const LISTED_BYTES_MAX: usize = 64 << 20;

/// The memory for the paths of files with several links. Further ones are stored as copies.
const LINKED_BYTES_MAX: usize = 16 << 20;

/// What keeping a name costs besides its bytes.
const NAME_COST_BYTES: usize = 48;

const BUFFER_BYTES: usize = 256 << 10;

/// How a directory is read.
#[derive(Clone, Copy)]
pub struct Options<'a> {
    /// Whether files may vanish, grow and shrink meanwhile. A file is then cut, or padded with
    /// zeros, to the size that it had when it was opened. Otherwise such a change is an error.
    pub is_live: bool,
    /// Whether to leave out an entry and all below it, by its path relative to the directory.
    pub skip: &'a dyn Fn(&Path) -> bool,
}

/// Writes a tar file. After an error, what it has written is useless.
pub struct Packer<W> {
    out: W,
    owners: Owners,
    names: BTreeSet<String>,
}

impl<W: Write> Packer<W> {
    /// Begins a tar file of the data of `owners`.
    pub fn new(out: W, owners: Owners) -> Self {
        Self { out, owners, names: BTreeSet::new() }
    }

    /// Adds the directory `folder` under `name`. Links in the path `folder` itself are followed, so
    /// the caller must trust that path.
    pub fn add(&mut self, name: &str, folder: &Path, options: Options<'_>) -> io::Result<()> {
        if !self.names.insert(name.to_owned()) {
            return Err(io::Error::other(format!(
                "two directories in `data` have the name `{name}` in a snapshot; rename one"
            )));
        }
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let top = open(folder, flags, Mode::empty()).map_err(|errno| at(folder, errno.into()))?;
        let mut walk = Walk {
            out: &mut self.out,
            owners: self.owners,
            options,
            name: Path::new(name),
            buffer: vec![0; BUFFER_BYTES],
            linked: HashMap::new(),
            linked_bytes: 0,
            listed_bytes: 0,
            hole_bytes: 0,
        };
        walk.add(&File::from(top), Path::new(name)).map_err(|error| at(folder, error))
    }

    /// Adds a file that only the owner of `like` can read. `path` begins with the name of a
    /// directory, and must not be in the tar file yet.
    pub fn add_file(
        &mut self,
        path: impl AsRef<Path>,
        bytes: &[u8],
        like: &Metadata,
    ) -> io::Result<()> {
        let attributes = Attributes {
            mode: 0o600,
            uid: stored(like.uid()),
            gid: stored(like.gid()),
            modified: 0,
        };
        let size = bytes.len() as u64;
        archive::begin_entry(
            &mut self.out,
            checked(path.as_ref())?,
            attributes,
            Content::File(size),
        )?;
        self.out.write_all(bytes)?;
        archive::pad(&mut self.out, size)
    }

    /// Ends the tar file, and returns what it was written to.
    pub fn finish(mut self) -> io::Result<W> {
        archive::end(&mut self.out)?;
        self.out.flush()?;
        Ok(self.out)
    }
}

/// The bytes of a path that can be unpacked again. This also bounds the depth of a walk.
fn checked(path: &Path) -> io::Result<&[u8]> {
    let bytes = path.as_os_str().as_bytes();
    check_path(bytes).map_err(|why| refused(path, why))?;
    Ok(bytes)
}

fn refused(path: &Path, why: &str) -> io::Error {
    io::Error::other(format!("{path:?} cannot be part of a snapshot: {why}"))
}

/// The reading of one directory. Its paths are those in the tar file.
struct Walk<'a, W> {
    out: &'a mut W,
    owners: Owners,
    options: Options<'a>,
    name: &'a Path,
    buffer: Vec<u8>,
    /// The first path of each file with several links, by its device and inode.
    linked: HashMap<(u64, u64), PathBuf>,
    linked_bytes: usize,
    listed_bytes: usize,
    hole_bytes: u64,
}

impl<W: Write> Walk<'_, W> {
    /// Adds what `entry` refers to, unless it is a socket, a FIFO or a device.
    fn add(&mut self, entry: &File, path: &Path) -> io::Result<()> {
        let found = entry.metadata()?;
        if found.is_dir() {
            self.begin(path, &found, Content::Folder)?;
            self.add_children(entry, path)
        } else if found.is_symlink() {
            self.begin(path, &found, Content::SymbolicLink(readlinkat(entry, "")?.as_bytes()))
        } else if found.is_file() {
            self.add_file(entry, path, &found)
        } else {
            Ok(())
        }
    }

    fn begin(&mut self, path: &Path, found: &Metadata, content: Content<'_>) -> io::Result<()> {
        let attributes = Attributes {
            mode: kept_mode(found.mode(), found.is_dir()),
            uid: stored(found.uid()),
            gid: stored(found.gid()),
            modified: u64::try_from(found.mtime()).unwrap_or(0),
        };
        archive::begin_entry(self.out, checked(path)?, attributes, content)
    }

    fn add_children(&mut self, folder: &File, path: &Path) -> io::Result<()> {
        let listed_above = self.listed_bytes;
        for name in self.list(folder, path)? {
            let name = OsStr::from_bytes(name.as_bytes());
            let path = path.join(name);
            if (self.options.skip)(path.strip_prefix(self.name).unwrap_or(&path)) {
                continue;
            }
            match open_child(folder, name) {
                Ok(child) => self.add(&child, &path).map_err(|error| at(&path, error))?,
                Err(Errno::ENOENT) if self.options.is_live => {}
                Err(Errno::EXDEV) => {
                    let why = "another file system is mounted there; mount it elsewhere";
                    return Err(refused(&path, why));
                }
                Err(errno) => return Err(at(&path, errno.into())),
            }
        }
        self.listed_bytes = listed_above;
        Ok(())
    }

    /// The names in `folder`. They are sorted, so that the same files make the same chunks.
    fn list(&mut self, folder: &File, path: &Path) -> io::Result<Vec<CString>> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let entries = match Dir::openat(folder, ".", flags, Mode::empty()) {
            Err(Errno::ENOENT) if self.options.is_live => return Ok(Vec::new()),
            opened => opened?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let name = entry?.file_name().to_owned();
            self.listed_bytes += name.as_bytes().len() + NAME_COST_BYTES;
            if self.listed_bytes > LISTED_BYTES_MAX {
                let why = "it has too many entries; spread them over several directories";
                return Err(refused(path, why));
            }
            if !matches!(name.as_bytes(), b"." | b"..") {
                names.push(name);
            }
        }
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    fn add_file(&mut self, entry: &File, path: &Path, found: &Metadata) -> io::Result<()> {
        if found.nlink() > 1 {
            // A service may be able to link to a file that it cannot read. A restore would give it
            // a copy of its own.
            if !self.owners.includes(found.uid()) {
                let why = "it belongs to another user and has several hard links; remove this link";
                return Err(refused(path, why));
            }
            if let Some(first) = self.earlier_link(path, found) {
                return self.begin(path, found, Content::HardLink(first.as_os_str().as_bytes()));
            }
        }
        let holes = found.len().saturating_sub(found.blocks().saturating_mul(512));
        self.hole_bytes = self.hole_bytes.saturating_add(holes);
        if self.hole_bytes > HOLE_BYTES_MAX {
            return Err(refused(path, "the sparse files have more than 1 TiB of holes"));
        }

        // Without the flag, a service that holds a lease on the file could make this call wait.
        let file = File::options()
            .read(true)
            .custom_flags(OFlag::O_NONBLOCK.bits())
            .open(format!("/proc/self/fd/{}", entry.as_raw_fd()))?;
        self.begin(path, found, Content::File(found.len()))?;
        self.copy(&file, path, found.len())?;
        archive::pad(self.out, found.len())
    }

    /// The path under which this file was already added. Remembers `path` if there is none.
    fn earlier_link(&mut self, path: &Path, found: &Metadata) -> Option<PathBuf> {
        // In a live directory, the number of an inode may have passed to another file since.
        if self.options.is_live {
            return None;
        }
        let inode = (found.dev(), found.ino());
        let first = self.linked.get(&inode).cloned();
        if first.is_none() && self.linked_bytes < LINKED_BYTES_MAX {
            self.linked_bytes += path.as_os_str().len() + NAME_COST_BYTES;
            self.linked.insert(inode, path.to_owned());
        }
        first
    }

    /// Writes exactly `size` bytes, as the header has announced.
    fn copy(&mut self, file: &File, path: &Path, size: u64) -> io::Result<()> {
        let mut rest = file.take(size);
        loop {
            match rest.read(&mut self.buffer) {
                Ok(0) => break,
                Ok(count) => self.out.write_all(&self.buffer[..count])?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if !self.options.is_live && (rest.limit() > 0 || file.metadata()?.len() != size) {
            return Err(refused(path, "it changed while it was read"));
        }
        io::copy(&mut io::repeat(0).take(rest.limit()), self.out).map(drop)
    }
}

/// Opens an entry of `folder` only to refer to it. Fails with `EXDEV` if it is a mount point.
fn open_child(folder: &File, name: &OsStr) -> nix::Result<File> {
    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    match openat2(folder, name, OpenHow::new().flags(flags).resolve(ResolveFlag::RESOLVE_NO_XDEV)) {
        // Older kernels and some container engines refuse that call. The number of the device
        // shows all mounts but those from the same file system.
        Err(Errno::ENOSYS | Errno::EPERM) => {
            let child = openat(folder, name, flags, Mode::empty())?;
            if fstat(&child)?.st_dev != fstat(folder)?.st_dev {
                return Err(Errno::EXDEV);
            }
            Ok(child.into())
        }
        opened => opened.map(File::from),
    }
}
