//! Scaling advice for runners in pools. Computing it reads the whole queue, so it is computed once
//! for all of this server's runners.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::fleet::runner_liveness::RunnerLiveness;
use swell_raft::View;
use swell_records::tables::TablesError;
use swell_rules::build::{
    pool::advise_pools,
    queue::{is_queue_held, scheduler_input},
};
use swell_values::ids::RunnerName;
use swell_wire::build::messages::PoolAdvice;

/// Age at which the advice is recomputed.
const KEPT_FOR: Duration = Duration::from_secs(2);

/// The last advice for each runner, with its time.
#[derive(Default)]
pub(super) struct Pools(Mutex<(Option<Instant>, BTreeMap<RunnerName, PoolAdvice>)>);

impl Pools {
    /// Returns the advice for `runner`. Blocking.
    pub fn advice(
        &self,
        view: &View,
        liveness: &RunnerLiveness,
        runner: &RunnerName,
    ) -> Result<PoolAdvice, TablesError> {
        if is_queue_held(view)? {
            return Ok(PoolAdvice::Stay);
        }
        let mut last = self.0.lock();
        let (at, advice) = &mut *last;
        if at.is_none_or(|at| at.elapsed() >= KEPT_FOR) {
            *advice = advise_pools(&scheduler_input(view, &liveness.available())?);
            *at = Some(Instant::now());
        }
        Ok(advice.get(runner).copied().unwrap_or_default())
    }
}
