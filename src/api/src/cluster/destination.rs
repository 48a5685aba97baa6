//! The API's view of the destination of backups, and the request that names it.

use serde::{Deserialize, Serialize};
use swell_records::data::Destination;
use utoipa::ToSchema;

/// The place that receives the cluster's backups, and the snapshots of its data.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DestinationView {
    /// A directory of the servers, or `s3://BUCKET/PREFIX`.
    pub location: String,
    /// URL of the S3 server. Null for a directory and for Amazon S3.
    pub endpoint: Option<String>,
    /// Region of the bucket.
    pub region: Option<String>,
    /// Number of the recovery keys that open it.
    pub recovery_keys: usize,
    /// Whether it is on the file system of a server's data, and so would be lost with it.
    pub on_server: bool,
    /// The generation under which this cluster writes.
    pub generation: u64,
    /// The generations of earlier clusters, and of drills, that it holds too.
    pub other_generations: Vec<u64>,
    /// Those of them that are deleted as soon as this generation has everything.
    pub pruned_generations: Vec<u64>,
    /// Time of this generation's newest backup of the cluster.
    pub backed_up_at: Option<u64>,
    /// Why something cannot be copied now.
    pub failure: Option<String>,
}

impl From<Destination> for DestinationView {
    fn from(destination: Destination) -> Self {
        let Destination { location, bucket, recipients, progress, .. } = destination;
        let bucket = bucket.unwrap_or_default();
        Self {
            location,
            endpoint: bucket.endpoint,
            region: bucket.region,
            recovery_keys: recipients.len(),
            on_server: destination.is_on_server,
            generation: destination.generation,
            other_generations: Vec::from_iter(progress.other_generations),
            pruned_generations: Vec::from_iter(destination.pruned),
            backed_up_at: progress.backed_up_at.map(|at| at.0),
            failure: progress.failure,
        }
    }
}

/// The destination that the cluster should have.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetDestination {
    /// An absolute directory that every server has mounted, or `s3://BUCKET/PREFIX`.
    pub location: String,
    /// URL of the S3 server. Not needed for Amazon S3.
    pub endpoint: Option<String>,
    /// Region of the bucket. Default: `us-east-1`.
    pub region: Option<String>,
    /// For a bucket, the lines `aws_access_key_id = …` and `aws_secret_access_key = …`.
    pub credentials: Option<String>,
    /// 1 to 16 public keys in the format of age. The secret key of any of them opens everything.
    pub recipients: Vec<String>,
}
