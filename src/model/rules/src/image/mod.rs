//! OCI images in which builds and services run.
//!
//! - `apply`: importing and removing
//! - `pin`: the images of a release

pub(crate) mod apply;
mod network;
pub(crate) mod pin;
