//! The servers of the cluster.

mod action;
mod rejection;
mod state;

pub use self::{
    action::ServerAction,
    rejection::ServerRejection,
    state::{FeatureLevels, Server, ServerInfo, ServerState, Servers},
};
