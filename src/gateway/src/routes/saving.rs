//! Loads the saved table when the gateway starts, and saves its changes in the background.
//! `table_file` has the format.

use std::{path::PathBuf, time::Duration};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    table::TableHandle,
    table_file::{self, SavedTable, TableFile},
};
use swell_values::ids::GatewayId;
use swell_wire::desired::StateVersion;

/// Interval between saves of a changing table, and delay before a failed save is retried. An
/// instance that left the routes is drained only once that change is on disk, so this interval may
/// also delay draining.
const SAVE_EVERY: Duration = Duration::from_secs(1);

/// Returns the saved table, or `None` if it is missing or damaged.
pub async fn load(path: PathBuf) -> Option<SavedTable> {
    match tokio::task::spawn_blocking(move || table_file::load(&path)).await {
        Ok(Ok(saved)) => saved,
        Ok(Err(error)) => {
            tracing::warn!(%error, "starting without routes");
            None
        }
        Err(error) => {
            tracing::warn!(%error, "starting without routes");
            None
        }
    }
}

/// Saves the current table when it changes, at most once per [`SAVE_EVERY`], and once more at
/// shutdown. Publishes the version on disk through `saved`. While the disk is full, the servers see
/// that departing instances wait for this gateway, until its grace period ends.
pub async fn save_tables(
    path: PathBuf,
    gateway: GatewayId,
    table: TableHandle,
    mut unsaved: watch::Receiver<StateVersion>,
    saved: watch::Sender<Option<StateVersion>>,
    stop: CancellationToken,
) {
    let mut is_failing = false;
    let mut file = TableFile::new(path.clone(), gateway.clone());
    loop {
        let is_last = !matches!(stop.run_until_cancelled(unsaved.changed()).await, Some(Ok(())));
        if is_last && !unsaved.has_changed().unwrap_or(false) {
            return;
        }

        unsaved.mark_unchanged();
        let table = table.clone();
        let saving = tokio::task::spawn_blocking(move || {
            let result = file.save(&table);
            (file, result)
        });
        let result;
        (file, result) = match saving.await {
            Ok((file, result)) => (file, result.map_err(|error| error.to_string())),
            Err(error) => (TableFile::new(path.clone(), gateway.clone()), Err(error.to_string())),
        };

        match result {
            Ok(state_version) => {
                is_failing = false;
                saved.send_replace(Some(state_version));
            }
            Err(error) => {
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(
                        error,
                        "failed to save routes, a restart would bring back older ones; trying again"
                    );
                }
                unsaved.mark_changed();
            }
        }

        if is_last {
            return;
        }
        stop.run_until_cancelled(tokio::time::sleep(SAVE_EVERY)).await;
    }
}
