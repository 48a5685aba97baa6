//! Keeps the output of processes that have exited, because it shows why they did, and remembers
//! what had to be deleted, so that a reader can be told. Blocking.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use swell_sandbox::spool::{ROTATED_FILE, SPOOL_FILE, SpoolReader};
use swell_system::files::{Survives, replace};
use swell_values::{ids::ServiceName, units::Timestamp};

/// The subdirectory of a deployment's directory that holds the output of exited processes.
const ENDED_FOLDER: &str = "logs";

/// Maximum number of ended processes of a deployment whose output is kept, and its maximum size.
const ENDED_MAX: usize = 100;
const ENDED_BYTES_MAX: u64 = 32 << 20;

/// The directory in the data directory with the output of deployments that have left this target,
/// and the maximum size of that output.
const DEPARTED_FOLDER: &str = "departed-output";
const DEPARTED_BYTES_MAX: u64 = 256 << 20;

/// The file in the data directory that lists the deletions.
const DELETIONS_FILE: &str = "deleted-output";
const DELETIONS_MAX: usize = 1024;

/// The directories of processes, with their services, by run number.
pub(crate) type Runs = BTreeMap<u64, (ServiceName, PathBuf)>;

/// The output of the ended processes on this target.
pub(crate) struct KeptOutput {
    file: PathBuf,
    departed: PathBuf,
    /// The newest deletion of each service, oldest first.
    deletions: Mutex<Vec<Deletion>>,
}

#[derive(Serialize, Deserialize)]
struct Deletion {
    /// The directory of the deployment.
    deployment: PathBuf,
    service: ServiceName,
    /// The time of the newest output that was deleted.
    until: Timestamp,
}

impl KeptOutput {
    pub fn open(data_dir: &Path) -> Self {
        let file = data_dir.join(DELETIONS_FILE);
        let saved = fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let departed = data_dir.join(DEPARTED_FOLDER);
        Self { file, departed, deletions: Mutex::new(saved.unwrap_or_default()) }
    }

    /// Preserves the output of `shim`, which is about to be removed, and deletes the oldest output
    /// beyond the limits.
    pub fn keep(&self, deployment: &Path, shim: &Path) -> io::Result<()> {
        let linked = link_spool(shim, &kept_dir(deployment, shim));
        if linked.is_err() {
            let running = runs_in(&deployment.join("instances")).into_values();
            self.note_deletions(deployment, running.filter(|(_, dir)| dir == shim));
        }

        let mut bytes = 0;
        let mut ended = runs_in(&deployment.join(ENDED_FOLDER));
        ended.extend(runs_in(&self.departed_dir(deployment)));
        let newest_first = ended.into_values().rev();
        for (newer_count, (service, dir)) in newest_first.enumerate() {
            bytes += spool_bytes(&dir);
            if newer_count >= ENDED_MAX || bytes > ENDED_BYTES_MAX {
                self.note_deletions(deployment, [(service, dir.clone())]);
                fs::remove_dir_all(dir)?;
            }
        }
        linked
    }

    /// Moves the output out of `deployment`, which leaves this target and is about to be removed.
    /// Output that stays behind is noted as deleted.
    pub fn keep_departed(&self, deployment: &Path) {
        let departed = self.departed_dir(deployment);
        for (_, dir) in runs_in(&deployment.join(ENDED_FOLDER)).into_values() {
            if let Err(error) = move_into(&dir, &departed) {
                tracing::warn!(%error, "failed to keep the output of a deployment that has left");
            }
        }
        self.note_deletions(deployment, runs_below(deployment).into_values());
    }

    /// The running and the ended processes of `deployment`, also from before it left this target.
    pub fn runs(&self, deployment: &Path) -> Runs {
        let mut runs = runs_below(deployment);
        runs.extend(runs_in(&self.departed_dir(deployment)));
        runs
    }

    /// The highest run number from before `deployment` left this target, or 0.
    pub fn last_departed_run(&self, deployment: &Path) -> u64 {
        runs_in(&self.departed_dir(deployment)).into_keys().next_back().unwrap_or(0)
    }

    /// Deletes the output of the deployments that left `age_max` ago, and the oldest output beyond
    /// the size limit. `folder_named` gives the directory of a deployment.
    pub fn sweep(
        &self,
        age_max: Duration,
        folder_named: impl Fn(&str) -> PathBuf,
    ) -> io::Result<()> {
        let mut bytes = 0;
        for (left_at, name) in self.departures().into_iter().rev() {
            let departed = self.departed.join(&name);
            let runs = runs_in(&departed);
            bytes += runs.values().map(|(_, dir)| spool_bytes(dir)).sum::<u64>();
            if left_at.elapsed().unwrap_or_default() >= age_max || bytes > DEPARTED_BYTES_MAX {
                self.note_deletions(&folder_named(&name), runs.into_values());
                fs::remove_dir_all(departed)?;
            }
        }
        Ok(())
    }

    /// When each deployment with kept output left, and the name of its directory. Oldest first.
    fn departures(&self) -> BTreeSet<(SystemTime, String)> {
        let departure = |entry: fs::DirEntry| {
            let left_at = entry.metadata().ok()?.modified().ok()?;
            Some((left_at, entry.file_name().into_string().ok()?))
        };
        fs::read_dir(&self.departed).into_iter().flatten().flatten().filter_map(departure).collect()
    }

    fn departed_dir(&self, deployment: &Path) -> PathBuf {
        self.departed.join(deployment.file_name().unwrap_or_default())
    }

    /// For each service of `deployment`, the time of the newest output that was deleted.
    pub fn deleted(&self, deployment: &Path) -> Vec<(ServiceName, Timestamp)> {
        let deletions = self.deletions();
        let own = deletions.iter().filter(|deletion| deletion.deployment == deployment);
        own.map(|deletion| (deletion.service.clone(), deletion.until)).collect()
    }

    fn note_deletions(
        &self,
        deployment: &Path,
        runs: impl IntoIterator<Item = (ServiceName, PathBuf)>,
    ) {
        let printed: Vec<_> = runs
            .into_iter()
            .filter_map(|(service, dir)| Some((service, last_output_at(&dir)?)))
            .collect();
        if printed.is_empty() {
            return;
        }

        let mut deletions = self.deletions();
        for (service, mut until) in printed {
            let is_same = |one: &Deletion| one.deployment == deployment && one.service == service;
            if let Some(place) = deletions.iter().position(is_same) {
                until = until.max(deletions.remove(place).until);
            }
            deletions.push(Deletion { deployment: deployment.to_owned(), service, until });
        }
        let excess = deletions.len().saturating_sub(DELETIONS_MAX);
        deletions.drain(..excess);

        let bytes = serde_json::to_vec(&*deletions).map_err(io::Error::other);
        if let Err(error) = bytes.and_then(|bytes| replace(&self.file, &bytes, Survives::Crashes)) {
            tracing::warn!(%error, "failed to note which output was deleted");
        }
    }

    fn deletions(&self) -> MutexGuard<'_, Vec<Deletion>> {
        self.deletions.lock()
    }
}

/// The directory in which [`KeptOutput::keep`] preserves the output of the shim in `shim`.
pub(super) fn kept_dir(deployment: &Path, shim: &Path) -> PathBuf {
    deployment.join(ENDED_FOLDER).join(shim.file_name().unwrap_or_default())
}

/// Moves `dir` into `folder`, which is created if it is missing.
fn move_into(dir: &Path, folder: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    fs::rename(dir, folder.join(dir.file_name().unwrap_or_default()))
}

/// The running and the ended processes whose output is in the directory `deployment`.
fn runs_below(deployment: &Path) -> Runs {
    // List the running processes first, so that one that exits in between is not missed.
    let mut runs = runs_in(&deployment.join("instances"));
    runs.extend(runs_in(&deployment.join(ENDED_FOLDER)));
    runs
}

/// The directories named `SERVICE-RUN` in `folder`.
fn runs_in(folder: &Path) -> Runs {
    let run = |entry: fs::DirEntry| {
        let name = entry.file_name();
        let (service, run) = name.to_str()?.rsplit_once('-')?;
        Some((run.parse().ok()?, (service.parse().ok()?, entry.path())))
    };
    fs::read_dir(folder).into_iter().flatten().flatten().filter_map(run).collect()
}

/// Gives the spool in `shim` a second name in `to`, which is created if there is a spool.
pub(crate) fn link_spool(shim: &Path, to: &Path) -> io::Result<()> {
    // Link the older file first, so that a concurrent reader misses nothing.
    for file in [ROTATED_FILE, SPOOL_FILE] {
        if shim.join(file).exists() && !to.join(file).exists() {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(to)?;
            fs::hard_link(shim.join(file), to.join(file))?;
        }
    }
    Ok(())
}

/// The size of the spool in `dir`.
pub(crate) fn spool_bytes(dir: &Path) -> u64 {
    let size = |file: &str| fs::metadata(dir.join(file)).map_or(0, |metadata| metadata.len());
    size(ROTATED_FILE) + size(SPOOL_FILE)
}

/// When the spool in `dir` was last written. `None` if it holds no output.
fn last_output_at(dir: &Path) -> Option<Timestamp> {
    SpoolReader::open(dir, 0).next_frame().ok()??;
    let written = fs::metadata(dir.join(SPOOL_FILE)).ok()?.modified().ok()?;
    Some(Timestamp(written.duration_since(UNIX_EPOCH).ok()?.as_millis() as u64))
}
