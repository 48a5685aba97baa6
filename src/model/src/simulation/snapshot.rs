//! State as of one log index, with the assignments and routes that servers derive from it. Each is
//! derived only once, however many agents and gateways ask for it.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use crate::simulation::{agent::Desired, state};
use crate::{
    fleet::{PortLeases, Target, chunk::chunk_of},
    ids::PipelineName,
    pipeline::Pipeline,
    rollout::assignment::{assigned_by, assigned_release},
    routing::{derive::route_table, table::RouteTable},
    tables::MemoryTables,
};

/// Desired state of a target for every pipeline, including pipelines that the target should not
/// run.
type Assignments = Vec<(PipelineName, Desired)>;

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
    pub fn assignments(&self, target: u32) -> &[(PipelineName, Desired)] {
        self.assignments
            .get_or_init(|| assignments(&self.tables))
            .get(&target)
            .map_or(&[], Vec::as_slice)
    }

    /// The pipelines on which the agent of `target` reports.
    pub fn pipelines(&self, target: u32) -> BTreeSet<PipelineName> {
        let assigned =
            self.assignments(target).iter().filter(|(_, desired)| desired.environment.is_some());
        assigned.map(|(pipeline, _)| pipeline.clone()).collect()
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
    let desired = |target: u32, pipeline: &PipelineName| {
        let leases = leases
            .iter()
            .find(|leases| leases.chunk == chunk_of(target) && leases.pipeline == *pipeline);
        let ports = leases.and_then(|leases| leases.pair(target));
        let own = places.iter().filter(|(deployment, _, members)| {
            deployment.pipeline == *pipeline && members.contains(target)
        });
        for (deployment, rollout, _) in own.rev() {
            let release = assigned_release(deployment, rollout.as_ref(), target);
            let by = assigned_by(deployment, rollout.as_ref(), target);
            if release.is_some() || by.is_some() {
                let beside = release
                    .as_ref()
                    .and_then(|release| deployment.beside(release))
                    .map(|beside| beside.release);
                return Desired {
                    release,
                    environment: Some(deployment.environment.clone()),
                    by,
                    ports,
                    beside,
                };
            }
        }
        Desired { ports, ..Desired::default() }
    };
    let of_target = |target| {
        tables
            .records()
            .map(|Pipeline { name, .. }| (name.clone(), desired(target, name)))
            .collect()
    };
    tables.records().map(|Target { index, .. }| (*index, of_target(*index))).collect()
}
