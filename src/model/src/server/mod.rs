//! The servers of the cluster. State says who should be a member; the leader makes the membership
//! of Raft follow.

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
