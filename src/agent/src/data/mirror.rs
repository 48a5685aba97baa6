//! Copies directories that a service may be writing, in passes. Each pass brings the copy up to
//! date, so the last one, for which the service is frozen, has little left to do.
//!
//! A pass only lists the entries in memory, and keeps the contents in a flat directory. The trees
//! are built afterward, while the service runs again.
//!
//! The service controls the originals, and the agent is root. So they are read only through
//! descriptors, no link is followed, and only directories, regular files and links are copied.

use std::{
    collections::HashMap,
    ffi::{OsStr, OsString},
    fs::{self, File, Permissions},
    io,
    os::{
        fd::AsRawFd,
        unix::{
            ffi::OsStrExt,
            fs::{PermissionsExt, lchown, symlink},
        },
    },
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use nix::{
    dir::Dir,
    errno::Errno,
    fcntl::{AT_FDCWD, AtFlags, OFlag, openat, readlinkat},
    sys::{
        stat::{FileStat, Mode, SFlag, UtimensatFlags, fstat, fstatat, utimensat},
        statfs::{BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, fstatfs},
        time::TimeSpec,
    },
    unistd::geteuid,
};

use super::{
    contents::{Check, Contents},
    error::{DataError, failed},
    places::open_real,
};
use swell_sandbox::live_file::may_have_writers;

/// The most levels of directories.
const DEPTH_MAX: usize = 256;
/// The most memory for the list of entries, which is enough for half a million files.
const LIST_BYTES_MAX: usize = 160 << 20;
/// What an entry takes in memory besides its names.
const ENTRY_BYTES: usize = 280;
/// The most bytes in the holes of files. They cost a service nothing, and are read as zeros.
const HOLE_BYTES_MAX: u64 = 1 << 40;
/// A write within this time after the last one may leave a file's ctime as it is.
const CLOCK_STEP: Duration = Duration::from_secs(2);

/// What the processes that use the originals do during a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Writers {
    Running,
    /// They are frozen, or there are none. Only such a pass makes the copy complete.
    Still,
}

/// The copy of some directories.
pub(super) struct Mirror {
    originals: Vec<PathBuf>,
    contents: Contents,
    copies: HashMap<FileId, Copy>,
    /// The result of the last pass. A directory comes before its entries.
    entries: Vec<Entry>,
    list_bytes: usize,
    hole_bytes: u64,
    passes: u32,
}

/// The device and the inode of an original.
type FileId = (u64, u64);

/// The copy of one file's contents.
struct Copy {
    number: u64,
    /// The ctime and the size that prove, for as long as the original has them, that the copy is
    /// equal to it. None if they prove nothing.
    proof: Option<Stamp>,
    /// The last pass that has seen the original.
    pass: u32,
}

type Stamp = (TimeSpec, i64);

struct Entry {
    /// 0 for one of the originals.
    depth: usize,
    name: OsString,
    kind: Kind,
    mode: u32,
    uid: u32,
    gid: u32,
    modified: TimeSpec,
}

enum Kind {
    Folder,
    /// The number of its contents.
    File(u64),
    Link(OsString),
}

/// What a walk does with regular files.
enum Visit<'v> {
    /// Adds up the bytes that they take on the disk.
    Measure(&'v mut u64),
    Update(Writers),
}

impl Mirror {
    /// Prepares to copy the directories at the real paths `originals`. The contents are kept in the
    /// new directory `store`.
    pub fn new(originals: Vec<PathBuf>, store: PathBuf) -> Result<Self, DataError> {
        Ok(Self {
            originals,
            contents: Contents::create(store)?,
            copies: HashMap::new(),
            entries: Vec::new(),
            list_bytes: 0,
            hole_bytes: 0,
            passes: 0,
        })
    }

    /// Fails if a whole copy would not fit on the disk.
    pub fn check_room(&mut self, check: Check<'_>) -> Result<(), DataError> {
        let mut bytes = 0;
        self.walk(&mut Visit::Measure(&mut bytes), check)?;
        self.contents.check_room_for(&self.originals, bytes)
    }

    /// Brings the copy up to date. Ends early when `check` fails, and can then be repeated.
    pub fn pass(&mut self, writers: Writers, check: Check<'_>) -> Result<(), DataError> {
        self.passes += 1;
        self.walk(&mut Visit::Update(writers), check)?;
        if writers == Writers::Running {
            self.forget_deleted();
        }
        Ok(())
    }

    /// Creates the directories `copies`, one for each original, as the last pass has seen them.
    /// They must be on the file system of the store, where only the agent can reach them.
    pub fn build(self, copies: &[PathBuf], check: Check<'_>) -> Result<(), DataError> {
        let mut tops = copies.iter();
        // A directory gets its mode and its time only after its entries.
        let mut open: Vec<(PathBuf, &Entry)> = Vec::new();
        for entry in &self.entries {
            check()?;
            close_folders(&mut open, entry.depth)?;
            let path = match open.last() {
                Some((parent, _)) => parent.join(&entry.name),
                None => tops.next().cloned().unwrap_or_default(),
            };
            self.create(entry, &path).map_err(failed("create", &path))?;
            if matches!(entry.kind, Kind::Folder) {
                open.push((path, entry));
            }
        }
        close_folders(&mut open, 0)?;
        self.contents.remove_all()
    }

    fn create(&self, entry: &Entry, path: &Path) -> io::Result<()> {
        match &entry.kind {
            Kind::Folder => return fs::create_dir(path),
            Kind::File(number) => fs::hard_link(self.contents.path(*number), path)?,
            Kind::Link(to) => symlink(to, path)?,
        }
        entry.give_attributes(path)
    }

    fn forget_deleted(&mut self) {
        for (_, copy) in self.copies.extract_if(|_, copy| copy.pass != self.passes) {
            self.contents.remove(copy.number);
        }
    }

    fn walk(&mut self, visit: &mut Visit<'_>, check: Check<'_>) -> Result<(), DataError> {
        self.entries.clear();
        self.list_bytes = 0;
        self.hole_bytes = 0;
        for path in self.originals.clone() {
            let folder = open_real(&path).map_err(failed("open", &path))?;
            self.walk_folder(&folder, &path, 0, visit, check)?;
        }
        Ok(())
    }

    /// `path` is only for names and messages.
    fn walk_folder(
        &mut self,
        folder: &File,
        path: &Path,
        depth: usize,
        visit: &mut Visit<'_>,
        check: Check<'_>,
    ) -> Result<(), DataError> {
        if depth > DEPTH_MAX {
            return Err(too_large(&format!("more than {DEPTH_MAX} levels of directories")));
        }
        self.list(path, depth, Kind::Folder, &fstat(folder).map_err(failed("read", path))?)?;

        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let names = Dir::openat(folder, ".", flags, Mode::empty()).map_err(failed("read", path))?;
        for name in names {
            check()?;
            let name = name.map_err(failed("read", path))?;
            let name = OsStr::from_bytes(name.file_name().to_bytes());
            let path = path.join(name);
            if name != "." && name != ".." {
                self.walk_entry(folder, &path, depth + 1, visit, check)?;
            }
        }
        Ok(())
    }

    fn walk_entry(
        &mut self,
        folder: &File,
        path: &Path,
        depth: usize,
        visit: &mut Visit<'_>,
        check: Check<'_>,
    ) -> Result<(), DataError> {
        let name = path.file_name().unwrap_or_default();
        let is_still = matches!(visit, Visit::Update(Writers::Still));
        let found = fstatat(folder, name, AtFlags::AT_SYMLINK_NOFOLLOW);
        let Some(stat) = unless_changed(found, is_still, path)? else { return Ok(()) };

        let kind = match (type_of(&stat), &mut *visit) {
            (SFlag::S_IFDIR, _) => {
                let opened = open_entry(folder, name, OFlag::O_DIRECTORY);
                let Some(inner) = unless_changed(opened, is_still, path)? else { return Ok(()) };
                return self.walk_folder(&inner, path, depth, visit, check);
            }
            (SFlag::S_IFLNK, _) => {
                unless_changed(readlinkat(folder, name), is_still, path)?.map(Kind::Link)
            }
            (SFlag::S_IFREG, Visit::Measure(bytes)) => {
                **bytes = bytes.saturating_add(bytes_on_disk(&stat));
                Some(Kind::File(0))
            }
            (SFlag::S_IFREG, Visit::Update(writers)) => {
                self.copy_of(folder, path, &stat, *writers, check)?.map(Kind::File)
            }
            _ => None,
        };
        kind.map_or(Ok(()), |kind| self.list(path, depth, kind, &stat))
    }

    /// Brings the copy of a file in `folder` up to date, and returns its number.
    fn copy_of(
        &mut self,
        folder: &File,
        path: &Path,
        stat: &FileStat,
        writers: Writers,
        check: Check<'_>,
    ) -> Result<Option<u64>, DataError> {
        if let Some(number) = self.proven_copy(stat) {
            return Ok(Some(number));
        }
        let opened = open_file(folder, path.file_name().unwrap_or_default());
        let file = unless_changed(opened, writers == Writers::Still, path)?;
        let updated = file.map(|file| self.update(&file, writers, check));
        updated.transpose().map_err(failed("copy", path))
    }

    fn list(
        &mut self,
        path: &Path,
        depth: usize,
        kind: Kind,
        stat: &FileStat,
    ) -> Result<(), DataError> {
        let name = path.file_name().unwrap_or_default().to_owned();
        let link_bytes = if let Kind::Link(to) = &kind { to.len() } else { 0 };
        self.list_bytes += ENTRY_BYTES + name.len() + link_bytes;
        if self.list_bytes > LIST_BYTES_MAX {
            return Err(too_large(&format!("more than {} files", self.entries.len())));
        }
        self.entries.push(Entry {
            depth,
            name,
            kind,
            mode: stat.st_mode & 0o7777,
            uid: stat.st_uid,
            gid: stat.st_gid,
            modified: TimeSpec::new(stat.st_mtime, stat.st_mtime_nsec),
        });
        Ok(())
    }

    /// The number of the file's copy, if that needs no update.
    fn proven_copy(&mut self, stat: &FileStat) -> Option<u64> {
        let copy = self.copies.get_mut(&(stat.st_dev, stat.st_ino))?;
        // The same pass meets a file again under each of its hard links.
        if copy.pass != self.passes && copy.proof != Some(stamp_of(stat)) {
            return None;
        }
        copy.pass = self.passes;
        Some(copy.number)
    }

    /// Makes the copy of `original` equal to it, and returns its number.
    fn update(&mut self, original: &File, writers: Writers, check: Check<'_>) -> io::Result<u64> {
        let stat = fstat(original)?;
        let holes = stat.st_size.unsigned_abs().saturating_sub(bytes_on_disk(&stat));
        self.hole_bytes = self.hole_bytes.saturating_add(holes);
        if self.hole_bytes > HOLE_BYTES_MAX {
            return Err(too_large("more than 1 TiB of holes in sparse files").into());
        }

        let proof = proof_of(original, &stat);
        let copy = self.copies.entry((stat.st_dev, stat.st_ino)).or_insert_with(|| Copy {
            number: self.contents.next_number(),
            proof: None,
            pass: 0,
        });

        // An update that ends early must leave no proof behind.
        copy.proof = None;
        if writers == Writers::Running {
            self.contents.prepare(original, copy.number, proof.is_some(), check)?;
        } else {
            self.contents.update(original, copy.number, check)?;
        }
        *copy = Copy { number: copy.number, proof, pass: self.passes };
        Ok(copy.number)
    }
}

/// The stamp of `file`, if every write from now on will change it.
///
/// A write through a mapping changes the ctime only when it makes a clean page dirty, and a long
/// write(2) only at its beginning. So a file that has a writer now may change without a trace, even
/// if that writer is gone by the next pass. Any later writer has to open the file first, and its
/// first write sets the ctime. That shows unless the clock of the file system has not moved on. In
/// memory or over a network, not even that is certain.
fn proof_of(file: &File, stat: &FileStat) -> Option<Stamp> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    let stamp = stamp_of(stat);
    let is_old = stamp.0 < TimeSpec::from(now.saturating_sub(CLOCK_STEP));
    let kind = fstatfs(file).ok()?.filesystem_type();
    let is_exact = [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC].contains(&kind);
    (is_old && is_exact && !may_have_writers(file)).then_some(stamp)
}

fn stamp_of(stat: &FileStat) -> Stamp {
    (TimeSpec::new(stat.st_ctime, stat.st_ctime_nsec), stat.st_size)
}

fn bytes_on_disk(stat: &FileStat) -> u64 {
    stat.st_blocks.unsigned_abs().saturating_mul(512)
}

fn type_of(stat: &FileStat) -> SFlag {
    SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT
}

/// Refers to an entry without opening it for reading.
fn open_entry(folder: &File, name: &OsStr, flags: OFlag) -> nix::Result<File> {
    let flags = flags | OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    openat(folder, name, flags, Mode::empty()).map(File::from)
}

/// Opens a regular file. Opening a device can have effects, so the type is checked before that.
fn open_file(folder: &File, name: &OsStr) -> nix::Result<File> {
    let entry = open_entry(folder, name, OFlag::empty())?;
    if type_of(&fstat(&entry)?) != SFlag::S_IFREG {
        return Err(Errno::EINVAL);
    }
    // Without O_NONBLOCK, a lease of the service would hold this up.
    let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    let itself = format!("/proc/self/fd/{}", entry.as_raw_fd());
    openat(AT_FDCWD, itself.as_str(), flags, Mode::empty()).map(File::from)
}

/// None if a running service has removed or replaced the entry. The next pass will see the result.
fn unless_changed<T>(
    result: nix::Result<T>,
    is_still: bool,
    path: &Path,
) -> Result<Option<T>, DataError> {
    use Errno::{EAGAIN, EINVAL, ELOOP, ENOENT, ENOTDIR};
    match result {
        Err(ENOENT | ENOTDIR | ELOOP | EINVAL | EAGAIN) if !is_still => Ok(None),
        result => result.map(Some).map_err(failed("read", path)),
    }
}

fn too_large(what: &str) -> DataError {
    DataError::other(format!(
        "the data has {what}, which is too much for a snapshot; set `backup.command` to a dump, or \
         `backup = false`"
    ))
}

/// Finishes the directories from `depth` on, which will get no more entries.
fn close_folders(open: &mut Vec<(PathBuf, &Entry)>, depth: usize) -> Result<(), DataError> {
    for (path, folder) in open.drain(depth..).rev() {
        folder.give_attributes(&path).map_err(failed("create", &path))?;
    }
    Ok(())
}

impl Entry {
    fn give_attributes(&self, path: &Path) -> io::Result<()> {
        if geteuid().is_root() {
            lchown(path, Some(self.uid), Some(self.gid))?;
        }
        if !matches!(self.kind, Kind::Link(_)) {
            fs::set_permissions(path, Permissions::from_mode(self.mode))?;
        }
        let flags = UtimensatFlags::NoFollowSymlink;
        Ok(utimensat(AT_FDCWD, path, &self.modified, &self.modified, flags)?)
    }
}
