//! Actors that turn pushes into builds, for hosted and remote repositories.

pub mod bundles;
pub mod pipeline;
pub mod push_reads;
pub mod push_steps;
pub mod remotes;
pub mod skipped_pushes;
pub mod trigger;
