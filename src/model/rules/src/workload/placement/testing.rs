//! Lets the targets of a [`World`] run the instances that are placed on them.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use swell_records::{
    fleet::{
        Target,
        observation::{InstanceObserved, InstanceState},
    },
    tables::{ReadTables, key},
};
use swell_values::ids::DeploymentId;

use crate::{testing::World, workload::assignment::desired};

impl World {
    /// The instances of `shop/production` that `target` is told to run, all of them serving.
    #[cfg(any(test, feature = "testing"))]
    pub fn desired_instances(&self, target: u32) -> Vec<InstanceObserved> {
        self.desired_instances_of(&"shop/production".parse().unwrap(), target)
    }

    /// The instances of a deployment that `target` is told to run, all of them serving.
    pub(crate) fn desired_instances_of(
        &self,
        id: &DeploymentId,
        target: u32,
    ) -> Vec<InstanceObserved> {
        let mut instances = Vec::new();
        let Some(target) = self.tables.get::<Target>(&key(target)).unwrap() else {
            return instances;
        };
        let desired = desired(&self.tables, &target, self.index).unwrap().deployments;
        let Some(release) = desired.get(id) else {
            return instances;
        };

        for (service, wanted) in &release.services {
            let instance = InstanceObserved {
                service: service.clone(),
                release: release.release.clone(),
                environment: release.environment.clone(),
                ports: BTreeMap::new(),
                state: InstanceState::Serving,
                restarts: 0,
                has_data: !wanted.settings.data.is_empty(),
                fails_probe: false,
                is_stalled: false,
                warnings: Vec::new(),
            };
            instances.extend(vec![instance; wanted.count as usize]);
        }
        instances
    }
}
