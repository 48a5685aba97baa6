//! Keeps a restored or recovered cluster from changing a fleet that knows more than it does.
//!
//! A restore *detaches* every deployment. A detached deployment has no stable release, so nothing
//! acts on it by itself, and its first deploy is an ordinary first deploy. The one difference is
//! that a target to which it assigns nothing *keeps* what it ran before the restore.
//!
//! - `begin`: detaches all deployments
//! - `access`: suspends tokens and sign-ins until an administrator has reviewed them
//! - `survey`: what agents and gateways say that they have, and how it is recorded
//!
//! The module `detachment` has the rules that hold until a deployment is attached again.

mod access;
pub(crate) mod apply;
mod begin;
pub(crate) mod survey;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
