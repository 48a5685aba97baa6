//! The servers' membership, their connections to each other, and outgoing notifications.

pub(crate) mod conditions;
pub mod membership;
pub mod mesh;
pub mod notifier;
