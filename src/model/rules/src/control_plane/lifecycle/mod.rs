//! Changing, renaming and removing resources: what depends on them, and what they leave behind.

pub(crate) mod cleanup;
pub(crate) mod impact;
mod leftovers;

pub use self::{impact::consequences, leftovers::Leftovers};
