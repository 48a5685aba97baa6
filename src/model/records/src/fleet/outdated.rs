//! The machines that still speak the previous protocol version, and so await their upgrade. They
//! keep taking deploys. This module does not know what a release needs of them.

use std::{collections::BTreeSet, fmt};

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_values::ids::{GatewayId, RunnerName};

use super::{RegisteredGateway, Target, existing_of, lost_of};
use crate::{
    build::Runner,
    tables::{Key, ReadTables, Record, Table, Tables, TablesError, key},
};

/// The most names in a [`MachineSample`].
const NAMES_MAX: usize = 10;

/// A number of machines, with the names of the first few.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineSample {
    /// Each is a role and a name, such as `target web-1`.
    pub names: Vec<String>,
    pub count: u64,
}

impl fmt::Display for MachineSample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names.join(", "))?;
        match self.count.saturating_sub(self.names.len() as u64) {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

/// A machine that has a session with the servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Machine {
    Target(u32),
    Gateway(GatewayId),
    Runner(RunnerName),
}

/// The single record of the machines whose last session spoke the previous protocol version. It
/// may list machines that were removed since.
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

    /// Names the listed machines that are neither removed nor lost.
    pub fn sample<T: ReadTables>(&self, tables: &T) -> Result<MachineSample, TablesError> {
        let gateways = self.present_gateways(tables)?;
        let targets = self.present_targets(tables)?;
        let runners = self.present_runners(tables)?;
        let count = targets.len() + (gateways.len() + runners.len()) as u64;

        let mut names = Vec::new();
        names.extend(gateways.iter().map(|gateway| format!("gateway {}", gateway.name)));
        for index in targets.iter().take(NAMES_MAX) {
            let target = tables.get::<Target>(&key(index))?;
            names.extend(target.map(|target| format!("target {}", target.info.name)));
        }
        names.extend(runners.iter().map(|name| format!("runner {name}")));
        names.truncate(NAMES_MAX);
        Ok(MachineSample { names, count })
    }

    /// The listed targets that are neither removed nor lost.
    fn present_targets<T: ReadTables>(&self, tables: &T) -> Result<RoaringBitmap, TablesError> {
        Ok(existing_of(tables, &self.targets)? - lost_of(tables, &self.targets)?)
    }

    /// The listed gateways that are neither removed nor lost.
    fn present_gateways<T: ReadTables>(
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
    fn present_runners<T: ReadTables>(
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
