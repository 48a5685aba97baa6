//! Keeps the documentation true: the reference follows from the code, links lead somewhere, and the
//! examples work.
//!
//! It must not start a cluster. `UPDATE_SNAPSHOTS=1` makes its tests rewrite the generated pages of
//! docs/reference/.

#![allow(clippy::unwrap_used)]

mod examples;
mod links;
mod pipeline_files;
mod reference;
mod repository;
