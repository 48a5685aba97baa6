//! The fleet: targets, environments and the reports of agents.

pub(crate) mod apply;
mod attributes;
pub mod chunk;
pub mod chunk_values;
pub(crate) mod departures;
mod drains;
pub(crate) mod environment_apply;
mod environment_changes;
pub(crate) mod gateway_apply;
mod instance_events;
pub(crate) mod join_apply;
mod label_index;
pub mod local_status;
pub mod map;
mod membership;
pub mod observation;
pub(crate) mod observed;
pub mod outdated;
pub(crate) mod pipeline_reports;
pub mod port_leases;
mod returning;
pub(crate) mod selector;
mod state;
mod target_steps;

pub(crate) use self::attributes::by_zone;
pub use self::attributes::{TargetAttributes, Zone, cordoned_of, existing_of};
pub use self::label_index::TargetsByLabel;
pub(crate) use self::membership::members_in_chunks;
pub use self::membership::{
    TargetState, connected, connected_of, connected_to, is_member, lost, lost_of, members,
    servers_of, target_state,
};
pub use self::observed::{InstanceTally, ObservedSets, ObservedTargets};
pub use self::returning::ReturningAgent;
pub(crate) use self::selector::selected;
pub use self::state::{
    CACHE_LABEL, Environment, EnvironmentEdit, EnvironmentMembers, Freeze, LABELS_MAX, LostTargets,
    PeerInfo, PolicyLimits, PortLeases, PortRange, Presence, RegisteredGateway, TARGET_GRACE,
    Target, TargetByAddress, TargetByName, TargetInfo, is_cache, lease_key,
};
