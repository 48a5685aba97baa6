//! What builds produce and run in, and how it reaches the targets.
//!
//! - `release`: artifacts and releases, and how long they are retained
//! - `duplicates`: releases with the same content
//! - `image`: OCI images
//! - `distribution`: which targets exchange pieces, and the bases of patches

pub mod distribution;
pub(crate) mod duplicates;
pub mod image;
pub mod release;
