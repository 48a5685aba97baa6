//! The commands for the cluster as a whole.

pub(crate) mod apply;
