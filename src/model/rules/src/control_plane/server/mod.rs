//! The servers of the cluster. State says which servers should be members, and the leader changes
//! Raft's membership to match.

pub(crate) mod apply;
pub mod decide;
pub mod health;
pub mod majority;
#[cfg(test)]
mod tests;
