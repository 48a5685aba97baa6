//! Transfers between an attempt and the cluster or a forge. They are retried while the other side
//! is unavailable, so that a server restart does not lose an attempt.

use std::{
    fs::File,
    io::{self, Seek as _, SeekFrom},
    path::Path,
    time::Duration,
};

use futures::StreamExt as _;
use tokio::time::{Instant, sleep};
use tokio_util::io::ReaderStream;

use super::cluster::{Cluster, ClusterError};
use swell_artifacts::store::ByteStream;
use swell_git::GitError;
use swell_records::pipeline::OpenLogins;
use swell_system::backoff::Backoff;
use swell_values::digest::Digest;
use swell_wire::build::{assignment::AttemptKey, report::UploadKind};

/// Bytes of a file that are read at once.
const READ_BYTES: usize = 256 << 10;

/// The initial and the maximum delay before a transfer is retried.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// How long a runner retries a fetch from a server or a forge. This is short, because little is
/// lost with an attempt that has not begun.
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(60);

/// Uploads an object, and retries until it is stored or refused. `open` returns the object's bytes
/// from a given offset on. The caller applies the timeout.
pub(super) async fn upload(
    cluster: &dyn Cluster,
    attempt: AttemptKey,
    kind: UploadKind,
    digest: Digest,
    open: impl Fn(u64) -> io::Result<ByteStream>,
) -> Result<(), ClusterError> {
    let mut backoff = BACKOFF;
    let mut offset = 0;
    loop {
        let content = open(offset).map_err(|error| {
            ClusterError::Refused(format!(
                "failed to open the file to upload on the runner: {error}"
            ))
        })?;
        match cluster.upload(attempt, kind, digest, offset, content).await {
            Err(ClusterError::Unavailable(error)) => {
                tracing::warn!(build = %attempt.0, kind = kind.name(), error, "failed to upload, trying again");
            }
            done => return done,
        }
        sleep(backoff.next_delay()).await;
        offset = cluster.upload_offset(attempt, kind, digest).await.unwrap_or(0);
    }
}

/// Runs `fetch`, and retries for up to `max_wait` while its source is unreachable or busy.
pub(super) async fn fetch_source<F>(
    max_wait: Duration,
    fetch: impl Fn() -> F,
) -> Result<(), GitError>
where
    F: Future<Output = Result<(), GitError>>,
{
    let deadline = Instant::now() + max_wait;
    let mut backoff = BACKOFF;
    loop {
        match fetch().await {
            Err(error @ GitError::Unreachable { .. }) if Instant::now() < deadline => {
                tracing::warn!(%error, "failed to fetch from a source, trying again");
            }
            done => return done,
        }
        sleep(backoff.next_delay()).await;
    }
}

/// Fetches the logins of an attempt, and retries for up to `max_wait` while the server is
/// unreachable or busy.
pub(super) async fn fetch_logins(
    cluster: &dyn Cluster,
    attempt: AttemptKey,
    max_wait: Duration,
) -> Result<OpenLogins, ClusterError> {
    let deadline = Instant::now() + max_wait;
    let mut backoff = BACKOFF;
    loop {
        match cluster.logins(attempt).await {
            Err(ClusterError::Unavailable(_)) if Instant::now() < deadline => {
                sleep(backoff.next_delay()).await
            }
            done => return done,
        }
    }
}

/// Opens a file as a stream of its bytes from `offset` on.
pub(super) fn stream_of_file(path: &Path, offset: u64) -> io::Result<ByteStream> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(offset))?;
    Ok(ReaderStream::with_capacity(tokio::fs::File::from_std(file), READ_BYTES).boxed())
}
