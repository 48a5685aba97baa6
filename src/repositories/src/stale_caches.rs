//! Removes this server's caches of repositories that no longer exist, including repositories that
//! were removed while the server was down.

use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

use crate::HostedRepositories;
use swell_raft::Node;
use swell_records::{
    repository::Repository,
    tables::{ReadTables as _, key},
};
use swell_values::ids::RepositoryName;

/// Minimum and maximum pause between two scans.
const PAUSE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));
/// The pause is this multiple of the time that the previous scan took. Scanning many repositories
/// then takes no larger share of the time.
const PAUSE_FACTOR: u32 = 200;

/// Periodically compares the caches with this server's copy of the cluster's state. Runs until it
/// is dropped.
pub async fn remove_stale_caches(repositories: HostedRepositories, node: Node) -> Infallible {
    let created_at = |name: &RepositoryName| {
        Some(node.view().get::<Repository>(&key(name.as_str())).ok()??.created_at)
    };
    loop {
        let began = Instant::now();
        if let Err(error) = repositories.remove_stale(created_at).await {
            tracing::warn!(%error, "failed to remove the cache of a repository, trying again");
        }
        tokio::time::sleep((began.elapsed() * PAUSE_FACTOR).clamp(PAUSE.0, PAUSE.1)).await;
    }
}
