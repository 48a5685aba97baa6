//! Plays the people and the agents around the accessories of `shop` in a [`World`].

#![allow(clippy::unwrap_used)]

use swell_records::{
    accessory::ApplyAccessory,
    fleet::observation::Progress,
    rollout::{Deployment, RolloutAction},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, key},
};
use swell_values::testing::name;

use crate::{testing::World, workload::assignment::desired};

impl World {
    /// The deployment of an accessory in `production`.
    pub fn accessory(&self, accessory: &str) -> Deployment {
        Deployment::load(&self.tables, &name(&format!("shop+{accessory}/production"))).unwrap()
    }

    /// The request to apply an accessory's definition in `production`, after `edit`.
    pub fn applying(accessory: &str, edit: impl FnOnce(&mut ApplyAccessory)) -> RolloutAction {
        let mut request = ApplyAccessory {
            deployment: name("shop/production"),
            accessory: name(accessory),
            release: None,
            force: false,
            consent: Default::default(),
            why: None,
        };
        edit(&mut request);
        RolloutAction::ApplyAccessory(Box::new(request))
    }

    /// Lets `target` report that it has `progress` with everything that it is assigned.
    pub fn report_all(&mut self, target: u32, progress: Progress) {
        let assigned = desired(&self.tables, &self.get(key(target)), self.index).unwrap();
        for deployment in self.tables.scan::<Deployment>(&Scan::all(), SCAN_RECORDS_MAX).unwrap() {
            let id = deployment.id();
            let release = assigned.deployments.get(&id).map(|desired| &desired.release);
            let progress = if release.is_some() { progress } else { Progress::Stopped };
            self.report_on(&id, target, release, progress, progress == Progress::Healthy);
        }
    }
}
