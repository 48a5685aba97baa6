//! Repositories that Groundswell hosts: refs and bundles.

pub(crate) mod apply;
mod merge;
mod protection;
mod removal;
mod state;

pub use self::apply::{REF_NAME_BYTES_MAX, REF_UPDATES_MAX};
pub use self::merge::{BundleRange, bundles_to_merge};
pub use self::state::{Bundle, CommitId, Ref, RefUpdate, Repository};
