//! Runs the clones that the servers list for this target. A clone is never adopted: each agent
//! first removes all that the last one has left, and builds again what is still wanted.
//!
//! - `worker`: follows the orders of one clone, and reports its result
//! - `rehearsal`: tries a migration, and the releases before and after it
//! - `migration`: runs that migration, and sees what it does
//! - `replay`: sends recorded requests to a release
//! - `blame`: whether a failure is the clone's own fault
//! - `masks`: keeps the values of recorded requests out of what is reported
//! - `open`: the clones in which a person's command may run
//! - `copy`: the data and the services of a clone
//! - `network`: its networks, which lead only to each other
//! - `room`: the memory and the disk that it may take

mod blame;
mod copy;
mod masks;
mod migration;
mod network;
mod open;
mod rehearsal;
mod replay;
mod room;
mod worker;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{task::JoinSet, time::sleep};
use tracing::Instrument as _;

pub(crate) use self::open::OpenClones;
use super::seal::CLONES;
use crate::{context::Context, state::data_folder::names_in};

/// The pause before a worker is started again for a clone that is still listed.
const RESTART_AFTER: Duration = Duration::from_secs(2);

/// Starts workers until the future is dropped, which ends their clones.
pub(crate) async fn run(context: Arc<Context>, open: OpenClones) {
    let folder = context.data_dir.join(CLONES);
    for name in names_in(&folder).unwrap_or_default() {
        worker::clear(&context, folder.join(name)).await;
    }

    let mut assigned = context.assigned_clones.subscribe();
    let mut workers = JoinSet::new();
    let mut known = BTreeSet::new();
    loop {
        let listed = assigned.borrow_and_update().clone();
        for key in listed.into_iter().map(|it| it.clone).filter(|key| known.insert(key.clone())) {
            let span = tracing::info_span!("clone", deployment = %key.deployment, clone = %key.id);
            let work = worker::run(Arc::clone(&context), open.clone(), key.clone());
            workers.spawn(async move {
                work.instrument(span).await;
                sleep(RESTART_AFTER).await;
                key
            });
        }
        tokio::select! {
            _ = assigned.changed() => {}
            Some(Ok(key)) = workers.join_next() => drop(known.remove(&key)),
        }
    }
}
