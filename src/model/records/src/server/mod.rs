//! The servers of the cluster.

mod action;
mod rejection;
mod state;

pub use self::{
    action::ServerAction,
    rejection::ServerRejection,
    state::{STATE_FORMAT, Server, ServerInfo, ServerState, Servers},
};
