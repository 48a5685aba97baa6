//! Bytes between an attempt and the cluster, repeated while no server answers: a server that restarts costs no attempt. Knows nothing of
//! what the bytes are.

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
use swell_git::{GitError, Mirror};
use swell_model::{
    build::{assignment::AttemptKey, report::UploadKind},
    digest::Digest,
    pipeline::OpenLogins,
    repository::CommitId,
};

/// Bytes of a file that are read at once.
const READ_BYTES: usize = 256 << 10;

/// First and longest pause before a transfer is repeated.
const RETRY_AFTER: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// How long fetching from a server is repeated. Little is lost with an attempt that has not begun.
const FETCH_PATIENCE: Duration = Duration::from_secs(60);

/// Uploads what `open` yields from a given byte on, until it is stored or refused. The caller bounds the time.
pub(super) async fn upload(
    cluster: &dyn Cluster,
    attempt: AttemptKey,
    kind: UploadKind,
    digest: Digest,
    open: impl Fn(u64) -> io::Result<ByteStream>,
) -> Result<(), ClusterError> {
    let (mut pause, mut offset) = (RETRY_AFTER.0, 0);
    loop {
        let content = open(offset).map_err(|error| ClusterError::Refused(format!("failed to open it on the runner: {error}")))?;
        match cluster.upload(attempt, kind, digest, offset, content).await {
            Err(ClusterError::Unavailable(error)) => {
                tracing::warn!(build = %attempt.0, kind = kind.name(), error, "failed to upload, trying again");
            }
            done => return done,
        }
        back_off(&mut pause).await;
        offset = cluster.upload_offset(attempt, kind, digest).await.unwrap_or(0);
    }
}

/// Fetches a commit of a hosted repository, again while the server is away or busy.
pub(super) async fn fetch_hosted(mirror: &Mirror, commit: &CommitId) -> Result<(), GitError> {
    let (deadline, mut pause) = (Instant::now() + FETCH_PATIENCE, RETRY_AFTER.0);
    loop {
        match mirror.fetch_commit(commit).await {
            Err(error @ GitError::Unreachable { .. }) if Instant::now() < deadline => {
                tracing::warn!(%error, "failed to fetch from the server, trying again");
            }
            // The runner's token is at fault, not the pipeline: another runner may build it.
            Err(GitError::Denied { .. }) => {
                return Err(GitError::Failed { what: "fetching".into(), detail: "the server refused the runner's token".into() });
            }
            done => return done,
        }
        back_off(&mut pause).await;
    }
}

/// Asks for the logins of an attempt, again while the server is away or busy.
pub(super) async fn fetch_logins(cluster: &dyn Cluster, attempt: AttemptKey) -> Result<OpenLogins, ClusterError> {
    let (deadline, mut pause) = (Instant::now() + FETCH_PATIENCE, RETRY_AFTER.0);
    loop {
        match cluster.logins(attempt).await {
            Err(ClusterError::Unavailable(_)) if Instant::now() < deadline => back_off(&mut pause).await,
            done => return done,
        }
    }
}

async fn back_off(pause: &mut Duration) {
    sleep(*pause).await;
    *pause = (*pause * 2).min(RETRY_AFTER.1);
}

/// Opens a file as a stream of its bytes from `offset` on.
pub(super) fn stream_of_file(path: &Path, offset: u64) -> io::Result<ByteStream> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(offset))?;
    Ok(ReaderStream::with_capacity(tokio::fs::File::from_std(file), READ_BYTES).boxed())
}
