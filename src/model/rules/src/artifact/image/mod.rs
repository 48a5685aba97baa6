//! OCI images in which builds and services run.
//!
//! - `apply`: importing and removing
//! - `built`: the layers and bases of an image that a build made
//! - `pin`: the images of a release
//! - `upload`: an image that was built elsewhere for one release
//! - `registries`: the allowed registries and package hosts
//! - `pulls`: which missing images a pipeline may have pulled, and from where
//! - `quota`: the bound on the images of one team

pub(crate) mod apply;
pub mod built;
mod network;
pub(crate) mod pin;
pub mod pulls;
pub mod quota;
pub(crate) mod registries;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
pub mod upload;
