//! Runs a command as a plain process, for machines that allow neither control groups nor
//! namespaces. The shim is the subreaper, so it finds the command's processes among its
//! descendants. After the shim's death, a marker in their environment identifies them.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::symlink,
    path::Path,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::{self, Pid},
};

use super::{
    child::{self, Child},
    record::{Failure, Outcome, ProcessRef},
    secrets::{SECRETS_FOLDER, ShimSecrets, not_written, variables_in, with_variables},
    spec::ShimSpec,
};

/// The environment variable that holds the shim's directory. It identifies the processes that a
/// killed shim left behind.
const MARK: &str = "SWELL_SHIM_DIR";

/// The symlink in the shim's directory that points to a private in-memory directory for the
/// secrets. A symlink is used because nothing can be mounted in this mode.
const SECRETS_LINK: &str = "secrets";
const SECRETS: &str = "secrets/files";

pub(super) fn start(dir: &Path, spec: &ShimSpec, secrets: &ShimSecrets) -> Result<Child, Failure> {
    if secrets.gives_any() {
        let private =
            unistd::mkdtemp("/dev/shm/swell-XXXXXX").map_err(|errno| not_written(errno.into()))?;
        symlink(private, dir.join(SECRETS_LINK)).map_err(not_written)?;
        secrets.write(&dir.join(SECRETS), unistd::geteuid().as_raw()).map_err(not_written)?;
    }
    child::start(dir, spec, &environment(dir, spec), None, || {
        child::limit_open_files(spec.limits.nofile)
    })
}

/// The command's environment, including the marker. Paths of secrets are rewritten to their actual
/// location.
pub(super) fn environment(dir: &Path, spec: &ShimSpec) -> Vec<(String, String)> {
    let mut env = child::environment(spec, &[]);
    env.push((MARK.to_owned(), dir.to_string_lossy().into_owned()));
    let secrets = dir.join(SECRETS);
    for (_, value) in
        env.iter_mut().filter(|(_, value)| Path::new(value).starts_with(SECRETS_FOLDER))
    {
        *value = value.replacen(SECRETS_FOLDER, &secrets.to_string_lossy(), 1);
    }
    with_variables(env, variables_in(&fs::canonicalize(&secrets).unwrap_or(secrets)))
}

/// Removes the secrets of the command in `dir`, if it has any.
pub(super) fn remove_secrets(dir: &Path) -> io::Result<()> {
    let link = dir.join(SECRETS_LINK);
    match fs::read_link(&link).and_then(fs::remove_dir_all).and_then(|()| fs::remove_file(&link)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Kills and reaps every descendant of this process. Returns the outcome of `child` if it was
/// reaped here. Pass `None` once the child has been reaped, because its pid may have been reused.
pub(super) fn kill_descendants(child: Option<Pid>, max_wait: Duration) -> Option<Outcome> {
    let started = Instant::now();
    let mut ended = None;
    if let Some(child) = child {
        killpg(child, Signal::SIGKILL).ok();
    }

    while started.elapsed() < max_wait {
        for pid in children_of(unistd::getpid()) {
            // These children have not been reaped, so their pids cannot have been reused.
            kill(pid, Signal::SIGKILL).ok();
        }
        match child::reap_ended() {
            Ok(None) => std::thread::sleep(Duration::from_millis(2)),
            Ok(Some((pid, outcome))) if Some(pid) == child => ended = Some(outcome),
            Ok(Some(_)) => {}
            Err(_) => return ended,
        }
    }
    tracing::warn!("processes survived SIGKILL");
    ended
}

pub(super) fn children_of(parent: Pid) -> Vec<Pid> {
    let parent = parent.to_string();
    let is_child = |pid: &i32| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.rsplit_once(") ")
            .is_some_and(|(_, rest)| rest.split(' ').nth(1) == Some(parent.as_str()))
    };
    all_pids().filter(is_child).map(Pid::from_raw).collect()
}

fn all_pids() -> impl Iterator<Item = i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Kills the processes that the dead shim of `dir` left behind, as far as their environment
/// identifies them. Returns true if none is left.
pub(super) fn kill_marked(dir: &Path, child: Option<&ProcessRef>, max_wait: Duration) -> bool {
    let started = Instant::now();
    let mark = format!("{MARK}={}", dir.display());
    let own = unistd::getpid().as_raw();
    if let Some(child) = child.filter(|child| child.is_alive()) {
        killpg(Pid::from_raw(child.pid), Signal::SIGKILL).ok();
    }

    let marked = || {
        let has_mark = |pid: &i32| {
            let environ = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            *pid != own
                && environ.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes())
        };
        all_pids().filter(has_mark).collect::<BTreeSet<_>>()
    };

    loop {
        let found = marked();
        if found.is_empty() {
            return true;
        }
        for pid in found {
            kill(Pid::from_raw(pid), Signal::SIGKILL).ok();
        }
        if started.elapsed() > max_wait {
            return false;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}
