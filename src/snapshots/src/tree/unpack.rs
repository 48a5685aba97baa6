//! Writes the entries of a hostile tar file to disk. Each directory is entered by its descriptor,
//! one name at a time and never through a link, and no entry replaces another.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    fs::{File, Permissions},
    io::{self, Read},
    os::unix::{
        ffi::OsStrExt as _,
        fs::{FileExt as _, PermissionsExt as _, fchown},
    },
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    fcntl::{AtFlags, OFlag, openat},
    sys::{
        stat::{Mode, UtimensatFlags, futimens, mkdirat, utimensat},
        time::TimeSpec,
    },
    unistd::{fchownat, linkat, symlinkat, syncfs},
};
use swell_artifacts::{image::entries::Entry, tree::Root};

use super::{
    archive::Attributes,
    check::{self, Checked, Node, refused},
    names::{OWN, Owners, at},
};

/// The unit in which zeros become holes, and the least space that an entry takes.
const BLOCK_BYTES: usize = 4096;
const BUFFER_BYTES: usize = 1 << 20;

/// The space that is asked for at a time.
const SPACE_STEP_BYTES: u64 = 8 << 20;

/// Unpacks `tar` into `folders`, which are empty directories by their names, and syncs them. One
/// that the tar file lacks stays empty. Without `owners`, the files belong to this process's user.
///
/// `check_space` is called with a number of bytes before that many more are written. After an
/// error, the directories hold a part of the files.
pub fn unpack(
    tar: impl Read,
    folders: &BTreeMap<String, PathBuf>,
    owners: Option<Owners>,
    check_space: &dyn Fn(u64) -> io::Result<()>,
) -> io::Result<()> {
    let mut trees = BTreeMap::new();
    for (name, folder) in folders {
        trees.insert(name.as_str(), Tree::open(folder, owners).map_err(|error| at(folder, error))?);
    }
    let mut disk = Disk { check_space, allowed: 0, buffer: Vec::with_capacity(BUFFER_BYTES) };
    check::for_each(tar, &Vec::from_iter(trees.keys().copied()), |checked, entry| {
        let tree = trees.get_mut(checked.place.name).ok_or(io::ErrorKind::NotFound)?;
        tree.add(&checked, entry, &mut disk).map_err(|error| explain(&checked, error))
    })?;
    trees.into_values().try_for_each(Tree::finish)
}

/// Puts the errors that a tar file causes by itself into words.
fn explain(checked: &Checked<'_>, error: io::Error) -> io::Error {
    let why = match error.raw_os_error().map(Errno::from_raw) {
        Some(Errno::EEXIST) => "appears twice",
        Some(Errno::ENOTDIR | Errno::ELOOP) => "leads through a link or a file",
        _ => return error,
    };
    refused(&Path::new(checked.place.name).join(&checked.place.inside), why)
}

/// An open directory. It gets its attributes when it is left, because adding entries changes its
/// time, and may need permissions that it will not have.
struct Level {
    name: OsString,
    folder: File,
    attributes: Option<Attributes>,
}

/// One directory of the volume.
struct Tree {
    owners: Option<Owners>,
    /// Finds the targets of hard links.
    root: Root,
    top: Level,
    /// The directories between `top` and the latest entry.
    below: Vec<Level>,
}

impl Tree {
    fn open(path: &Path, owners: Option<Owners>) -> io::Result<Self> {
        let top = Level { name: OsString::new(), folder: File::open(path)?, attributes: None };
        give(&top.folder, owners, OWN, OWN)?;
        Ok(Self { owners, root: Root::open(path)?, top, below: Vec::new() })
    }

    fn innermost(&mut self) -> &mut Level {
        self.below.last_mut().unwrap_or(&mut self.top)
    }

    fn add(
        &mut self,
        checked: &Checked<'_>,
        entry: &mut Entry<'_>,
        disk: &mut Disk<'_>,
    ) -> io::Result<()> {
        let Checked { place, node, attributes } = checked;
        let name = place.inside.file_name().unwrap_or_default();
        let parent = place.inside.parent().unwrap_or(&place.inside);
        self.enter(if matches!(node, Node::Folder) { &place.inside } else { parent }, disk)?;
        disk.take(BLOCK_BYTES)?;

        let owners = self.owners;
        match node {
            Node::Folder => self.innermost().attributes = Some(*attributes),
            Node::File => {
                let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
                let file =
                    File::from(openat(&self.innermost().folder, name, flags, Mode::S_IRUSR)?);
                disk.fill(&file, entry)?;
                apply(&file, owners, *attributes)?;
            }
            Node::SymbolicLink(target) => {
                make_link(&self.innermost().folder, name, target, owners, *attributes)?;
            }
            Node::HardLink(target) => {
                let (from, first) = self.root.parent(target.inside.as_os_str().as_bytes())?;
                linkat(&*from, first, &self.innermost().folder, name, AtFlags::empty())?;
            }
        }
        Ok(())
    }

    /// Makes the directory at `path` the innermost one. Creates what is missing of it.
    fn enter(&mut self, path: &Path, disk: &mut Disk<'_>) -> io::Result<()> {
        let shared =
            self.below.iter().zip(path).take_while(|(level, name)| level.name == *name).count();
        self.leave(shared)?;
        for name in path.iter().skip(shared) {
            disk.take(BLOCK_BYTES)?;
            let parent = &self.innermost().folder;
            let is_new = match mkdirat(parent, name, Mode::S_IRWXU) {
                Err(Errno::EEXIST) => false,
                made => made.map(|()| true)?,
            };
            let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
            let folder = File::from(openat(parent, name, flags, Mode::empty())?);
            if is_new {
                give(&folder, self.owners, OWN, OWN)?;
            }
            self.below.push(Level { name: name.to_owned(), folder, attributes: None });
        }
        Ok(())
    }

    /// Closes all but the outer `kept` directories below the top.
    fn leave(&mut self, kept: usize) -> io::Result<()> {
        let owners = self.owners;
        self.below.drain(kept..).rev().try_for_each(|level| level.complete(owners))
    }

    fn finish(mut self) -> io::Result<()> {
        self.leave(0)?;
        self.top.complete(self.owners)?;
        Ok(syncfs(&self.top.folder)?)
    }
}

impl Level {
    fn complete(&self, owners: Option<Owners>) -> io::Result<()> {
        self.attributes.map_or(Ok(()), |attributes| apply(&self.folder, owners, attributes))
    }
}

fn give(file: &File, owners: Option<Owners>, uid: u64, gid: u64) -> io::Result<()> {
    let Some((uid, gid)) = owners.map(|owners| owners.on_disk(uid, gid)) else { return Ok(()) };
    fchown(file, Some(uid), Some(gid))
}

fn apply(file: &File, owners: Option<Owners>, attributes: Attributes) -> io::Result<()> {
    give(file, owners, attributes.uid, attributes.gid)?;
    file.set_permissions(Permissions::from_mode(attributes.mode))?;
    let time = time_of(attributes);
    Ok(futimens(file, &time, &time)?)
}

fn time_of(attributes: Attributes) -> TimeSpec {
    TimeSpec::new(attributes.modified.try_into().unwrap_or(0), 0)
}

fn make_link(
    folder: &File,
    name: &OsStr,
    target: &Path,
    owners: Option<Owners>,
    attributes: Attributes,
) -> nix::Result<()> {
    symlinkat(target, folder, name)?;
    if let Some((uid, gid)) = owners.map(|owners| owners.on_disk(attributes.uid, attributes.gid)) {
        fchownat(folder, name, Some(uid.into()), Some(gid.into()), AtFlags::AT_SYMLINK_NOFOLLOW)?;
    }
    let time = time_of(attributes);
    utimensat(folder, name, &time, &time, UtimensatFlags::NoFollowSymlink)
}

/// Writes the contents of files, and asks for the space first.
struct Disk<'a> {
    check_space: &'a dyn Fn(u64) -> io::Result<()>,
    /// The bytes that may be written before the next check.
    allowed: u64,
    buffer: Vec<u8>,
}

impl Disk<'_> {
    fn take(&mut self, bytes: usize) -> io::Result<()> {
        if self.allowed < bytes as u64 {
            (self.check_space)(SPACE_STEP_BYTES)?;
            self.allowed = SPACE_STEP_BYTES;
        }
        self.allowed -= bytes as u64;
        Ok(())
    }

    /// Copies the content of `entry` into the empty `file`. Blocks of zeros become holes.
    fn fill(&mut self, file: &File, entry: &mut Entry<'_>) -> io::Result<()> {
        let mut offset = 0;
        while offset < entry.size() {
            self.buffer.clear();
            if entry.by_ref().take(BUFFER_BYTES as u64).read_to_end(&mut self.buffer)? == 0 {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "the tar file is cut short",
                ));
            }
            self.write_buffer(file, offset)?;
            offset += self.buffer.len() as u64;
        }
        file.set_len(offset)
    }

    fn write_buffer(&mut self, file: &File, offset: u64) -> io::Result<()> {
        let is_zero = |block: &[u8]| block == &[0; BLOCK_BYTES][..block.len()];
        let zeros: Vec<bool> = self.buffer.chunks(BLOCK_BYTES).map(is_zero).collect();
        let mut start = 0;
        for run in zeros.chunk_by(|one, next| one == next) {
            let end = self.buffer.len().min(start + run.len() * BLOCK_BYTES);
            if !run[0] {
                self.take(end - start)?;
                file.write_all_at(&self.buffer[start..end], offset + start as u64)?;
            }
            start = end;
        }
        Ok(())
    }
}
