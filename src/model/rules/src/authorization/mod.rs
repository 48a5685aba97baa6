//! Whether something is allowed: for the one who asks, and in a protected environment.
//!
//! - `access`: the one decision on who may do what
//! - `permissions`: the permission that each command needs
//! - `team`: teams, their grants and their service accounts
//! - `ownership`: what a team owns and may use
//! - `promql`: which series a team's gates may read
//! - `protection`: the commands that protect an environment, and approvals
//! - `policy`: whether a release may enter an environment
//! - `cache_trust`: which work of earlier builds a protected environment accepts
//! - `shared_targets`: which other environments may use its targets
//! - `weakening`: which changes make its protection weaker

pub mod access;
pub(crate) mod cache_trust;
pub mod ownership;
pub mod permissions;
pub mod policy;
pub(crate) mod promql;
pub mod protection;
pub mod shared_targets;
pub mod team;
pub(crate) mod weakening;
