//! Tracks the ports of all instances on this target, so that two deployments never choose the same
//! one. Memory is bounded to one set for each deployment.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::{Mutex, MutexGuard};

use crate::state::journal::Journal;
use swell_values::ids::DeploymentId;

#[derive(Debug, Default)]
pub(crate) struct PortsInUse(Mutex<BTreeMap<DeploymentId, BTreeSet<u16>>>);

impl PortsInUse {
    /// Replaces the ports of `deployment` by those that its journal records.
    pub fn record(&self, deployment: &DeploymentId, journal: &Journal) {
        let ports = journal
            .instances
            .iter()
            .flat_map(|instance| instance.ports.values().copied())
            .collect();
        self.lock().insert(deployment.clone(), ports);
    }

    /// Reserves `ports` for `deployment` until its journal records them. If another deployment has
    /// taken one of them since `known` was read, this returns false and changes nothing, and the
    /// caller must choose again.
    pub fn claim(
        &self,
        deployment: &DeploymentId,
        ports: BTreeSet<u16>,
        known: &BTreeSet<u16>,
    ) -> bool {
        let mut in_use = self.lock();
        let is_news = |port: &u16| ports.contains(port) && !known.contains(port);
        if in_use.iter().any(|(name, taken)| name != deployment && taken.iter().any(is_news)) {
            return false;
        }
        in_use.entry(deployment.clone()).or_default().extend(ports);
        true
    }

    /// The ports of every deployment but `deployment`.
    pub fn elsewhere(&self, deployment: &DeploymentId) -> BTreeSet<u16> {
        self.lock()
            .iter()
            .filter(|(name, _)| *name != deployment)
            .flat_map(|(_, ports)| ports.iter().copied())
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<DeploymentId, BTreeSet<u16>>> {
        self.0.lock()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn port_is_claimed_by_one_of_two_pipelines_that_choose_it_at_once() {
        let ports = PortsInUse::default();
        let [shop, blog] = ["shop/live", "blog/live"].map(|name| name.parse().unwrap());
        let known = ports.elsewhere(&shop);
        assert!(ports.claim(&blog, [20_099].into(), &known));
        assert!(!ports.claim(&shop, [20_099].into(), &known));
        assert!(
            ports.claim(&shop, [20_099].into(), &ports.elsewhere(&shop)),
            "it knows, and says who has the port"
        );
        assert!(ports.claim(&shop, [20_098].into(), &known));
    }
}
