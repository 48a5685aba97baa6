//! Verifies stored objects against their digests, a few at a time. Data on disks can rot, and the
//! artifact of an older release is otherwise read only when a rollback needs it.

use std::{convert::Infallible, time::Duration};

use super::{ContentStore, Embedded, Level, Result, Totals};
use swell_values::{digest::Digest, units::Millis};

/// Interval between purges of deleted objects. Each purge is followed by a scrubbing step.
pub(super) const PURGE_EVERY: Duration = Duration::from_secs(600);

/// Interval between purges while the disk is at a water mark. The freed space must become visible
/// before the leader deletes more.
const PURGE_FULL_EVERY: Duration = Duration::from_secs(10);

/// Number of purges over which the whole store is scrubbed, if the bounds below allow it. This
/// amounts to 30 days.
const PURGES_PER_ROUND: u64 = 30 * 24 * 3600 / PURGE_EVERY.as_secs();

/// Bounds on the bytes scrubbed after each purge. They amount to 36 to 576 GiB a day.
const SCRUBBED_BYTES_MIN: u64 = 256 << 20;
const SCRUBBED_BYTES_MAX: u64 = 4 << 30;

/// The file in the store's directory that names the last object checked. It is empty between two
/// rounds.
const CURSOR_FILE: &str = "scrub-cursor";

/// Objects that are listed at once.
const PAGE: usize = 100;

/// The fixed cost of checking an object, expressed as the bytes that could be read in the same
/// time.
const OBJECT_BYTES_MIN: u64 = 64 << 10;

/// Periodically purges deleted objects from this server's disk, and scrubs the stored ones.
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

/// Reads the saved cursor. If its file is missing or damaged, a new round begins.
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

/// Checks the objects after `after` in digest order, until about `bytes` have been read. Damaged
/// objects are quarantined, as by [`ContentStore::scrub`]. Returns the last object checked, or
/// `None` at the end of the store.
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
                // Continue, so that one bad sector does not leave the other objects unchecked.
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
