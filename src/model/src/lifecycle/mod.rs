//! Changing, renaming and removing resources: what depends on them, and what they leave behind.

pub(crate) mod cleanup;
mod dependent;
pub(crate) mod impact;
mod leftovers;
mod state;

pub use self::{
    dependent::{Blocker, Consequence, InstanceChange},
    impact::consequences,
    leftovers::Leftovers,
    state::{Cleanup, ReleaseNumbers, Successor},
};
