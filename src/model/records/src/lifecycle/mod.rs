//! What depends on a resource, and what remains to clean up after its removal.

mod dependent;
mod state;

pub use self::{
    dependent::{Blocker, Consequence, InstanceChange},
    state::{Cleanup, ReleaseNumbers, Successor},
};
