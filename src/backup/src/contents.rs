//! Determines the recovery point of a cluster's state, and the objects that the state needs.
//! Blocking, and must run on one of the runtime's threads.

use std::{collections::BTreeSet, sync::Arc};

use futures::{StreamExt as _, stream};
use tokio::runtime::Handle;

use crate::error::Result;
use swell_artifacts::{
    segments::{Limits, SegmentReader, list},
    store::{ContentStore, StoreError},
};
use swell_records::{
    archive::ArchiveSegment,
    backup::{RecoveryPoint, essential_content},
    cluster::Cluster,
    server::Servers,
    tables::{ReadTables as _, SCAN_RECORDS_MAX, Scan},
};
use swell_storage::View;
use swell_values::digest::Digest;

/// Number of objects that are looked up concurrently. Each lookup may take a round trip to a bucket
/// or another server.
const STATS_AT_ONCE: usize = 32;

/// Describes the moment that `view` shows.
pub fn recovery_point(view: &View) -> Result<RecoveryPoint> {
    let Cluster { generation, epoch, clock, last_event, event_head, .. } = Cluster::load(view)?;
    let servers = Servers::load(view)?
        .members
        .into_iter()
        .map(|(id, server)| (id, server.info.api_address))
        .collect();
    Ok(RecoveryPoint {
        at: clock.real(),
        generation,
        term: epoch.0,
        index: view.applied(),
        last_event,
        event_head,
        servers,
    })
}

/// Returns the objects that a backup of `view` must hold, and the number of the archive's list
/// segments that could not be read.
pub(crate) fn essential_objects(
    view: &View,
    content: &Arc<dyn ContentStore>,
) -> Result<(BTreeSet<Digest>, u64)> {
    let mut objects = essential_content(view)?;
    let mut unreadable = 0;
    for ArchiveSegment { summary, .. } in
        view.scan::<ArchiveSegment>(&Scan::all(), SCAN_RECORDS_MAX)?
    {
        let mut reader = SegmentReader::new(Arc::clone(content), Limits::of_background_work());
        match Handle::current().block_on(list::below(&mut reader, vec![summary])) {
            Ok(listed) => objects.extend(listed),
            // Lost history must not prevent a backup of the current state.
            Err(error) => {
                tracing::warn!(%error, "failed to read a list of the archive");
                unreadable += 1;
            }
        }
    }
    Ok((objects, unreadable))
}

/// Counts the objects that the cluster of `view` needs and `content` lacks.
pub fn count_missing_objects(view: &View, content: &Arc<dyn ContentStore>) -> Result<u64> {
    let (objects, unreadable) = essential_objects(view, content)?;
    let is_stored = move |digest: Digest| async move {
        content.stat(digest).await.map(|stored| stored.is_some())
    };
    Ok(unreadable + Handle::current().block_on(count_missing(objects, is_stored))?)
}

async fn count_missing<F>(
    objects: BTreeSet<Digest>,
    is_stored: impl FnMut(Digest) -> F,
) -> Result<u64>
where
    F: Future<Output = std::result::Result<bool, StoreError>>,
{
    let mut answers = stream::iter(objects).map(is_stored).buffer_unordered(STATS_AT_ONCE);
    let mut missing = 0;
    while let Some(answer) = answers.next().await {
        missing += u64::from(!answer?);
    }
    Ok(missing)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{sync::Barrier, time::timeout};

    use super::*;

    #[tokio::test]
    async fn missing_objects_are_looked_for_many_at_a_time() {
        let objects =
            (0..2 * STATS_AT_ONCE).map(|number| Digest::of(&number.to_le_bytes())).collect();
        let together = &Barrier::new(STATS_AT_ONCE);
        let stored = Digest::of(&0_usize.to_le_bytes());
        let is_stored = move |digest: Digest| async move {
            together.wait().await;
            Ok::<_, StoreError>(digest == stored)
        };
        let missing = timeout(Duration::from_secs(5), count_missing(objects, is_stored))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(missing, 2 * STATS_AT_ONCE as u64 - 1);
    }
}
