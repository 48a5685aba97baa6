//! Watches whether a disk of this target is full, so that the session can tell the servers.

use std::{path::PathBuf, time::Duration};

use tokio::{sync::watch, task::spawn_blocking, time::sleep};

use swell_system::disk_space;

const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Whether the disk of one of `folders` has only its reserve left, so that it takes no artifact.
/// The checks run in their own task, because a disk may hang. They end with the last receiver.
pub(crate) fn start(folders: Vec<PathBuf>) -> watch::Receiver<bool> {
    let (sender, receiver) = watch::channel(false);
    tokio::spawn(async move {
        while !sender.is_closed() {
            let folders = folders.clone();
            let Ok(is_full) = spawn_blocking(move || is_any_full(&folders)).await else { return };
            sender.send_if_modified(|was_full| std::mem::replace(was_full, is_full) != is_full);
            sleep(CHECK_EVERY).await;
        }
    });
    receiver
}

fn is_any_full(folders: &[PathBuf]) -> bool {
    let mut disks = folders.iter().filter_map(|folder| disk_space::of(folder).ok());
    disks.any(|disk| disk.capacity > 0 && disk.available == 0)
}
