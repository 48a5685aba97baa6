//! All that an attempt needs of the cluster. Knows nothing of how a server is reached.

use futures::future::BoxFuture;

use swell_artifacts::store::ByteStream;
use swell_model::{
    build::{
        assignment::AttemptKey,
        report::{AttemptReport, UploadKind},
    },
    digest::Digest,
};

/// Why the cluster did not take a report or an upload.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The attempt has ended, or is not this runner's.
    #[error("the attempt is not the live one")]
    Fenced,
    /// Repeating it is of no use.
    #[error("{0}")]
    Refused(String),
    /// It may have arrived or not, and is to be repeated.
    #[error("{0}")]
    Unavailable(String),
}

/// Takes the reports and uploads of attempts. Both may be repeated. The caller bounds the wait.
pub trait Cluster: Send + Sync {
    /// Sends a report, and waits until state has it.
    fn report(&self, attempt: AttemptKey, report: AttemptReport) -> BoxFuture<'_, Result<(), ClusterError>>;

    /// Returns the bytes that the cluster has of an interrupted upload, if it says.
    fn upload_offset(&self, attempt: AttemptKey, kind: UploadKind, digest: Digest) -> BoxFuture<'_, Option<u64>>;

    /// Stores an object durably, if it has this digest. `content` is its bytes from `offset` on.
    fn upload(
        &self,
        attempt: AttemptKey,
        kind: UploadKind,
        digest: Digest,
        offset: u64,
        content: ByteStream,
    ) -> BoxFuture<'_, Result<(), ClusterError>>;
}
