//! The content store, which keeps objects under their SHA-256. It does not interpret objects or
//! check who may read them.
//!
//! - `interface`: the trait that every store implements
//! - `embedded`, `layout`, `uploads`, `scrubbing`: the store on one disk
//! - `replicated`, `repair`, `servers`, `protocol`: the store on the disks of several servers
//! - `s3`, `bucket`: the store in an S3 bucket
//! - `bucket_files`: small files in a bucket, by name, for the destination of backups

mod bucket;
mod bucket_files;
mod count;
pub mod embedded;
mod interface;
mod layout;
mod options;
mod protocol;
mod read_threads;
mod repair;
mod replicated;
mod resuming;
mod s3;
mod s3_settings;
mod scrubbing;
mod servers;
mod turns;
mod uploads;

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub use bucket_files::{BucketFiles, Entry};
pub use embedded::Embedded;
pub use interface::{
    ByteStream, ContentStore, Scrubbed, ServerUsage, StoreError, Stored, Totals, UploadId,
    UploadIdError, Usage, is_lost, read_small, stream_of,
};
use interface::{LISTED_MAX, Result, check_range, first_of};
pub use options::{ContentSettings, EmbeddedOptions};
pub use replicated::Replicated;
pub use s3::S3Store;
pub use s3_settings::{BucketAddress, S3Settings, S3SettingsError};
pub use servers::Voters;
pub use swell_records::cluster::Level;
