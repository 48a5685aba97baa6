//! State as of one log index, with the assignments and routes that servers derive from it. Each is
//! derived only once, however many agents and gateways ask for it.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use swell_records::{
    fleet::{PortLeases, Target, chunk::chunk_of},
    tables::MemoryTables,
};
use swell_rules::{
    assignment::{assigned_by, assigned_release},
    routing::derive::route_table,
};
use swell_values::ids::DeploymentId;
use swell_wire::routing::table::RouteTable;

use crate::{agent::Desired, state};

/// Desired state of a target for every deployment, including deployments that the target should not
/// run.
type Assignments = Vec<(DeploymentId, Desired)>;

#[derive(Default)]
pub struct Snapshot {
    pub index: u64,
    pub tables: MemoryTables,
    assignments: OnceCell<BTreeMap<u32, Assignments>>,
    routes: OnceCell<RouteTable>,
}

impl Snapshot {
    pub fn new(index: u64, tables: MemoryTables) -> Self {
        Self { index, tables, assignments: OnceCell::new(), routes: OnceCell::new() }
    }

    pub fn routes(&self) -> &RouteTable {
        self.routes.get_or_init(|| route_table(&self.tables, self.index).unwrap())
    }

    /// The assignments of `target`. Empty for a target that is not in state.
    pub fn assignments(&self, target: u32) -> &[(DeploymentId, Desired)] {
        self.assignments
            .get_or_init(|| assignments(&self.tables))
            .get(&target)
            .map_or(&[], Vec::as_slice)
    }

    /// The deployments on which the agent of `target` reports.
    pub fn deployments(&self, target: u32) -> BTreeSet<DeploymentId> {
        let assigned = self
            .assignments(target)
            .iter()
            .filter(|(_, desired)| desired.release.is_some() || desired.by.is_some());
        assigned.map(|(deployment, _)| deployment.clone()).collect()
    }
}

fn assignments(tables: &MemoryTables) -> BTreeMap<u32, Assignments> {
    let places: Vec<_> = state::deployments_at_work(tables)
        .map(|(deployment, rollout)| {
            (deployment, rollout, state::members(tables, &deployment.environment))
        })
        .collect();
    let leases: Vec<&PortLeases> =
        tables.records::<PortLeases>().filter(|leases| leases.port.as_str() == "http").collect();
    let desired = |target: u32, id: &DeploymentId| {
        let leases = leases
            .iter()
            .find(|leases| leases.chunk == chunk_of(target) && leases.deployment_id() == *id);
        let ports = leases.and_then(|leases| leases.pair(target));
        let own = places
            .iter()
            .find(|(deployment, _, members)| deployment.id() == *id && members.contains(target));
        let Some((deployment, rollout, _)) = own else {
            return Desired { ports, ..Desired::default() };
        };

        let release = assigned_release(deployment, rollout.as_ref(), target);
        let by = assigned_by(deployment, rollout.as_ref(), target);
        let beside = release.as_ref().and_then(|release| deployment.beside(release));
        Desired { release, by, ports, beside: beside.map(|beside| beside.release) }
    };

    let ids = state::possible_deployments(tables);
    let of_target = |target| ids.iter().map(|id| (id.clone(), desired(target, id))).collect();
    tables.records().map(|Target { index, .. }| (*index, of_target(*index))).collect()
}
