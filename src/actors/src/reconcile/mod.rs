//! The reconciler loop of the leader's actors, and the context that they share.

pub mod leader_context;
pub mod leader_projections;
pub mod periodic;
pub mod reconciler;
