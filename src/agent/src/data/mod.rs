//! Does this target's work for volumes: it takes snapshots of data directories, and puts snapshots
//! in their place. There is one worker for each volume that a server lists or that has a directory
//! on disk. Every job can be repeated after the agent was killed at any line.
//!
//! - `clones`: runs sealed copies of an application
//! - `worker`: follows the orders of one volume
//! - `lanes`: which jobs run at once
//! - `jobs`: carries out a job, and cleans up after it
//! - `snapshot`: takes a snapshot
//! - `inspection`: takes the fingerprints that show what a migration did
//! - `stage`: downloads a snapshot, and builds its directories
//! - `install`: puts those in the place of the present ones
//! - `postgres`: base backups, the WAL, and recovery
//! - `schema`: the columns of a database, and the changes that may break a release
//! - `sqlite`: reads the tables of a SQLite file
//! - `migration_tools`: the tables in which those list their applied steps
//! - `beneath`: opens a service's files without following links
//! - `dump`: snapshots that a command of the service writes and reads
//! - `stand_in`: runs a release on staged directories
//! - `beside`: runs a program in the confinement of an instance
//! - `pause`: freezes the users of the data for the last pass of a copy
//! - `users`: the instances and tasks that use the data
//! - `site`: what a job knows about its volume
//! - `seal`: what keeps a clone apart from the real deployment
//! - `progress`: the record of a restore or a move, and the steps of its install
//! - `swap`: replaces one directory
//! - `mirror`: copies directories that are in use
//! - `contents`: copies the contents of files
//! - `places`: where copies and staged directories are kept
//! - `directories`: the directories of a volume
//! - `client`: a volume's requests to the servers
//! - `error`: why a job failed
//!
//! Crash points, in the order in which a job passes them:
//!
//! - a snapshot: `agent::data_precopied`, `agent::data_frozen`, `agent::data_copying` (in the
//!   middle of a file, where the setting `agent::data_copy_delay` also waits),
//!   `agent::data_thawed`, `agent::data_copied`, `agent::data_uploading`
//! - a download: `agent::data_prefetching`
//! - staging: `agent::data_unpacking`, `agent::data_unpacked`, `agent::data_built`,
//!   `agent::data_staged`
//! - an install: `agent::data_install_recorded` (before each of four steps), `agent::data_renamed`
//!   (at least twice), `agent::data_installed`
//! - every job, before its report: `agent::data_job_ended`
//! - a clone: `agent::clone_staged`, `agent::clone_migrating`

mod beneath;
mod beside;
mod client;
mod clones;
mod contents;
mod directories;
mod dump;
mod error;
mod inspection;
mod install;
mod jobs;
mod lanes;
mod migration_tools;
mod mirror;
mod pause;
mod places;
mod postgres;
mod progress;
mod schema;
mod seal;
mod site;
mod snapshot;
mod sqlite;
mod stage;
mod stand_in;
mod swap;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod users;
mod worker;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{task::JoinSet, time::sleep};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

pub(crate) use self::clones::{OpenClones, run as run_clones};
use self::{
    lanes::Lanes,
    places::{Places, VOLUMES},
    worker::Worker,
};
use crate::{context::Context, state::data_folder::names_in};
use swell_records::data::VolumeKey;
use swell_system::files::FileError;

/// The pause before a worker is started again for a volume that is still listed.
const RESTART_AFTER: Duration = Duration::from_millis(250);
const PANIC_PAUSE: Duration = Duration::from_secs(5);

/// Makes safe what the last agent has left. Call it before any process can start. Blocking.
pub(crate) fn take_over(context: &Context) -> Result<(), FileError> {
    let volumes = on_disk(context)?;
    for volume in &volumes {
        install::close_if_interrupted(context, volume);
    }
    if volumes.is_empty() { Ok(()) } else { users::thaw_all(&context.data_dir) }
}

/// Starts workers until the future is dropped, which ends their jobs.
pub(crate) async fn run(context: Arc<Context>) {
    let mut assigned = context.assigned_volumes.subscribe();
    let lanes = Arc::new(Lanes::new());
    let mut workers = JoinSet::new();
    let mut known = BTreeSet::new();
    let mut wanted = on_disk(&context).unwrap_or_default();

    loop {
        wanted.extend(assigned.borrow_and_update().iter().map(|listed| listed.volume.clone()));
        for volume in wanted.drain(..).filter(|volume| known.insert(volume.clone())) {
            let lanes = Arc::clone(&lanes);
            workers.spawn(keep_working(Worker { context: Arc::clone(&context), volume, lanes }));
        }
        tokio::select! {
            _ = assigned.changed() => {}
            Some(Ok(volume)) = workers.join_next() => drop(known.remove(&volume)),
        }
    }
}

/// Runs `worker` to its end, and again after a panic. Returns its volume.
async fn keep_working(worker: Worker) -> VolumeKey {
    let VolumeKey { deployment, id } = &worker.volume;
    let span = tracing::info_span!("volume", %deployment, volume = %id);
    let start = || tokio::spawn(worker.clone().run().instrument(span.clone()));
    while let Err(error) = AbortOnDropHandle::new(start()).await {
        tracing::error!(%deployment, %error, "the worker of a volume panicked");
        sleep(PANIC_PAUSE).await;
    }
    sleep(RESTART_AFTER).await;
    worker.volume
}

fn on_disk(context: &Context) -> Result<Vec<VolumeKey>, FileError> {
    let names = names_in(&context.data_dir.join(VOLUMES))?;
    Ok(names.iter().filter_map(|name| Places::volume_named(name)).collect())
}
