//! The servers' membership, their connections to each other, and outgoing notifications.

pub mod membership;
pub mod mesh;
pub mod notifier;
