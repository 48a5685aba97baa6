//! The machines that still run version 0.1.0, and what has to wait for them. Such a machine keeps
//! serving and gets nothing new. This module does not know what its session leaves out.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_values::ids::{EnvironmentName, GatewayId, RunnerName};

use super::{RegisteredGateway, cordoned_of, existing_of, lost_of, members};
use crate::{
    build::Runner,
    tables::{Key, ReadTables, Record, Table, Tables, TablesError, key},
};

/// A machine that has a session with the servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Machine {
    Target(u32),
    Gateway(GatewayId),
    Runner(RunnerName),
}

/// The single record of the machines whose last session was one of version 0.1.0. It may list
/// machines that were removed since.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct OutdatedMachines {
    pub targets: RoaringBitmap,
    pub gateways: BTreeSet<GatewayId>,
    pub runners: BTreeSet<RunnerName>,
}

impl Record for OutdatedMachines {
    const TABLE: Table = Table::OutdatedMachines;

    fn key(&self) -> Key {
        Key::all()
    }
}

impl OutdatedMachines {
    /// Reads the record, which is empty in most clusters.
    pub fn load<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        Ok(tables.get(&Key::all())?.unwrap_or_default())
    }

    /// Whether `machine` awaits its upgrade.
    pub fn contains(&self, machine: &Machine) -> bool {
        match machine {
            Machine::Target(target) => self.targets.contains(*target),
            Machine::Gateway(gateway) => self.gateways.contains(gateway),
            Machine::Runner(runner) => self.runners.contains(runner),
        }
    }

    /// The listed targets that are neither removed nor lost.
    pub fn present_targets<T: ReadTables>(&self, tables: &T) -> Result<RoaringBitmap, TablesError> {
        Ok(existing_of(tables, &self.targets)? - lost_of(tables, &self.targets)?)
    }

    /// The listed gateways that are neither removed nor lost.
    pub fn present_gateways<T: ReadTables>(
        &self,
        tables: &T,
    ) -> Result<Vec<RegisteredGateway>, TablesError> {
        let mut present = Vec::new();
        for id in &self.gateways {
            let gateway = tables.get::<RegisteredGateway>(&key(id.0.as_str()))?;
            present.extend(gateway.filter(|gateway| !gateway.is_lost));
        }
        Ok(present)
    }

    /// The listed runners that are not removed.
    pub fn present_runners<T: ReadTables>(
        &self,
        tables: &T,
    ) -> Result<BTreeSet<RunnerName>, TablesError> {
        let mut present = BTreeSet::new();
        for name in &self.runners {
            present.extend(tables.get::<Runner>(&key(name.as_str()))?.map(|runner| runner.name));
        }
        Ok(present)
    }
}

/// Whether changes to what `environment` runs have to wait for the upgrade of machines. One of its
/// targets would not follow a change. A gateway would not, and instances of every environment stop
/// only after all gateways have followed.
pub fn holds_back<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
) -> Result<bool, TablesError> {
    let mut outdated = OutdatedMachines::load(tables)?;
    if !outdated.present_gateways(tables)?.is_empty() {
        return Ok(true);
    }
    if outdated.targets.is_empty() {
        return Ok(false);
    }

    outdated.targets &= members(tables, environment)?;
    let targets = outdated.present_targets(tables)?;
    Ok(cordoned_of(tables, &targets)? != targets)
}

/// Adds `machine` to the record or takes it out, and forgets the others of its kind that are gone.
pub fn record<T: Tables>(
    tables: &mut T,
    machine: &Machine,
    is_outdated: bool,
) -> Result<(), TablesError> {
    let mut outdated = OutdatedMachines::load(tables)?;
    match machine {
        Machine::Target(target) => {
            outdated.targets.remove(*target);
            outdated.targets.extend(is_outdated.then_some(*target));
        }
        Machine::Gateway(gateway) => {
            let present = outdated.present_gateways(tables)?;
            outdated.gateways = present.into_iter().map(|gateway| gateway.id).collect();
            outdated.gateways.remove(gateway);
            outdated.gateways.extend(is_outdated.then(|| gateway.clone()));
        }
        Machine::Runner(runner) => {
            outdated.runners = outdated.present_runners(tables)?;
            outdated.runners.remove(runner);
            outdated.runners.extend(is_outdated.then(|| runner.clone()));
        }
    }
    tables.put(&outdated)
}
