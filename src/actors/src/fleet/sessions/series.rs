//! Keeps the judge's assessments of the bakes that this server watches as the leader, for charts.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::{Mutex, MutexGuard};

use swell_values::ids::{RolloutId, ServiceName};
use swell_wire::routing::traffic::{SeriesKey, SeriesPoint};

type Points = BTreeMap<(ServiceName, Option<String>), Vec<SeriesPoint>>;

/// The assessments of one bake, by service and region. They can be read until this value is
/// dropped.
pub struct BakeSeries(Arc<Mutex<Points>>);

impl BakeSeries {
    /// Locks the assessments, so that the caller can add to them.
    pub fn points(&self) -> MutexGuard<'_, Points> {
        self.0.lock()
    }
}

/// For each rollout that is baking, the time series of its requests' errors and latency.
#[derive(Default)]
pub struct RunningSeries(Mutex<BTreeMap<RolloutId, Weak<Mutex<Points>>>>);

impl RunningSeries {
    /// Begins the series for the current step of `rollout`, replacing any earlier series.
    pub fn begin(&self, rollout: RolloutId) -> BakeSeries {
        let points = Arc::default();
        let mut running = self.0.lock();
        running.retain(|_, points| points.strong_count() > 0);
        running.insert(rollout, Arc::downgrade(&points));
        BakeSeries(points)
    }

    /// The assessments so far. Empty if this server does not watch that bake.
    pub fn of(&self, key: &SeriesKey) -> Vec<SeriesPoint> {
        let points = self.0.lock().get(&key.rollout).and_then(Weak::upgrade);
        points
            .and_then(|points| {
                points.lock().get(&(key.service.clone(), key.region.clone())).cloned()
            })
            .unwrap_or_default()
    }
}
