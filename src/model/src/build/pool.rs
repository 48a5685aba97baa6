//! Fits pools of runners to the queue. A pool is the runners that have a scale hook and the same
//! labels. Knows nothing of machines.
//!
//! Launchers form pools of their own, together with the runners of their labels that take only one
//! build.

use std::collections::BTreeMap;

use crate::{
    build::{Resources, Runner, messages::PoolAdvice, schedule::SchedulerInput},
    ids::{PipelineName, RunnerName},
    units::Millis,
};

/// Absence after which a runner of a pool is forgotten. Pools leave a name behind whenever they
/// shrink.
pub const POOLED_RUNNER_KEPT: Millis = Millis::from_secs(86_400);

/// The parts into which a runner is divided when builds are counted against it.
const SHARES: u64 = 1 << 20;

/// Advises each runner of a pool. The oldest asks for more runners of its own size, and never
/// leaves: nobody else would ask.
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
    let (demand, mut advice) = (input.schedule().demand, BTreeMap::new());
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
            // Each waiting build needs a whole machine, besides the machines that have their build.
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

/// The shares of a runner that a build takes: all if a second one like it would not fit, and none
/// if it does not fit itself.
fn share(asked: Resources, total: Resources) -> u64 {
    let at_once = u64::from(total.cpu_millis / asked.cpu_millis.max(1))
        .min(total.memory.0 / asked.memory.0.max(1));
    SHARES.checked_div(at_once.min(SHARES)).unwrap_or(0)
}
