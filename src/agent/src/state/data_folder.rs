//! The agent's data directory: its lock, the agent's identity, and the last desired state that a
//! server sent. Blocking.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::{
        ffi::OsStrExt,
        fs::{OpenOptionsExt, PermissionsExt},
    },
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    fcntl::{Flock, FlockArg},
};
use serde::{Deserialize, Serialize};

use crate::config::options::AgentError;
use swell_system::{
    checksummed_file::{self, Error, Magic},
    clock::unix_ms,
    files::{FileError, failed},
};
use swell_values::{digest::Digest, ids::AgentId};
use swell_wire::desired::DesiredTarget;

/// The magic bytes at the start of the agent's own files.
pub(crate) const MAGIC: &Magic = b"SWELLAG1";

/// The directory with an empty marker file for each deployment that has left this target. A marker
/// stays until the servers have acknowledged the report that the deployment stopped.
pub(crate) const STOPPED: &str = "stopped";

/// The identity that an agent presents to its servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// Stays the same for the lifetime of the data directory.
    pub id: AgentId,
    /// Orders the agent's starts. It is the start time in milliseconds since 1970, or the previous
    /// incarnation plus one if that is greater. A machine restored from an older snapshot has
    /// forgotten its latest starts, but the clock still gives it a higher number.
    pub incarnation: u64,
}

/// A data directory that is locked against other agents until this value is dropped.
pub(crate) struct DataFolder {
    /// The absolute path, so that symlinks and shims do not depend on the working directory.
    pub path: PathBuf,
    _lock: Flock<File>,
}

impl DataFolder {
    /// Creates the directory if it is missing, and locks it.
    ///
    /// # Errors
    /// When the directory cannot be created or another agent holds its lock.
    pub fn open(path: &Path) -> Result<Self, AgentError> {
        fs::create_dir_all(path).map_err(failed("create", path))?;
        let path = path.canonicalize().map_err(failed("resolve", path))?;
        for folder in ["current", "pipelines"].map(|name| path.join(name)) {
            make_open_folder(&folder).map_err(failed("create", &folder))?;
        }

        let file = path.join("lock");
        let opened = OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(&file)
            .map_err(failed("open", &file))?;
        let lock =
            Flock::lock(opened, FlockArg::LockExclusiveNonblock).map_err(
                |(_, errno)| match errno {
                    Errno::EWOULDBLOCK => AgentError::Locked(path.clone()),
                    errno => failed("lock", &file)(errno.into()).into(),
                },
            )?;
        Ok(Self { path, _lock: lock })
    }

    /// A short hash of the directory's path.
    pub fn tag(&self) -> String {
        Digest::of(self.path.as_os_str().as_bytes()).short()
    }

    /// Begins a new incarnation, which is on disk when this returns. An identity that cannot be
    /// read or written is replaced by a new one, so that one id never uses an incarnation number
    /// twice.
    ///
    /// # Errors
    /// When the system has no random bytes.
    pub fn begin_incarnation(&self) -> Result<Identity, AgentError> {
        let path = self.path.join("incarnation");
        let identity = match checksummed_file::load::<Identity>(&path, MAGIC) {
            Ok(Some(last)) => Identity { incarnation: unix_ms().max(last.incarnation + 1), ..last },
            Ok(None) => new_identity()?,
            Err(error) => {
                tracing::warn!(%error, "failed to load the agent's identity, taking a new one");
                new_identity()?
            }
        };

        match checksummed_file::save(&path, MAGIC, &identity) {
            Ok(()) => Ok(identity),
            // A full disk must not keep the agent from starting. Servers treat it as a different
            // agent until its identity can be saved.
            Err(error) => {
                tracing::warn!(%error, "failed to save the agent's identity, using one for this run alone");
                new_identity()
            }
        }
    }

    /// Loads the last desired state that a server sent. Returns `None` if there is none or the file
    /// is damaged.
    pub fn load_desired(&self) -> Result<Option<DesiredTarget>, AgentError> {
        match checksummed_file::load(&self.path.join("desired"), MAGIC) {
            Ok(desired) => Ok(desired),
            Err(error @ Error::Damaged { .. }) => {
                tracing::error!(%error, "desired state is damaged, keeping instances running until a server sends it");
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// Saves the desired state in the data directory `path`.
pub(crate) fn save_desired(path: &Path, desired: &DesiredTarget) -> Result<(), Error> {
    checksummed_file::save(&path.join("desired"), MAGIC, desired)
}

/// The names of the entries in `folder`. A missing directory counts as empty.
pub(crate) fn names_in(folder: &Path) -> Result<Vec<String>, FileError> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed("read", folder))?,
    };
    Ok(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect())
}

fn new_identity() -> Result<Identity, AgentError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(AgentError::Random)?;
    Ok(Identity { id: AgentId(hex::encode(bytes)), incarnation: unix_ms() })
}

/// Creates a world-readable directory, regardless of the umask, so that other programs such as a
/// web server can reach releases through it.
pub(crate) fn make_open_folder(path: &Path) -> std::io::Result<()> {
    fs::create_dir_all(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn begin(folder: &Path) -> Identity {
        DataFolder::open(folder).unwrap().begin_incarnation().unwrap()
    }

    #[test]
    fn restarted_agent_keeps_its_id_in_a_later_incarnation() {
        let root = tempfile::tempdir().unwrap();
        let one = root.path().join("one");
        let two = root.path().join("two");
        let first = begin(&one);
        assert_eq!(first.id.0.len(), 32);
        let second = begin(&one);
        assert_eq!(second.id, first.id);
        assert!(second.incarnation > first.incarnation);
        assert_ne!(begin(&two).id, first.id);
    }

    #[test]
    fn agent_put_back_to_an_older_snapshot_begins_after_every_start_it_forgot() {
        let root = tempfile::tempdir().unwrap();
        begin(root.path());
        let identity = root.path().join("incarnation");
        let snapshot = fs::read(&identity).unwrap();
        let forgotten =
            [begin(root.path()), begin(root.path())].map(|identity| identity.incarnation);
        fs::write(&identity, snapshot).unwrap();
        // Wait for the clock to catch up. Real starts are further apart than those in this test.
        while unix_ms() <= forgotten[1] {
            std::thread::yield_now();
        }
        assert!(begin(root.path()).incarnation > forgotten[1]);
    }

    #[test]
    fn clock_that_was_set_back_does_not_take_an_incarnation_back() {
        let root = tempfile::tempdir().unwrap();
        let first = begin(root.path());
        let later = Identity { incarnation: first.incarnation + 3_600_000, ..first };
        checksummed_file::save(&root.path().join("incarnation"), MAGIC, &later).unwrap();
        assert_eq!(begin(root.path()), Identity { incarnation: later.incarnation + 1, ..later });
    }

    #[test]
    fn damaged_identity_is_replaced_by_a_new_one() {
        let root = tempfile::tempdir().unwrap();
        let first = begin(root.path());
        fs::write(root.path().join("incarnation"), "damaged").unwrap();
        let second = begin(root.path());
        assert_ne!(second.id, first.id);
        assert_eq!(begin(root.path()).id, second.id);
    }

    #[test]
    fn identity_that_cannot_be_saved_is_never_used_twice() {
        let root = tempfile::tempdir().unwrap();
        let first = begin(root.path());
        // A directory in place of the temporary file makes saving fail.
        fs::create_dir(root.path().join("incarnation.tmp")).unwrap();
        let second = begin(root.path());
        let third = begin(root.path());
        assert!(first.id != second.id && second.id != third.id);
    }

    #[test]
    fn second_agent_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let _first = DataFolder::open(root.path()).unwrap();
        assert!(matches!(DataFolder::open(root.path()), Err(AgentError::Locked(_))));
    }
}
