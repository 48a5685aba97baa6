//! Moves records out of state some time after they end.

pub(crate) mod apply;
pub mod decide;
