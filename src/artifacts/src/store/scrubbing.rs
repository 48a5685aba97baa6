//! Checks what is stored against its digests, a little at a time. Bytes rot on disks, and the
//! artifact of an older release is read only when a rollback needs it.

use std::{convert::Infallible, time::Duration};

use super::{ContentStore, Embedded, Level, Result, Totals};
use swell_model::{digest::Digest, units::Millis};

/// Interval of purges of what deletions left, and of checks.
pub(super) const PURGE_EVERY: Duration = Duration::from_secs(600);

/// Interval of purges at a water mark. Space must show before the leader deletes more.
const PURGE_FULL_EVERY: Duration = Duration::from_secs(10);

/// Purges in which the whole store is checked, if the bounds below allow it: 30 days.
const PURGES_PER_ROUND: u64 = 30 * 24 * 3600 / PURGE_EVERY.as_secs();

/// Bounds of the bytes that are checked with each purge: 36 to 576 GiB a day.
const SCRUBBED_BYTES_MIN: u64 = 256 << 20;
const SCRUBBED_BYTES_MAX: u64 = 4 << 30;

/// The file in the store's folder that names the object that was checked last. Empty between two
/// rounds.
const CURSOR_FILE: &str = "scrub-cursor";

/// Objects that are listed at once.
const PAGE: usize = 100;

/// What checking an object costs at least, in bytes that could be read instead.
const OBJECT_BYTES_MIN: u64 = 64 << 10;

/// Purges what deletions left on this server's disk, and looks for damage.
pub(super) async fn maintain(disk: &Embedded) -> Infallible {
    let mut cursor = load_cursor(disk).await;
    loop {
        for _ in 0..PURGE_EVERY.as_secs() / PURGE_FULL_EVERY.as_secs() {
            tokio::time::sleep(PURGE_FULL_EVERY).await;
            let is_full = disk.usage().await.is_ok_and(|usage| usage.level > Level::Normal);
            if is_full && let Err(error) = disk.purge_older(Millis(0)).await {
                tracing::warn!(%error, "failed to free the space of deleted content");
            }
        }
        if let Err(error) = disk.purge().await {
            tracing::warn!(%error, "failed to purge the content store");
        }
        let totals = disk.usage().await.ok().and_then(|usage| usage.totals).unwrap_or_default();
        cursor = advance(disk, cursor, bytes_per_purge(totals)).await;
    }
}

pub(super) fn bytes_per_purge(Totals { bytes, objects }: Totals) -> u64 {
    ((bytes + objects * OBJECT_BYTES_MIN) / PURGES_PER_ROUND)
        .clamp(SCRUBBED_BYTES_MIN, SCRUBBED_BYTES_MAX)
}

/// A file that is missing or damaged begins a new round.
pub(super) async fn load_cursor(disk: &Embedded) -> Option<Digest> {
    tokio::fs::read_to_string(disk.dir().join(CURSOR_FILE)).await.ok()?.parse().ok()
}

/// Checks about `bytes` after `cursor`. Saves the new cursor for the next process, and returns it.
pub(super) async fn advance(disk: &Embedded, cursor: Option<Digest>, bytes: u64) -> Option<Digest> {
    let cursor = scrub_next(disk, cursor, bytes).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to list the content store, checking it from its beginning");
        None
    });
    let text = cursor.map(|digest| digest.hex()).unwrap_or_default();
    if let Err(error) = tokio::fs::write(disk.dir().join(CURSOR_FILE), text).await {
        tracing::warn!(%error, "failed to save how far content was checked");
    }
    cursor
}

/// Checks the objects after `after`, in the order of their digests, until about `bytes` were read.
/// Damaged ones are set aside, as [`ContentStore::scrub`] does. Returns the last one that was
/// checked; `None` at the end of the store.
///
/// # Errors
/// When the store cannot be listed.
pub(super) async fn scrub_next(
    store: &dyn ContentStore,
    mut after: Option<Digest>,
    bytes: u64,
) -> Result<Option<Digest>> {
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
