//! The recovery point and the objects that belong to a state. Blocking, on a thread of the runtime. Knows nothing of files.

use std::{collections::BTreeSet, sync::Arc};

use tokio::runtime::Handle;

use crate::error::Result;
use swell_artifacts::{
    segments::{Limits, SegmentReader, list},
    store::ContentStore,
};
use swell_model::{
    archive::ArchiveSegment,
    backup::{RecoveryPoint, essential_content},
    cluster::Cluster,
    digest::Digest,
    server::Servers,
    tables::{ReadTables as _, SCAN_RECORDS_MAX, Scan},
};
use swell_storage::View;

/// Describes the moment that `view` shows.
pub fn recovery_point(view: &View) -> Result<RecoveryPoint> {
    let Cluster { generation, epoch, clock, last_event, event_head, .. } = Cluster::load(view)?;
    let servers = Servers::load(view)?.members.into_iter().map(|(id, server)| (id, server.info.api_address)).collect();
    Ok(RecoveryPoint { at: clock.now, generation, term: epoch.0, index: view.applied(), last_event, event_head, servers })
}

/// The objects that a backup of `view` holds, and the number of lists of the archive that could not be followed.
pub(crate) fn essential_objects(view: &View, content: &Arc<dyn ContentStore>) -> Result<(BTreeSet<Digest>, u64)> {
    let (mut objects, mut unreadable) = (essential_content(view)?, 0);
    for ArchiveSegment { summary, .. } in view.scan::<ArchiveSegment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        let mut reader = SegmentReader::new(Arc::clone(content), Limits::of_background_work());
        match Handle::current().block_on(list::below(&mut reader, vec![summary])) {
            Ok(listed) => objects.extend(listed),
            // Lost history must not keep the present from being saved.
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
    let (objects, mut missing) = essential_objects(view, content)?;
    for digest in objects {
        missing += u64::from(Handle::current().block_on(content.stat(digest))?.is_none());
    }
    Ok(missing)
}
