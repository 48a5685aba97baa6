//! Triggers for pipelines whose repository is hosted elsewhere.
//!
//! A forge's webhook delivery only signals that it is time to ask git. A lost, late or repeated
//! delivery therefore never causes a wrong build. HTTP and signature checks are handled elsewhere.

mod action;
pub(crate) mod apply;
pub mod delivery;
mod forge;
pub mod hook;
pub mod refs;
mod state;
pub mod status;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub use self::{
    action::TriggerAction,
    forge::{FORGES_MAX, Forge, Provider},
    state::{PullRequest, Trigger, TriggerByRepository, TriggerSettings},
};
