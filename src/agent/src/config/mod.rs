//! What the operator sets: the agent's options, and the policy that limits services.
//!
//! - `options`: options of an agent
//! - `policy`: what the operator allows services to do
//! - `addresses`: the ranges and addresses in a policy
//! - `refusal`: the reason why an instance is not started

pub(crate) mod addresses;
pub(crate) mod options;
pub(crate) mod policy;
pub(crate) mod refusal;
