//! The fleet: targets, environments and the reports of agents.

mod action;
pub mod attributes;
pub mod chunk;
pub mod chunk_values;
mod label_index;
mod membership;
pub mod observation;
pub mod observed;
pub mod outdated;
mod removed;
mod selector;
mod state;

pub use self::{
    action::{EnvironmentAction, FleetAction},
    attributes::{TargetAttributes, Zone, by_zone, cordoned_of, existing_of},
    label_index::TargetsByLabel,
    membership::{
        TargetState, connected, connected_of, connected_to, is_member, lost, lost_of, members,
        members_in_chunks, servers_of, target_of, target_state,
    },
    observed::{InstanceTally, ObservedSets, ObservedTargets},
    removed::RemovedTarget,
    selector::selected,
    state::{
        CACHE_LABEL, Environment, EnvironmentEdit, EnvironmentMembers, Freeze, LABELS_MAX,
        LostTargets, PeerInfo, PolicyLimits, PortLeases, PortRange, Presence, RegisteredGateway,
        TARGET_GRACE, Target, TargetByAddress, TargetByName, TargetInfo, free_port, is_cache,
        lease_key,
    },
};
