//! Triggers of pipelines whose repository is elsewhere. A delivery of a forge only says that it is
//! time to ask git, so one that is lost, late or repeated builds nothing wrong. Knows nothing of
//! HTTP and signatures.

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
