//! Keeps the record of outdated machines in line with their sessions. The sessions themselves
//! decide what such a machine is sent.

use swell_raft::Node;
use swell_records::fleet::{
    FleetAction,
    outdated::{Machine, OutdatedMachines},
};
use swell_values::principal::Principal;
use swell_wire::{
    interfaces::{Proposal, ProposeError, Proposer as _},
    protocol::awaits_upgrade,
};

/// Records that `machine` speaks the protocol `version`, unless state already agrees.
pub(crate) async fn record(
    node: &Node,
    machine: Machine,
    version: u16,
) -> Result<(), ProposeError> {
    let is_outdated = awaits_upgrade(version);
    let recorded = OutdatedMachines::load(&node.view());
    if recorded.is_ok_and(|recorded| recorded.contains(&machine) == is_outdated) {
        return Ok(());
    }

    let action = FleetAction::RecordVersion { machine, is_outdated };
    node.propose(Proposal::new(action, Principal::system("server"))).await.map(drop)
}
