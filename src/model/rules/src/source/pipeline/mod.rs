//! Pipelines: their settings, their removal, and the files that affect them.

pub mod access_apply;
pub mod affected;
pub(crate) mod apply;
mod removal;
pub(crate) mod scheduling_apply;
