//! Tracks the ports of all instances on this target, so that two pipelines never choose the same
//! one. Memory is bounded to one set for each pipeline.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

use super::journal::Journal;
use swell_model::ids::PipelineName;

#[derive(Debug, Default)]
pub(super) struct PortsInUse(Mutex<BTreeMap<PipelineName, BTreeSet<u16>>>);

impl PortsInUse {
    /// Replaces the ports of `pipeline` by those that its journal records.
    pub fn record(&self, pipeline: &PipelineName, journal: &Journal) {
        let ports = journal
            .instances
            .iter()
            .flat_map(|instance| instance.ports.values().copied())
            .collect();
        self.lock().insert(pipeline.clone(), ports);
    }

    /// Reserves `ports` for `pipeline` until its journal records them. If another pipeline has
    /// taken one of them since `known` was read, this returns false and changes nothing, and the
    /// caller must choose again.
    pub fn claim(
        &self,
        pipeline: &PipelineName,
        ports: BTreeSet<u16>,
        known: &BTreeSet<u16>,
    ) -> bool {
        let mut in_use = self.lock();
        let is_news = |port: &u16| ports.contains(port) && !known.contains(port);
        if in_use.iter().any(|(name, taken)| name != pipeline && taken.iter().any(is_news)) {
            return false;
        }
        in_use.entry(pipeline.clone()).or_default().extend(ports);
        true
    }

    /// The ports of every pipeline but `pipeline`.
    pub fn elsewhere(&self, pipeline: &PipelineName) -> BTreeSet<u16> {
        self.lock()
            .iter()
            .filter(|(name, _)| *name != pipeline)
            .flat_map(|(_, ports)| ports.iter().copied())
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PipelineName, BTreeSet<u16>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn port_is_claimed_by_one_of_two_pipelines_that_choose_it_at_once() {
        let (ports, [shop, blog]) =
            (PortsInUse::default(), ["shop", "blog"].map(|name| name.parse().unwrap()));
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
