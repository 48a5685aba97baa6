//! The content store, which keeps objects under their SHA-256. It does not interpret objects or
//! check who may read them.
//!
//! - `interface`: the trait that every store implements
//! - `embedded`, `layout`, `uploads`, `scrubbing`: the store on one disk
//! - `replicated`, `repair`, `servers`, `protocol`: the store on the disks of several servers
//! - `s3`, `bucket`: the store in an S3 bucket

mod bucket;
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

pub use embedded::Embedded;
pub use interface::{
    ByteStream, ContentStore, Scrubbed, ServerUsage, StoreError, Stored, Totals, UploadId,
    UploadIdError, Usage, is_lost, read_small, stream_of,
};
use interface::{LISTED_MAX, Result, check_range, first_of};
pub use options::{ContentSettings, EmbeddedOptions};
pub use replicated::Replicated;
pub use s3::S3Store;
pub use s3_settings::{S3Settings, S3SettingsError};
pub use servers::Voters;
pub use swell_records::cluster::Level;
