//! Removes this server's caches of repositories that are gone, also of those that went while it was
//! away. Knows nothing of git.

use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

use crate::HostedRepositories;
use swell_model::{
    ids::RepositoryName,
    repository::Repository,
    tables::{ReadTables as _, key},
};
use swell_raft::Node;

/// Least and longest pause between two looks.
const PAUSE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));
/// A pause is so many times as long as the look before it, so that many repositories cost no larger
/// share of the time.
const PAUSE_FACTOR: u32 = 200;

/// Compares the caches with this server's state, until it is dropped.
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
