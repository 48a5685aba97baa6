//! Cleans up after a shim, using only its files on disk. This runs when the shim exits, and after
//! it was killed. Idempotent.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{
    bare,
    record::{CHILD_PID_FILE, RecordError, SHIM_PID_FILE, read_process},
    spec::{Isolation, ShimSpec, SpecError},
};
use crate::cgroup::{Cgroup, CgroupError};

/// The marker file that is written just before the control group is created. If it exists, the
/// group's processes belong to this shim and may be killed.
pub(super) const CLAIM_FILE: &str = "cgroup.claimed";
/// How long killed processes may take to die.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Why the cleanup is incomplete. Retrying is safe and may succeed.
#[derive(Debug, thiserror::Error)]
pub enum ReapError {
    /// The control group could not be emptied or removed.
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    /// A record could not be read.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The spec cannot be read, so it is unknown what to remove.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// A directory could not be removed.
    #[error("failed to remove {}", .0.display())]
    Remove(PathBuf, #[source] io::Error),
    /// Processes do not die.
    #[error("processes started in {} cannot be killed; they are probably blocked in a system call", .0.display())]
    Undead(PathBuf),
}

/// Kills the shim in `dir` if it is still running, kills everything that it started, and removes
/// its control groups. Mounts need no cleanup, because they exist only in the namespaces of the
/// shim and its container.
///
/// The files that describe the run remain (`spec.json`, `exit.json`, spool, log). Remove the
/// directory when they are no longer needed. Blocks for about ten seconds if processes hang, so
/// call it from a thread that may block.
pub fn reap(dir: &Path) -> Result<(), ReapError> {
    // A directory that is gone, or that has no spec, has nothing to reap.
    let Ok(dir) = dir.canonicalize() else { return Ok(()) };
    let shim = read_process(&dir, SHIM_PID_FILE)?;
    if let Some(shim) = shim.filter(|shim| shim.is_alive()) {
        kill(Pid::from_raw(shim.pid), Signal::SIGKILL).ok();
        let started = std::time::Instant::now();
        while shim.is_alive() {
            if started.elapsed() > WAIT_MAX {
                return Err(ReapError::Undead(dir));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }
    clean(&dir)
}

/// Cleans up without killing the shim. The shim calls this itself before it exits.
pub(super) fn clean(dir: &Path) -> Result<(), ReapError> {
    let spec = match ShimSpec::read(dir) {
        Ok(spec) => spec,
        // Nothing was started if the spec is missing or invalid.
        Err(SpecError::Read(_, error)) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(SpecError::Invalid(_)) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    swell_system::crash::point("shim::before_cleanup");

    match spec.kind {
        Isolation::Container(_) | Isolation::Process(_) if !dir.join(CLAIM_FILE).exists() => {}
        Isolation::Container(_) | Isolation::Process(_) => {
            // An invalid path was refused before anything was made.
            match Cgroup::new(&spec.cgroup) {
                Ok(cgroup) => {
                    cgroup.kill_all(WAIT_MAX)?;
                    cgroup.remove()?;
                }
                Err(CgroupError::Path(_) | CgroupError::NotMounted) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Isolation::Bare => {
            bare::remove_secrets(dir).map_err(|error| ReapError::Remove(dir.to_owned(), error))?;
            let child = read_process(dir, CHILD_PID_FILE)?;
            if !bare::kill_marked(dir, child.as_ref(), WAIT_MAX) {
                return Err(ReapError::Undead(dir.to_owned()));
            }
        }
    }
    Ok(())
}
