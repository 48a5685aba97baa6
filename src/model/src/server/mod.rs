//! The servers of the cluster. State says which servers should be members, and the leader changes
//! Raft's membership to match.

mod action;
pub(crate) mod apply;
pub mod decide;
pub mod feature_level;
pub mod health;
pub mod majority;
mod rejection;
mod state;
#[cfg(test)]
mod tests;

pub use action::ServerAction;
pub use rejection::ServerRejection;
pub use state::{FeatureLevels, Server, ServerInfo, ServerState, Servers};
