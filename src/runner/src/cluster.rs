//! All that an attempt needs of the cluster. Knows nothing of how a server is reached.

use futures::future::BoxFuture;

use swell_artifacts::store::ByteStream;
use swell_model::{
    build::{
        assignment::AttemptKey,
        cache::CacheCall,
        report::{AttemptReport, UploadKind},
    },
    digest::Digest,
    image::Image,
    pipeline::OpenLogins,
    secret::AttemptSecrets,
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
    /// HOST:PORT of the servers, whose machines builds must not reach.
    fn addresses(&self) -> Vec<String> {
        Vec::new()
    }

    /// Sends a report, and waits until state has it.
    fn report(
        &self,
        attempt: AttemptKey,
        report: AttemptReport,
    ) -> BoxFuture<'_, Result<(), ClusterError>>;

    /// Opens the deploy keys and tokens of the attempt's pipeline.
    fn logins(&self, attempt: AttemptKey) -> BoxFuture<'_, Result<OpenLogins, ClusterError>>;

    /// Returns the values of the secrets with these names, within a bounded time. A refusal names
    /// those that the attempt does not get.
    fn secrets(
        &self,
        attempt: AttemptKey,
        names: Vec<String>,
    ) -> BoxFuture<'_, Result<AttemptSecrets, ClusterError>>;

    /// Returns the image with this name or digest, if the cluster has one.
    fn image(
        &self,
        attempt: AttemptKey,
        name: String,
    ) -> BoxFuture<'_, Result<Option<Image>, ClusterError>>;

    /// Returns the bytes of a layer of `image`, from `offset` on.
    fn layer(
        &self,
        attempt: AttemptKey,
        image: Digest,
        layer: Digest,
        offset: u64,
    ) -> BoxFuture<'_, Result<ByteStream, ClusterError>>;

    /// Makes a call about caches, and returns the bytes of its answer.
    fn caches(
        &self,
        attempt: AttemptKey,
        call: CacheCall,
        body: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, ClusterError>>;

    /// Returns the bytes that the cluster has of an interrupted upload, if it says.
    fn upload_offset(
        &self,
        attempt: AttemptKey,
        kind: UploadKind,
        digest: Digest,
    ) -> BoxFuture<'_, Option<u64>>;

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
