//! Finds the instances and tasks that use the directories of a volume, by the files of their shims.
//! Those show what runs, including warm releases, and other pipelines that were granted the same
//! directory. Blocking.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use super::{directories::Directories, error::DataError, site::Site};
use crate::state::{data_folder::names_in, data_use::overlaps};
use swell_sandbox::{
    cgroup::Cgroup,
    freeze::Freezer,
    runtime::{ShimStatus, status_now},
    shim::{Isolation, ShimSpec},
};
use swell_system::{error_chain::chain, files::FileError};

/// For how long a job waits for the last processes of a stopped service to end.
const END_WITHIN: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An instance or a task that uses the data.
#[derive(Debug, Clone)]
pub(super) struct User {
    pub shim: PathBuf,
    /// None if it is not isolated.
    pub group: Option<Cgroup>,
}

/// The users of `directories`.
pub(super) fn users_of(site: &Site, directories: &Directories) -> Result<Vec<User>, DataError> {
    let real = Vec::from_iter(directories.iter().map(|directory| directory.real.clone()));
    let mut users = Vec::new();
    for shim in all_shims(&site.context.data_dir).map_err(|it| DataError::other(chain(&it)))? {
        let is_running = matches!(status_now(&shim), Ok(ShimStatus::Running(_)));
        let spec = match ShimSpec::read(&shim) {
            Ok(spec) => spec,
            Err(error) if is_running => return Err(DataError::other(chain(&error))),
            Err(_) => continue,
        };

        match &spec.kind {
            Isolation::Process(process)
                if process.writable.values().any(|it| overlaps(it, &real)) =>
            {
                let group = Cgroup::new(&spec.cgroup).map_err(|it| DataError::other(chain(&it)))?;
                // The processes of a shim that was killed run on until they are cleared.
                if is_running || !group.pids().is_empty() {
                    users.push(User { shim, group: Some(group) });
                }
            }
            Isolation::Bare if is_running && may_use(site, &spec) => {
                users.push(User { shim, group: None });
            }
            _ => {}
        }
    }
    Ok(users)
}

/// Whether a process without isolation is a task of the deployment, or a service of the volume. The
/// name that its control group would have says so.
fn may_use(site: &Site, spec: &ShimSpec) -> bool {
    let mut parts = spec.cgroup.rsplit('/');
    let name = parts.next().unwrap_or_default();
    let service = name.rsplit_once('-').unwrap_or_default().0;
    let is_own = site.orders.release.services.keys().any(|own| own.as_str() == service);
    let deployment = site.context.layout().name(&site.volume.deployment);
    parts.next() == Some(&deployment) && (is_own || spec.time_limit.is_some())
}

/// Waits until nothing uses `directories` or starts on them. Returns since when that is so.
pub(super) fn wait_until_unused(
    site: &Site,
    directories: &Directories,
) -> Result<Instant, DataError> {
    let began = Instant::now();
    loop {
        let since = Instant::now();
        let users = users_of(site, directories)?;
        if users.is_empty() && !site.context.data_use.has_started(&directories.paths(), since) {
            return Ok(since);
        }
        if began.elapsed() > END_WITHIN {
            let shim = users.first().map(|user| format!(" ({})", user.shim.display()));
            return Err(DataError::other(format!(
                "an instance or a task still uses the data{}; try again when it has ended",
                shim.unwrap_or_default()
            )));
        }
        site.check_wanted()?;
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Thaws all instances and tasks, in case the last agent was killed together with its guard.
pub(super) fn thaw_all(data_dir: &Path) -> Result<(), FileError> {
    let specs = all_shims(data_dir)?.into_iter().filter_map(|shim| ShimSpec::read(&shim).ok());
    for spec in specs.filter(|spec| matches!(spec.kind, Isolation::Process(_))) {
        if let Ok(freezer) = Cgroup::new(&spec.cgroup).and_then(|group| Freezer::of(&group)) {
            freezer.thaw();
        }
    }
    Ok(())
}

fn all_shims(data_dir: &Path) -> Result<Vec<PathBuf>, FileError> {
    let inside = |folder: PathBuf| -> Result<Vec<PathBuf>, FileError> {
        let names = if folder.is_dir() { names_in(&folder)? } else { Vec::new() };
        Ok(names.iter().map(|name| folder.join(name)).collect())
    };
    let tasks = inside(data_dir.join("tasks"))?;
    let mut shims = Vec::from_iter(tasks.iter().map(|task| task.join("shim")));
    for deployment in inside(data_dir.join("pipelines"))? {
        shims.extend(inside(deployment.join("instances"))?);
    }
    Ok(shims)
}
