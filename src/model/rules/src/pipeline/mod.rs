//! Pipelines: registered repositories, and the effect of a push on them.

pub mod access_apply;
pub mod affected;
pub(crate) mod apply;
mod removal;
pub(crate) mod scheduling_apply;
