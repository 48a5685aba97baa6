//! Reads how many instances of each service the targets last reported.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{ObservedTargets, chunk::chunk_numbers},
    placement::Counts,
    tables::{ReadTables, TablesError},
};
use swell_values::ids::{DeploymentId, ServiceName};

/// The reported instances of a deployment, by service.
#[derive(Debug, Default)]
pub(crate) struct Reported(pub BTreeMap<ServiceName, ReportedService>);

/// The reported instances of one service, of any release.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReportedService {
    /// The instances that are neither warm nor draining.
    pub present: Counts,
    pub serving: Counts,
    /// The targets that have an instance in any state.
    pub targets: RoaringBitmap,
    /// Those of `targets` whose instance has data.
    pub with_data: RoaringBitmap,
}

impl Reported {
    /// Reads one record for each chunk of `targets`.
    pub fn of<T: ReadTables>(
        tables: &T,
        deployment: &DeploymentId,
        targets: &RoaringBitmap,
    ) -> Result<Self, TablesError> {
        let mut reported = Self::default();
        for chunk in chunk_numbers(targets) {
            reported.add(&ObservedTargets::load(tables, chunk, deployment)?, targets);
        }
        Ok(reported)
    }

    /// Adds the reports of those of `targets` that `observed` covers.
    pub fn add(&mut self, observed: &ObservedTargets, targets: &RoaringBitmap) {
        for (name, tallies) in &observed.instances {
            let service = self.0.entry(name.clone()).or_default();
            for (tally, reporters) in tallies.iter() {
                let reporters = reporters.bitmap(observed.chunk) & targets;
                service.present.raise(&reporters, tally.present);
                service.serving.raise(&reporters, tally.serving);
                if tally.has_data {
                    service.with_data |= &reporters;
                }
                service.targets |= reporters;
            }
        }
    }

    /// The targets that have an instance of any service.
    pub fn targets(&self) -> RoaringBitmap {
        self.0.values().fold(RoaringBitmap::new(), |all, service| all | &service.targets)
    }

    /// The instances of one service, which are none if no target reports it.
    pub fn service(&self, name: &ServiceName) -> ReportedService {
        self.0.get(name).cloned().unwrap_or_default()
    }
}
