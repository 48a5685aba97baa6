//! Replaces one data directory by its staged one, in steps that can each be repeated. Nothing may
//! use either of them. Blocking.
//!
//! Usually that takes two renames. A mount point cannot be renamed, and neither can a directory
//! from another file system. The staged files are then copied into a directory inside it, and the
//! entries are renamed one by one.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, fchown},
    path::{Path, PathBuf},
};

use nix::{
    fcntl::{AtFlags, renameat},
    sys::stat::fstatat,
    unistd::syncfs,
};
use serde::{Deserialize, Serialize};

use super::{
    error::{DataError, failed},
    mirror::{Mirror, Writers},
    places::{is_same_mount, open_real, remove},
};
use crate::isolation::data_dirs::is_trusted;
use swell_system::{
    crash,
    files::{create_folder, short_path},
};

/// The real paths of one replacement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Swap {
    present: PathBuf,
    staged: PathBuf,
    /// Where the present directory goes.
    old: PathBuf,
    /// Whether `old` stays, for a person to remove.
    keeps_old: bool,
    /// The name of the directory inside `present` that has `new` and `old`, if that is needed.
    inner: Option<String>,
}

impl Swap {
    /// Plans to replace the existing directory `present`.
    pub fn new(present: PathBuf, staged: PathBuf, old: PathBuf, keeps_old: bool) -> Self {
        let can_rename =
            is_same_mount(&present, &staged) && is_same_mount(parent(&present), &staged);
        let inner = (!can_rename).then(|| format!(".swell-install-{:016x}", fastrand::u64(..)));
        Self { present, staged, old, keeps_old, inner }
    }

    /// Does all that takes time or space. Changes none of the present files.
    pub fn prepare(&self) -> Result<(), DataError> {
        let Some(inner) = &self.inner else { return Ok(()) };
        self.remove_inner()?;
        let present = open(&self.present)?;
        let made = fs::DirBuilder::new().mode(0o700).create(short_path(&present, inner));
        made.map_err(failed("write to", &self.present))?;

        let inner = self.open_inner("")?;
        fs::create_dir(short_path(&inner, "old")).map_err(failed("write to", &self.present))?;
        copy(&self.staged, &short_path(&inner, "new"), short_path(&inner, "contents"))?;
        syncfs(&inner).map_err(failed("write to", &self.present))
    }

    /// Fails if the prepared files are out of reach, as when their disk is not mounted. The later
    /// steps would take that to mean that they have nothing left to do.
    pub fn check_reachable(&self) -> Result<(), DataError> {
        match self.inner {
            Some(_) => self.open_inner("new").map(drop),
            None => open(parent(&self.staged)).map(drop),
        }
    }

    /// Moves the present files away.
    pub fn clear(&self) -> Result<(), DataError> {
        if let Some(inner) = &self.inner {
            let moved = move_entries(&open(&self.present)?, &self.open_inner("old")?, Some(inner));
            return moved.map_err(failed("empty", &self.present));
        }
        create_folder(parent(&self.old)).map_err(failed("create", parent(&self.old)))?;
        move_if_there(&self.present, &self.old)
    }

    /// Undoes [`Self::clear`].
    pub fn put_back(&self) -> Result<(), DataError> {
        if self.inner.is_some() {
            let moved = move_entries(&self.open_inner("old")?, &open(&self.present)?, None);
            return moved.map_err(failed("put back the files of", &self.present));
        }
        if parent(&self.old).exists() { move_if_there(&self.old, &self.present) } else { Ok(()) }
    }

    /// Moves the new files in.
    pub fn fill(&self) -> Result<(), DataError> {
        if self.inner.is_none() {
            return move_if_there(&self.staged, &self.present);
        }
        let present = open(&self.present)?;
        let new = self.open_inner("new")?;
        let filled = new.metadata().and_then(|wanted| {
            fchown(&present, Some(wanted.uid()), Some(wanted.gid()))?;
            present.set_permissions(wanted.permissions())?;
            move_entries(&new, &present, None)
        });
        filled.map_err(failed("fill", &self.present))
    }

    /// Leaves only the new files in the data directory.
    pub fn finish(&self) -> Result<(), DataError> {
        if self.keeps_old {
            self.bring_old_out()?;
            // An empty directory is not worth a person's attention.
            fs::remove_dir(self.old.join("lost+found")).ok();
            fs::remove_dir(&self.old).ok();
            fs::remove_dir(parent(&self.old)).ok();
        }
        if self.keeps_old && self.old.exists() {
            let folder = self.old.display();
            tracing::warn!(%folder, "set aside replaced data that no snapshot has");
        }
        self.remove_inner()
    }

    /// Removes what [`Self::prepare`] has created.
    pub fn remove_inner(&self) -> Result<(), DataError> {
        let Some(inner) = &self.inner else { return Ok(()) };
        remove(&short_path(&open(&self.present)?, inner))
    }

    /// Copies the old files out of the data directory. If they fit nowhere else, they stay in it.
    fn bring_old_out(&self) -> Result<(), DataError> {
        let Some(inner) = &self.inner else { return Ok(()) };
        let inside = self.present.join(inner).join("old");
        if self.old.exists() || !inside.exists() {
            return Ok(());
        }

        let Err(error) = copy_aside(&inside, &self.old) else { return Ok(()) };
        let mut name = OsString::from(".swell-replaced~");
        name.push(parent(&self.old).file_name().unwrap_or_default());
        let kept = self.present.join(name);
        tracing::warn!(%error, folder = %kept.display(), "set aside replaced data inside the new");
        move_if_there(&inside, &kept)
    }

    /// Opens `path` below the inner directory. The owner of the data could have replaced that.
    fn open_inner(&self, path: &str) -> Result<File, DataError> {
        let place = self.present.join(self.inner.as_deref().unwrap_or_default());
        let inner = open(&place)?;
        if !is_trusted(inner.metadata().map_err(failed("read", &place))?.uid()) {
            let place = place.display();
            return Err(DataError::other(format!("another program has replaced {place}; stop it")));
        }
        File::open(short_path(&inner, path)).map_err(failed("open", &place.join(path)))
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn open(path: &Path) -> Result<File, DataError> {
    open_real(path).map_err(failed("open", path))
}

fn copy(from: &Path, to: &Path, store: PathBuf) -> Result<(), DataError> {
    let mut mirror = Mirror::new(vec![from.to_owned()], store)?;
    mirror.check_room(&|| Ok(()))?;
    mirror.pass(Writers::Still, &|| Ok(()))?;
    mirror.build(&[to.to_owned()], &|| Ok(()))
}

/// Copies the directory `from`, so that `to` is either missing or complete.
fn copy_aside(from: &Path, to: &Path) -> Result<(), DataError> {
    let scratch = parent(to).join(".incomplete");
    remove(&scratch)?;
    create_folder(&scratch).map_err(failed("create", &scratch))?;
    let copied = copy(from, &scratch.join("copy"), scratch.join("contents")).and_then(|()| {
        syncfs(open(&scratch)?).map_err(failed("write", &scratch))?;
        move_if_there(&scratch.join("copy"), to)
    });
    remove(&scratch)?;
    copied
}

/// Renames `from` durably, unless an earlier attempt has.
fn move_if_there(from: &Path, to: &Path) -> Result<(), DataError> {
    let source = open(parent(from))?;
    let target = open(parent(to))?;
    let name = from.file_name().unwrap_or_default();
    if fstatat(&source, name, AtFlags::AT_SYMLINK_NOFOLLOW).err() != Some(nix::Error::ENOENT) {
        let renamed = renameat(&source, name, &target, to.file_name().unwrap_or_default());
        renamed.map_err(failed("rename", from))?;
        crash::point("agent::data_renamed");
    }
    source.sync_all().and_then(|()| target.sync_all()).map_err(failed("rename", from))
}

/// Renames all entries of `from` durably, but the one named `except`.
fn move_entries(from: &File, to: &File, except: Option<&str>) -> io::Result<()> {
    // A listing may skip entries while others are removed, so it is repeated until it finds none.
    let mut has_moved = true;
    while std::mem::take(&mut has_moved) {
        for entry in fs::read_dir(short_path(from, ""))? {
            let name = entry?.file_name();
            if except.map(OsStr::new) != Some(&name) {
                renameat(from, name.as_os_str(), to, name.as_os_str())?;
                crash::point("agent::data_renamed");
                has_moved = true;
            }
        }
    }
    from.sync_all()?;
    to.sync_all()
}
