//! Keeps a restored or recovered cluster from changing a fleet that knows more than it does.
//!
//! A restore *detaches* every deployment. A detached deployment has no stable release, so nothing
//! acts on it by itself, and its first deploy is an ordinary first deploy. The one difference is
//! that a target to which it assigns nothing *keeps* what it ran before the restore.
//!
//! - `state`, `action`, `rejection`: the records, the commands and their refusals
//! - `begin`: detaches all deployments
//! - `inventory`, `survey`: what agents and gateways say that they have, and how it is recorded
//! - `inherit`: the releases that an agent keeps
//! - `difference`, `comparison`: how the fleet differs from the restored state
//! - `rules`: what is refused, and what a first deploy asks
//! - `attach`: ends a detachment

pub(crate) mod apply;
mod begin;
mod survey;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
