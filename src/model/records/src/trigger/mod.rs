//! Forges, and pipelines that follow an external repository.

mod action;
mod forge;
mod state;
pub mod status;

pub use self::{
    action::TriggerAction,
    forge::{FORGES_MAX, Forge, ForgeEvent, Provider, PushedRef},
    state::{PullRequest, Trigger, TriggerByRepository, TriggerSettings, default_ref},
};
