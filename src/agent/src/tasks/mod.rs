//! Runs tasks on this target. There is one worker for each attempt that a server lists or that has
//! a directory on disk.
//!
//! - `attempt`: runs one attempt, from preparing its files to reporting its result
//! - `relay`: moves its output to those who read it

mod attempt;
mod relay;

use std::{collections::BTreeSet, sync::Arc};

use tokio::task::JoinSet;

use self::attempt::Attempt;
use crate::{
    context::Context,
    data::OpenClones,
    state::{attempt_key::AttemptKey, data_folder::names_in},
};

/// Starts workers until the future is dropped. Their commands keep running after that, and the next
/// agent adopts them.
pub(crate) async fn run(context: Arc<Context>, clones: OpenClones) {
    let mut assigned = context.assigned_tasks.subscribe();
    let mut workers = JoinSet::new();
    let mut known = BTreeSet::new();
    let folders = names_in(&context.data_dir.join("tasks")).unwrap_or_default();
    let mut wanted: BTreeSet<AttemptKey> =
        folders.iter().filter_map(|name| AttemptKey::from_folder_name(name)).collect();

    loop {
        wanted.extend(assigned.borrow_and_update().iter().map(AttemptKey::of));
        for key in std::mem::take(&mut wanted).into_iter().filter(|key| known.insert(*key)) {
            let attempt = Attempt::new(Arc::clone(&context), clones.clone(), key);
            workers.spawn(async move {
                attempt.run().await;
                key
            });
        }
        loop {
            tokio::select! {
                _ = assigned.changed() => break,
                Some(Ok(key)) = workers.join_next() => drop(known.remove(&key)),
            }
        }
    }
}
