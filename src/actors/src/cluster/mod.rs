//! Actors for the whole cluster: membership, lost machines, certificates and notifications.

pub mod certificates;
pub(crate) mod conditions;
pub mod fleet_check;
pub mod membership;
pub mod notifier;
