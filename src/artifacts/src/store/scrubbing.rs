//! Checks what is stored against its digests, a little at a time. Bytes rot on disks, and the artifact of an older release is read only when a
//! rollback needs it.

use std::{convert::Infallible, time::Duration};

use super::{ContentStore, Embedded, Level, Result};
use swell_model::{digest::Digest, units::Millis};

/// Interval of sweeps of what deletions left, and of checks.
pub(super) const SWEEP_EVERY: Duration = Duration::from_secs(600);

/// Interval of sweeps at a water mark. Space must show before the leader deletes more.
const SWEEP_FULL_EVERY: Duration = Duration::from_secs(10);

/// Bytes that are checked with each sweep: a terabyte a month.
const SCRUBBED_PER_SWEEP: u64 = 256 << 20;

/// Objects that are listed at once.
const PAGE: usize = 100;

/// What checking an object costs at least, in bytes that could be read instead.
const OBJECT_BYTES_MIN: u64 = 64 << 10;

/// Sweeps what deletions left on this server's disk, and looks for damage.
pub(super) async fn maintain(disk: &Embedded) -> Infallible {
    let mut scrubbed = None;
    loop {
        for _ in 0..SWEEP_EVERY.as_secs() / SWEEP_FULL_EVERY.as_secs() {
            tokio::time::sleep(SWEEP_FULL_EVERY).await;
            let is_full = disk.usage().await.is_ok_and(|usage| usage.level > Level::Normal);
            if is_full && let Err(error) = disk.sweep_deleted(Millis(0)).await {
                tracing::warn!(%error, "failed to free the space of deleted content");
            }
        }
        if let Err(error) = disk.sweep().await {
            tracing::warn!(%error, "failed to sweep the content store");
        }
        scrubbed = scrub_next(disk, scrubbed, SCRUBBED_PER_SWEEP).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to list the content store, checking it from its beginning");
            None
        });
    }
}

/// Checks the objects after `after`, in the order of their digests, until about `bytes` were read. Damaged ones are set aside, as
/// [`ContentStore::scrub`] does. Returns the last one that was checked; `None` at the end of the store.
///
/// # Errors
/// When the store cannot be listed.
pub(super) async fn scrub_next(store: &dyn ContentStore, mut after: Option<Digest>, bytes: u64) -> Result<Option<Digest>> {
    let mut read = 0;
    loop {
        let objects = store.list(after, PAGE).await?;
        if objects.is_empty() {
            return Ok(None);
        }
        for object in objects {
            if let Err(error) = store.scrub(object.digest).await {
                // A bad sector must not keep the others unchecked.
                tracing::error!(digest = %object.digest, %error, "failed to check content; see the server's disk");
            }
            after = Some(object.digest);
            read += object.size.max(OBJECT_BYTES_MIN);
            if read >= bytes {
                return Ok(after);
            }
        }
    }
}
