//! Where the jobs of a volume keep their files. Blocking.
//!
//! Copies and staged directories must be on the file system of the data, for reflinks and renames,
//! and where no service can reach them. So each data directory has a *base*: the directory of all
//! service data if that is on the same mount, or else the nearest directory above it that only root
//! can change. A mount point has no such directory, and falls back to the former.
//!
//! | path below the base | meaning |
//! |---|---|
//! | `.swell-work/VOLUME/copy` | the copy for a snapshot, until it is uploaded |
//! | `.swell-work/VOLUME/chunks` | what was downloaded for a move |
//! | `.swell-work/VOLUME/staged` | the new directories of a restore or a move |
//! | `.swell-work/VOLUME/old` | the directories that those have replaced, if a snapshot has them |
//! | `.swell-replaced/NAME~TIME` | those that no snapshot has, until a person removes them |

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder, File},
    io,
    os::{
        fd::AsRawFd,
        unix::fs::{DirBuilderExt, MetadataExt},
    },
    path::{Path, PathBuf},
};

use nix::fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2};
use serde::{Serialize, de::DeserializeOwned};

use super::error::{DataError, failed};
use crate::{
    config::policy::{REPLACED_FOLDER, WORK_FOLDER},
    context::Context,
    isolation::data_dirs::is_trusted,
    state::{data_folder::MAGIC, layout::full_name},
};
use swell_records::data::VolumeKey;
use swell_system::{
    checksummed_file, error_chain::chain, files::create_folder, removal::remove_tree,
};

/// The directory among the agent's own files that has one for each volume.
pub(super) const VOLUMES: &str = "volumes";
/// The record of the bases in which the volume may have files.
const BASES: &str = "bases";

/// What a work directory is for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Purpose {
    Copy,
    Chunks,
    Staged,
    Old,
}

/// The directories of one volume's jobs.
#[derive(Debug, Clone)]
pub(crate) struct Places {
    /// The volume's directory among the agent's own files.
    pub own: PathBuf,
    pub service_data: PathBuf,
    /// The name of its work directories, which differs between the agents of a machine.
    pub name: String,
}

impl Places {
    pub(super) fn of(context: &Context, volume: &VolumeKey) -> Self {
        let name = format!("{}~{}", full_name(&volume.deployment), volume.id);
        Self {
            own: context.data_dir.join(VOLUMES).join(&name),
            service_data: context.layout().service_data.clone(),
            name: format!("{name}~{}", context.host.tag),
        }
    }

    /// The volume whose own directory has this name.
    pub(super) fn volume_named(name: &str) -> Option<VolumeKey> {
        let (deployment, id) = name.rsplit_once('~')?;
        let deployment = deployment.replace('~', "/").parse().ok()?;
        Some(VolumeKey { deployment, id: id.parse().ok()? })
    }

    /// Finds or creates the directory for `purpose` that belongs to the data directory at `real`.
    pub(super) fn near(&self, real: &Path, purpose: Purpose) -> Result<PathBuf, DataError> {
        let base = self.base_of(real)?;
        let mut bases = self.bases()?;
        if bases.insert(base.clone()) {
            self.save(BASES, &bases)?;
        }
        let folder = private_folder(&base, WORK_FOLDER)?.join(&self.name).join(purpose.name());
        create_folder(&folder).map_err(failed("create", &folder))?;
        Ok(folder)
    }

    /// The directory in which the data directory at `real` can be set aside.
    pub(super) fn aside(&self, real: &Path) -> Result<PathBuf, DataError> {
        private_folder(&self.base_of(real)?, REPLACED_FOLDER)
    }

    /// Removes all directories for `purpose`.
    pub(super) fn clear(&self, purpose: Purpose) -> Result<(), DataError> {
        for base in self.bases()? {
            remove(&base.join(WORK_FOLDER).join(&self.name).join(purpose.name()))?;
        }
        Ok(())
    }

    /// Removes all files of the volume's jobs.
    pub(super) fn clear_all(&self) -> Result<(), DataError> {
        for base in self.bases()? {
            remove(&base.join(WORK_FOLDER).join(&self.name))?;
        }
        remove(&self.own)
    }

    /// Reads the record `name` in the volume's own directory.
    pub(super) fn load<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, DataError> {
        checksummed_file::load(&self.own.join(name), MAGIC)
            .map_err(|error| DataError::other(chain(&error)))
    }

    /// Writes the record `name` durably.
    pub(super) fn save(&self, name: &str, value: &impl Serialize) -> Result<(), DataError> {
        create_folder(&self.own).map_err(failed("create", &self.own))?;
        checksummed_file::save(&self.own.join(name), MAGIC, value)
            .map_err(|error| DataError::other(chain(&error)))
    }

    /// Removes the record `name` durably.
    pub(super) fn forget(&self, name: &str) -> Result<(), DataError> {
        let path = self.own.join(name);
        match fs::remove_file(&path).and_then(|()| File::open(&self.own)?.sync_all()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(failed("remove", &path)),
        }
    }

    fn bases(&self) -> Result<BTreeSet<PathBuf>, DataError> {
        Ok(self.load(BASES)?.unwrap_or_default())
    }

    fn base_of(&self, real: &Path) -> Result<PathBuf, DataError> {
        let usual = &self.service_data;
        create_folder(usual).map_err(failed("create", usual))?;
        let existing = real.ancestors().find(|path| path.exists()).unwrap_or(real);
        let mut candidates = [usual.as_path()].into_iter().chain(real.ancestors().skip(1));
        let is_fit = |base: &&Path| {
            is_same_mount(base, existing) && (base == usual || base.ancestors().all(is_closed))
        };
        Ok(candidates.find(is_fit).unwrap_or(usual).to_owned())
    }
}

impl Purpose {
    fn name(self) -> &'static str {
        match self {
            Self::Copy => "copy",
            Self::Chunks => "chunks",
            Self::Staged => "staged",
            Self::Old => "old",
        }
    }
}

/// Whether no other user can rename the agent's entries in the directory `path`.
fn is_closed(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|found| {
        let is_sticky = found.mode() & 0o1000 != 0;
        found.is_dir() && is_trusted(found.uid()) && (found.mode() & 0o022 == 0 || is_sticky)
    })
}

/// Finds or creates the directory `name` in `base`, which only the agent's user can enter.
fn private_folder(base: &Path, name: &str) -> Result<PathBuf, DataError> {
    let path = base.join(name);
    match DirBuilder::new().mode(0o700).create(&path).and_then(|()| File::open(base)?.sync_all()) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        made => made.map_err(failed("create", &path))?,
    }
    let found = path.symlink_metadata().map_err(failed("read", &path))?;
    if !found.is_dir() || !is_trusted(found.uid()) || found.mode() & 0o077 != 0 {
        let path = path.display();
        return Err(DataError::other(format!("other users can reach {path}; remove it")));
    }
    Ok(path)
}

/// Removes `path` with all that is below it.
pub(super) fn remove(path: &Path) -> Result<(), DataError> {
    remove_tree(path).map_err(failed("remove", path))
}

/// Opens the directory at the real path `path`. Fails if a link has appeared in it.
pub(super) fn open_real(path: &Path) -> io::Result<File> {
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    let how = OpenHow::new().flags(flags).resolve(ResolveFlag::RESOLVE_NO_SYMLINKS);
    Ok(openat2(AT_FDCWD, path, how)?.into())
}

/// Whether an entry can be renamed from one of these directories into the other. Two mounts of one
/// file system have the same device, and two subvolumes of btrfs have the same mount.
pub(super) fn is_same_mount(one: &Path, other: &Path) -> bool {
    let identify = |path| {
        let folder = open_real(path).ok()?;
        let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", folder.as_raw_fd())).ok()?;
        let mount = info.lines().find(|line| line.starts_with("mnt_id:"))?.to_owned();
        Some((mount, folder.metadata().ok()?.dev()))
    };
    identify(one).is_some_and(|one| Some(one) == identify(other))
}

/// Fails if something is mounted inside the data directory at `real`. It could not be replaced
/// together with the rest.
pub(super) fn check_no_mounts_below(real: &Path) -> Result<(), DataError> {
    let table = Path::new("/proc/self/mountinfo");
    let mounts = fs::read(table).map_err(failed("read", table))?;
    let mut escaped = format!("{}/", real.display());
    for special in ['\\', ' ', '\t', '\n'] {
        escaped = escaped.replace(special, &format!("\\{:03o}", u32::from(special)));
    }

    let mounts = String::from_utf8_lossy(&mounts);
    let mut points = mounts.lines().filter_map(|line| line.split(' ').nth(4));
    let Some(point) = points.find(|point| point.starts_with(&escaped)) else { return Ok(()) };
    Err(DataError::other(format!(
        "a file system is mounted at {point}, inside the data directory {}; mount it at a data \
         directory of its own",
        real.display()
    )))
}
