//! OCI images in which builds and services run.
//!
//! - `state`: records, names and actions
//! - `apply`: importing and removing
//! - `pin`: the images of a release

pub(crate) mod apply;
pub(crate) mod pin;
