//! Splits the messages that several teams share into frames of bounded size.
//!
//! A limit on each deployment does not limit a message that lists all deployments of a target. Such
//! a message therefore travels in as many frames as it needs, and no deployment can keep another's
//! part from its machine. This module does not send anything.

mod desired;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use swell_records::{fleet::observation::Report, restore::Inventory};
use swell_values::{
    check::{Check, is_enforced},
    encoded,
    ids::DeploymentId,
};

pub use self::desired::{Assembly, Delivery, DesiredFrames, Parcel, SharedRelease, UnknownBase};
use crate::{
    build::{assignment::Assignment, messages::ServerToRunner},
    names::{AddressUpdate, Names},
    protocol::{AgentToServer, FRAME_BYTES_MAX, ServerToAgent},
};

/// The most bytes that the parts in one frame have together. The rest of the frame is for the names
/// of deployments.
pub const PARTS_BYTES_MAX: usize = FRAME_BYTES_MAX / 4 * 3;

/// The first protocol version that has messages for parts.
const PARTS_SINCE: u16 = 13;

/// Divides `items` into batches of at most [`PARTS_BYTES_MAX`], and keeps their order. Returns at
/// least one batch.
fn pack<T>(items: impl IntoIterator<Item = T>, bytes_of: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut batch_bytes = 0;
    for item in items {
        let bytes = bytes_of(&item);
        let overflows = !batch.is_empty() && batch_bytes + bytes > PARTS_BYTES_MAX;
        if overflows && is_enforced(Check::SeparateFrames) {
            batches.push(std::mem::take(&mut batch));
            batch_bytes = 0;
        }
        batch_bytes += bytes;
        batch.push(item);
    }
    batches.push(batch);
    batches
}

/// The frames of an update of an agent's address book.
///
/// Each frame replaces the names of some deployments, and lists the others among those that keep
/// their names. So no deployment is ever without its names, and agents of every version understand
/// the frames.
pub fn of_addresses(mut update: AddressUpdate) -> Vec<ServerToAgent> {
    let frame = |update| ServerToAgent::Addresses(Box::new(update));
    if encoded::length(&update) <= PARTS_BYTES_MAX {
        return vec![frame(update)];
    }

    let mut frames = Vec::new();
    if let Some(mut names) = update.names.take() {
        let deployments = std::mem::take(&mut names.deployments);
        let all: BTreeSet<DeploymentId> = deployments.keys().cloned().collect();
        for batch in pack(deployments, encoded::length) {
            let names = Names { deployments: batch.into_iter().collect(), ..names.clone() };
            let others = all.iter().filter(|id| !names.deployments.contains_key(*id));
            let detached = others.chain(&update.detached).cloned().collect();
            frames.push(frame(AddressUpdate { names: Some(names), detached, targets: Vec::new() }));
        }
    }
    frames.push(frame(update));
    frames
}

/// The frames of the assignments of a runner that speaks the protocol `version`.
///
/// A runner of version 0.2.0 gets only the oldest builds, as many as fit into one frame. It does
/// not list the other attempts in its heartbeats, so their builds are queued again.
pub fn of_assignments(assignments: Vec<Assignment>, version: u16) -> Vec<ServerToRunner> {
    let mut batches = pack(assignments, encoded::length);
    if version < PARTS_SINCE {
        batches.truncate(1);
    }
    let last = batches.pop().map(ServerToRunner::Assignments);
    batches.into_iter().map(ServerToRunner::AssignmentsPart).chain(last).collect()
}

/// The frames of an agent's inventory.
pub fn of_inventory(mut inventory: Inventory) -> Vec<AgentToServer> {
    let deployments = std::mem::take(&mut inventory.deployments);
    let mut parts = Vec::new();
    for batch in pack(deployments, encoded::length) {
        parts.push(Inventory { deployments: batch.into_iter().collect(), ..inventory.clone() });
    }
    let last = parts.pop().map(AgentToServer::Inventory);
    parts.into_iter().map(AgentToServer::InventoryPart).chain(last).collect()
}

/// Cuts a report down to what fits into a frame. Only a deployment with thousands of instances on
/// one target is affected. It loses the warnings first, and then the traffic of some instances.
pub fn fit_report(mut report: Report) -> Report {
    if encoded::length(&report) <= PARTS_BYTES_MAX {
        return report;
    }

    let mut warned = BTreeSet::new();
    for instance in report.instances.iter_mut().filter(|one| !one.warnings.is_empty()) {
        if !warned.insert((instance.service.clone(), instance.release.clone())) {
            instance.warnings.clear();
        }
    }
    report.instances = pack(report.instances, encoded::length).swap_remove(0);
    report
}
