//! Sizes runner pools to fit the queue. A pool is the set of runners that have a scale hook and the
//! same labels.
//!
//! Launchers form separate pools, together with the single-use runners that have the same labels.

use std::collections::BTreeMap;

use swell_records::build::{Resources, Runner};
use swell_values::{
    ids::{PipelineName, RunnerName},
    units::Millis,
};
use swell_wire::build::messages::PoolAdvice;

use super::schedule::SchedulerInput;

/// How long a pooled runner may be absent before its record is removed. A pool leaves such records
/// behind whenever it shrinks.
pub const POOLED_RUNNER_KEPT: Millis = Millis::from_secs(86_400);

/// Number of shares into which a runner is divided, so that a build can count as a fraction of a
/// runner.
const SHARES: u64 = 1 << 20;

/// Computes the advice for each pooled runner. The oldest runner of a pool requests more runners of
/// its own size. It never leaves, so that the pool always has a runner that can grow it.
pub fn advise_pools(input: &SchedulerInput) -> BTreeMap<RunnerName, PoolAdvice> {
    let mut pools: BTreeMap<_, Vec<&Runner>> = BTreeMap::new();
    for runner in input.runners.iter().map(|capacity| &*capacity.runner) {
        if runner.is_pooled || runner.once.is_some() {
            pools
                .entry((&runner.labels, runner.is_launcher || runner.once.is_some()))
                .or_default()
                .push(runner);
        }
    }

    let demand = input.schedule().demand;
    let mut advice = BTreeMap::new();
    for ((labels, is_launched), pool) in pools {
        let Some(oldest) =
            pool.iter().filter(|runner| runner.is_pooled).min_by_key(|runner| runner.registered_at)
        else {
            continue;
        };
        let is_served = |name: &PipelineName| {
            input.usage.get(name).is_some_and(|usage| usage.pipeline.scheduling.selects(labels))
        };
        let served = demand.iter().filter(|(name, _)| is_served(name));

        if is_launched {
            // Each waiting build needs a whole machine, in addition to the machines that already
            // have a build.
            let waiting = served.filter(|(_, asked)| oldest.resources.holds(*asked)).count();
            let machines = pool.iter().filter(|runner| runner.once.is_some()).count();
            let wanted = u32::try_from(machines + waiting).unwrap_or(u32::MAX);
            advice.insert(
                oldest.name.clone(),
                if waiting > 0 { PoolAdvice::Grow(wanted) } else { PoolAdvice::Stay },
            );
            continue;
        }

        let shares: u64 = served.map(|(_, asked)| share(*asked, oldest.resources)).sum();
        let wanted = u32::try_from(pool.len() as u64 + shares.div_ceil(SHARES)).unwrap_or(u32::MAX);
        let (of_oldest, of_others) = if shares > 0 {
            (PoolAdvice::Grow(wanted), PoolAdvice::Stay)
        } else {
            (PoolAdvice::Stay, PoolAdvice::MayLeave)
        };
        advice.extend(pool.iter().map(|runner| (runner.name.clone(), of_others)));
        advice.insert(oldest.name.clone(), of_oldest);
    }
    advice
}

/// The number of a runner's shares that a build takes. The build takes all shares if a second build
/// of its size would not fit, and none if the build itself does not fit.
fn share(asked: Resources, total: Resources) -> u64 {
    let at_once = u64::from(total.cpu_millis / asked.cpu_millis.max(1))
        .min(total.memory.0 / asked.memory.0.max(1));
    SHARES.checked_div(at_once.min(SHARES)).unwrap_or(0)
}
