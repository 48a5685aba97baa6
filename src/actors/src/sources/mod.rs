//! Reads of hosted and remote repositories, which the actors of all pipelines share.

pub mod push_reads;
pub mod remotes;
pub mod skipped_pushes;
