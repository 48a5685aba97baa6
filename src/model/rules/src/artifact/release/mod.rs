//! Artifacts and releases, and how long they are retained.

pub(crate) mod apply;
pub mod default;
pub mod retention;
pub(crate) mod store;
pub(crate) mod uses;
