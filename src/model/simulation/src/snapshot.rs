//! State as of one log index, with the desired states and routes that servers derive from it. Each
//! is derived only once, however many agents and gateways ask for it.

use std::{cell::OnceCell, collections::BTreeMap, rc::Rc};

use swell_records::tables::MemoryTables;
use swell_rules::{network::routing::derive::route_table, workload::assignment::DesiredReader};
use swell_wire::{desired::DesiredTarget, routing::table::RouteTable};

use crate::state;

#[derive(Default)]
pub struct Snapshot {
    pub index: u64,
    pub tables: MemoryTables,
    desired: OnceCell<BTreeMap<u32, Rc<DesiredTarget>>>,
    routes: OnceCell<RouteTable>,
}

impl Snapshot {
    pub fn new(index: u64, tables: MemoryTables) -> Self {
        Self { index, tables, desired: OnceCell::new(), routes: OnceCell::new() }
    }

    pub fn routes(&self) -> &RouteTable {
        self.routes.get_or_init(|| route_table(&self.tables, self.index).unwrap())
    }

    /// The desired state of `target`. `None` for a target that is not in state.
    pub fn desired(&self, target: u32) -> Option<&Rc<DesiredTarget>> {
        let of_all = || {
            let mut reader = DesiredReader::new(&self.tables, self.index).unwrap();
            let targets = state::targets(&self.tables).into_iter();
            targets.map(|target| (target.index, Rc::new(reader.of(target).unwrap()))).collect()
        };
        self.desired.get_or_init(of_all).get(&target)
    }
}
