//! Lets tests and the simulation show the watch a fault, without gateways.

use swell_analysis::{Contrast, Figures, Finding, HANG_US_MIN};
use swell_records::{
    failing_requests::FailureRate,
    rollout::{Deployment, RolloutAction, RolloutHead},
    tables::{ReadTables, key},
};
use swell_values::units::{Millis, Timestamp};

use super::{WatchReading, WatchTimers, next_watch_step};
use crate::rollout::checks::compare;

/// What makes requests fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    None,
    /// The new release fails under any load.
    Release,
    /// The new release answers nothing, under any load.
    Hang,
    /// The same as `Release`, but with too few users for proof.
    Unproven,
    /// A release fails if it has more than this percentage of the users.
    Above(u64),
    /// Both releases fail.
    Outage,
}

impl Fault {
    fn figures(self, is_new: bool, percent: u64) -> Figures {
        let fails = match self {
            Self::None => false,
            Self::Release | Self::Hang | Self::Unproven => is_new,
            Self::Above(limit) => percent > limit,
            Self::Outage => true,
        };
        let requests = percent * 10;
        let hangs = fails && self == Self::Hang;
        let latency_us = Some(if hangs { HANG_US_MIN } else { 1000 });
        let failed = if hangs { requests } else { requests / 2 };
        let errors = if fails { failed } else { 0 };
        Figures { requests, errors, p50_us: latency_us, p99_us: latency_us }
    }
}

/// The first step that a new leader takes within 40 seconds of `fault`.
pub fn step_under<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    fault: Fault,
) -> Option<RolloutAction> {
    step_within(tables, deployment, &[fault], 40)
}

/// The first step within `seconds`, as if the pipeline had one service for each of `faults`.
pub fn step_within<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    faults: &[Fault],
    seconds: u64,
) -> Option<RolloutAction> {
    let split = deployment.split.as_ref()?;
    let rollout: RolloutHead = tables.get(&key(deployment.open_watch()?.rollout.0)).unwrap()?;
    let percent = deployment.recheck().map_or(100, |recheck| recheck.stage.weight().0 / 10_000);

    let mut comparisons = Vec::new();
    for fault in faults {
        let new = fault.figures(true, percent.into());
        let old = fault.figures(false, (100 - percent).into());
        let is_worse = new.errors > 0 && old.errors == 0 && *fault != Fault::Unproven;
        for mut comparison in compare(&rollout, split, &Default::default()) {
            let assessment = &mut comparison.evidence.assessment;
            assessment.new = new;
            assessment.old = old;
            assessment.finding = Finding::Fine;
            comparison.contrast = if is_worse { Contrast::NewIsWorse } else { Contrast::Alike };
            comparisons.push(comparison);
        }
    }

    let mut timers = WatchTimers::default();
    let new = faults[0].figures(true, percent.into());
    let old = faults[0].figures(false, 10).into();
    let mut reading = WatchReading { old, comparisons, ..WatchReading::default() };
    (1..=seconds / 10).find_map(|look| {
        reading.new = FailureRate { requests: new.requests * look, errors: new.errors * look };
        reading.monotonic = Millis::from_secs(10 * look);
        let healed_at = deployment.healing.as_ref().map(|healing| healing.at);
        let now = deployment.watch.as_ref()?.concluded_at.max(healed_at).unwrap_or(Timestamp(0));
        let later = now.plus(Millis::from_secs(70));
        next_watch_step(tables, deployment, &rollout, &reading, &mut timers, later).unwrap()
    })
}
