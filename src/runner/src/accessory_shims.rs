//! Finds, watches and kills the shims of the accessories that run beside the tests. It knows only
//! the attempt's directory, so it also works for an attempt that is being discarded.

use std::{convert::Infallible, fs, path::PathBuf, time::Duration};

use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::folder::Folder;
use swell_sandbox::runtime::{self, RuntimeError, ShimStatus};
use swell_system::error_chain::chain;
use swell_values::ids::ServiceName;

const WATCH_EVERY: Duration = Duration::from_millis(250);
/// How long a shim may take to kill its accessory and to record that.
const KILLED_WITHIN: Duration = Duration::from_secs(30);

/// The directory of an accessory's shim.
pub(crate) fn shim_dir(folder: &Folder, name: &ServiceName) -> PathBuf {
    folder.accessory_shims().join(name.as_str())
}

/// The directories of the shims of all accessories that the attempt has started.
pub(crate) async fn shim_dirs(folder: &Folder) -> Vec<PathBuf> {
    let shims = folder.accessory_shims();
    let list = move || fs::read_dir(shims).into_iter().flatten().flatten().map(|it| it.path());
    spawn_blocking(move || list().collect()).await.unwrap_or_default()
}

/// Kills the accessories of an attempt, and waits until nothing of them runs.
pub(crate) async fn clear_accessories(folder: &Folder) -> Result<(), String> {
    for dir in shim_dirs(folder).await {
        let cleared = async {
            // The shim records the kill, so that a restarted runner does not take it for a fault.
            if let Some(shim) = runtime::adopt(&dir).await? {
                shim.kill()?;
                timeout(KILLED_WITHIN, shim.wait()).await.ok().transpose()?;
            }
            runtime::clear(&dir).await
        };
        cleared.await.map_err(|error: RuntimeError| chain(&error))?;
    }
    Ok(())
}

/// Whether the shim in `status` has ended without being asked to.
pub(crate) fn has_failed(status: &ShimStatus) -> bool {
    match status {
        ShimStatus::Exited(exit) => !exit.stopped && !exit.timed_out,
        ShimStatus::Vanished => true,
        ShimStatus::NotStarted | ShimStatus::Running(_) => false,
    }
}

/// Stops the shim in `script` once an accessory has failed, because tests that wait for their
/// database could hang until the build's timeout. Never returns.
pub(crate) async fn stop_script_at_an_exit(folder: Folder, script: PathBuf) -> Infallible {
    let dirs = shim_dirs(&folder).await;
    if dirs.is_empty() {
        return std::future::pending().await;
    }
    loop {
        sleep(WATCH_EVERY).await;
        for dir in &dirs {
            if runtime::status(dir).await.is_ok_and(|status| has_failed(&status))
                && let Ok(Some(shim)) = runtime::adopt(&script).await
                && let Err(error) = shim.stop()
            {
                tracing::warn!(error = %chain(&error), "failed to stop a phase");
            }
        }
    }
}
