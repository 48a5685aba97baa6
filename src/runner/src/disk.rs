//! The disk of an attempt, which is a volume that holds its checkout and `$OUT`. Also watches the
//! free space on the runner's underlying disk.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::{task::spawn_blocking, time::sleep};

use super::{
    context::Context,
    folder::{FolderError, make_dir},
    phase_outcome::Shortage,
    run::{Run, Stop, lost},
};
use swell_sandbox::{runtime::is_disk_full, shim::ContainerSpec, volume::Exhausted};
use swell_system::{disk_space, error_chain::chain, files::failed};
use swell_values::units::ByteSize;

/// The smallest volume that is worth making, in bytes.
const VOLUME_BYTES_MIN: u64 = 8 << 20;

/// The free bytes beyond the reserve that the smallest volume requires: see [`bytes_allowed`].
const AVAILABLE_BYTES_MIN: u64 = 2 * VOLUME_BYTES_MIN;

/// How often space is freed on a full disk.
const FREE_EVERY: Duration = Duration::from_secs(2);

/// Interval between checks of the runner's own disk while a phase runs.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The bytes that a requested disk of `size` gets in `folder`. This is at most half of the free
/// space, so that no single build can fill the runner's disk.
fn bytes_allowed(folder: &Path, size: ByteSize) -> Result<u64, FolderError> {
    Ok(size.0.min(disk_space::of(folder).map_err(failed("measure", folder))?.available / 2))
}

/// Whether the disk of `folder` is too full for a further attempt.
pub(super) fn lacks_space(folder: &Path) -> bool {
    disk_space::of(folder).is_ok_and(|space| space.available < AVAILABLE_BYTES_MIN)
}

/// Removes unused caches and layers whenever the disk lacks space. New attempts normally do that,
/// but a full runner gets none. Never returns.
pub(super) async fn keep_space(context: Arc<Context>) {
    let mut was_full = false;
    loop {
        let is_full = lacks_space(&context.root);
        match (was_full, is_full) {
            (false, true) => {
                tracing::warn!(folder = %context.root.display(), "disk is full, accepting no builds")
            }
            (true, false) => tracing::info!("disk has space, accepting builds again"),
            _ => {}
        }
        was_full = is_full;
        let context = Arc::clone(&context);
        if is_full && let Err(error) = spawn_blocking(move || free_space(&context)).await {
            tracing::error!(%error, "failed to free space");
        }
        sleep(FREE_EVERY).await;
    }
}

fn free_space(context: &Context) {
    if let Err(error) = context.caches.shrink() {
        tracing::debug!(%error, "failed to remove unused caches");
    }
    // If another task holds the lock, that task frees space itself.
    let Ok(_turn) = context.layers.turn.try_lock() else { return };
    if let Err(error) = context.layers.make_space(AVAILABLE_BYTES_MIN) {
        tracing::debug!(error = %chain(&error), "failed to free enough space by removing unused layers");
    }
}

impl Run {
    /// Creates an empty disk of `size`, or a smaller one if space is short. Returns its size in
    /// bytes.
    pub(super) async fn make_disk(&self, size: ByteSize) -> Result<u64, Stop> {
        let folder = self.folder.clone();
        let has_volumes = self.context.has_volumes;
        let inodes = self.context.options.caps.inodes;
        let make = move || -> Result<u64, Stop> {
            swell_system::crash::delay("attempt::disk_delay_ms");
            folder.clear_disk()?;
            let bytes = bytes_allowed(folder.path(), size)?;
            if has_volumes {
                if bytes < VOLUME_BYTES_MIN {
                    return Err(lost("the runner's disk is full"));
                }
                folder.volume().create(bytes, inodes).map_err(FolderError::from)?;
            }
            [folder.workspace(), folder.out(), folder.home()]
                .iter()
                .try_for_each(|dir| make_dir(dir))?;
            Ok(bytes)
        };
        self.run_blocking(make).await?
    }

    /// Recreates the disk, unless its size `made` equals what a disk of `size` would get now.
    pub(super) async fn resize_disk(&self, made: Option<u64>, size: ByteSize) -> Result<(), Stop> {
        let folder = self.folder.clone();
        if made != Some(self.run_blocking(move || bytes_allowed(folder.path(), size)).await??) {
            self.make_disk(size).await?;
        }
        Ok(())
    }

    /// Mounts the disk if necessary, as after a runner restart. Returns the first user id of the
    /// disk's id range.
    pub(super) async fn open_disk(&self) -> Result<u32, Stop> {
        if !self.context.has_volumes {
            return Ok(ContainerSpec::ID_BASE);
        }
        let volume = self.folder.volume();
        Ok(self
            .run_blocking(move || volume.mount().and_then(|()| volume.id_base()))
            .await?
            .map_err(FolderError::from)?)
    }

    /// Fails if writes to the disk were lost, so that no artifact is built from incomplete files.
    pub(super) async fn check_disk(&self) -> Result<(), Stop> {
        let volume = self.folder.volume();
        Ok(self.run_blocking(move || volume.check_writes()).await?.map_err(FolderError::from)?)
    }

    /// Determines which kind of space a writer ran out of, if any. `size` is the granted disk size,
    /// and `output` is the writer's final output.
    pub(super) async fn shortage(
        &self,
        size: ByteSize,
        output: String,
    ) -> Result<Option<Shortage>, Stop> {
        let folder = self.folder.clone();
        let look = move || match folder.volume().exhausted(&output) {
            _ if is_disk_full(folder.path()) => Some(Shortage::RunnerDisk),
            Some(Exhausted::Bytes(had)) if had < size.0 => Some(Shortage::RunnerDisk),
            Some(Exhausted::Bytes(_)) => Some(Shortage::Disk(size)),
            Some(Exhausted::Inodes(inodes)) => Some(Shortage::Inodes(inodes)),
            None => None,
        };
        self.run_blocking(look).await
    }
}

/// Completes when the disk of `folder` has only its reserve left. Volumes are sparse, so several
/// together can fill the disk.
pub(super) async fn reserve_reached(folder: PathBuf) {
    loop {
        sleep(POLL_INTERVAL).await;
        let folder = folder.clone();
        if matches!(spawn_blocking(move || disk_space::of(&folder)).await, Ok(Ok(space)) if space.available == 0)
        {
            return;
        }
    }
}
