//! Repositories that Groundswell hosts: refs and bundles.

pub(crate) mod apply;
mod merge;
mod protection;
mod removal;

pub use self::{apply::REF_UPDATES_MAX, merge::bundles_to_merge};
