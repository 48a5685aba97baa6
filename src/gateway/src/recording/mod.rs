//! Keeps a few requests of the deployments that a server names, for their rehearsals. The requests
//! are secrets: only the session may read them. These modules must not know about HTTP.

mod shelf;

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, RandomState},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use swell_analysis::Route;
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName},
    service::ServiceKey,
};
use swell_wire::{clone::RecordedRequest, routing::recording::DEPLOYMENT_BYTES_MAX};

use crate::clock::now_ms;
use shelf::Shelf;
pub use shelf::Sighting;

/// The memory for the requests of all deployments. Each has an equal share, used or not.
const GATEWAY_BYTES_MAX: usize = 64 << 20;

const EXPIRE_EVERY: Duration = Duration::from_secs(60);

/// Nested, so that a lookup need not build a key.
type Shelves = BTreeMap<PipelineName, BTreeMap<EnvironmentName, Arc<Shelf>>>;

/// The recorded requests of one gateway. It records nothing until it is told to.
#[derive(Debug, Default)]
pub struct Recorder {
    shelves: ArcSwap<Shelves>,
    is_running: AtomicBool,
    /// Its key is secret, so that no client can choose which routes share their tries.
    hasher: RandomState,
}

impl Recorder {
    /// Records `deployments` from now on, and drops the requests of all others.
    pub fn record_only(&self, deployments: &BTreeSet<DeploymentId>) {
        let share = (GATEWAY_BYTES_MAX / deployments.len().max(1)).min(DEPLOYMENT_BYTES_MAX);
        let before = self.shelves.load_full();
        let mut shelves = Shelves::new();
        for DeploymentId { pipeline, environment } in deployments {
            let shelf = find(&before, pipeline, environment).cloned().unwrap_or_default();
            shelf.resize(share);
            shelves.entry(pipeline.clone()).or_default().insert(environment.clone(), shelf);
        }
        self.shelves.store(Arc::new(shelves));
        self.is_running.store(true, Relaxed);
    }

    /// Records no further request until the next [`Recorder::record_only`].
    pub fn pause(&self) {
        self.is_running.store(false, Relaxed);
    }

    /// The shelf of the service's deployment, if a request of this kind is worth a closer look.
    /// Every GET passes here, so this neither locks nor allocates.
    pub fn shelf_for(
        &self,
        service: &ServiceKey,
        shape: &Route,
        is_identified: bool,
    ) -> Option<Arc<Shelf>> {
        if !self.is_running.load(Relaxed) {
            return None;
        }
        let shelves = self.shelves.load();
        let shelf = find(&shelves, &service.pipeline, &service.environment)?;

        // With the second in the hash, a rare route shares its tries with a busy one only briefly.
        let second = now_ms() / 1000;
        let kind = self.hasher.hash_one((second, &service.service, shape.as_str(), is_identified));
        shelf.take_try(kind, second).then(|| Arc::clone(shelf))
    }

    /// Copies the requests of `deployment`.
    pub fn read(&self, deployment: &DeploymentId) -> Vec<RecordedRequest> {
        let shelves = self.shelves.load();
        let shelf = find(&shelves, &deployment.pipeline, &deployment.environment);
        shelf.map(|shelf| shelf.read()).unwrap_or_default()
    }

    /// Drops old requests, whether or not new ones arrive.
    pub async fn keep_expiring(&self) {
        loop {
            tokio::time::sleep(EXPIRE_EVERY).await;
            let next_ms = now_ms() + EXPIRE_EVERY.as_millis() as u64;
            for shelf in self.shelves.load().values().flat_map(BTreeMap::values) {
                shelf.expire(next_ms);
            }
        }
    }
}

fn find<'s>(
    shelves: &'s Shelves,
    pipeline: &PipelineName,
    environment: &EnvironmentName,
) -> Option<&'s Arc<Shelf>> {
    shelves.get(pipeline)?.get(environment)
}

#[cfg(test)]
mod tests;
