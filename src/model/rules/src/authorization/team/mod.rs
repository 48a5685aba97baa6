//! The rules for teams, their grants and their service accounts.

pub mod apply;
pub(crate) mod members;
