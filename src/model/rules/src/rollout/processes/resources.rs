//! The signals of CPU time and memory. Both look at the end of a bake, when the start is furthest
//! away, and both need most of the targets to agree.

use swell_records::rollout::processes::ProcessSymptom;
use swell_values::{ids::ServiceName, units::Millis};
use swell_wire::processes::ProcessUsage;

use super::readings::{Bake, Point};

/// How many times the old release's CPU time for a request is too much.
const CPU_RATIO: f64 = 2.5;

/// Less than this share of one core counts as this share, because it is mostly noise.
const CORES_MIN: f64 = 0.005;

/// Requests that each release needs in each half of the window.
const REQUESTS_MIN: u64 = 30;

/// A younger process may still be compiling or loading, so it is left to a later bake if possible.
const WARM_AFTER: Millis = Millis::from_secs(30);

/// Memory must grow by this many bytes, and by the size of the process divided by the next number.
const GROWTH_BYTES_MIN: u64 = 8 << 20;
const GROWTH_SHARE: u64 = 20;

/// How many times the old release's growth is too much.
const GROWTH_RATIO: u64 = 3;

/// Finds that the new release needs much more CPU time for a request, in both halves of the window.
pub(super) fn more_cpu(bake: &Bake<'_>, service: &ServiceName) -> Option<ProcessSymptom> {
    let [start, middle, end] = bake.final_points()?;
    let percent_on = |target: &u32| {
        let youngest =
            start.processes(*target, service)?.new_usage.iter().map(|one| one.age).min()?;
        let earlier = cpu_ratio(start, middle, *target, service)?;
        let later = cpu_ratio(middle, end, *target, service)?;
        (bake.is_last || youngest >= WARM_AFTER).then_some((earlier.min(later) * 100.0) as u64)
    };

    let percent = lower_median(end.reports.keys().filter_map(percent_on).collect())?;
    (percent as f64 >= CPU_RATIO * 100.0).then_some(ProcessSymptom::Cpu { percent })
}

/// A lower bound for the new release's CPU time per request, as a multiple of the old release's.
///
/// A process also uses CPU time without requests. Dividing that by a canary's few requests would
/// make every canary look expensive, so the new release never counts as having fewer requests.
fn cpu_ratio(from: &Point, to: &Point, target: u32, service: &ServiceName) -> Option<f64> {
    let new_requests = to.requests(service).new.checked_sub(from.requests(service).new)?;
    let old_requests = to.requests(service).old.checked_sub(from.requests(service).old)?;
    if new_requests.min(old_requests) < REQUESTS_MIN {
        return None;
    }

    let before = from.processes(target, service)?;
    let after = to.processes(target, service)?;
    let new = cores(&before.new_usage, &after.new_usage)?;
    let old = cores(&before.old_usage, &after.old_usage)?;
    let load = (new_requests as f64 / old_requests as f64).max(1.0);
    Some(new / old.max(CORES_MIN) / load)
}

/// The average number of busy cores. None if no process runs, or one has started in between.
fn cores(before: &[ProcessUsage], after: &[ProcessUsage]) -> Option<f64> {
    let of_process = |now: &ProcessUsage| {
        let then = with_run(before, now.run).filter(|then| then.age < now.age)?;
        Some(now.cpu_us.checked_sub(then.cpu_us)? as f64 / 1000.0 / (now.age.0 - then.age.0) as f64)
    };
    if after.is_empty() { None } else { after.iter().map(of_process).sum() }
}

/// Finds memory that still grows when the last bake ends. A cache looks like a leak while it
/// fills, so only the oldest processes count: theirs have had the most time to level off.
pub(super) fn growing_memory(bake: &Bake<'_>, service: &ServiceName) -> Option<ProcessSymptom> {
    if !bake.is_last {
        return None;
    }
    let points: [&Point; 5] = bake.final_points()?;
    let [start, .., end] = points;

    let mut growths = Vec::new();
    for target in end.reports.keys() {
        let Some(processes) = end.processes(*target, service) else { continue };
        let old_before = start.processes(*target, service).map(|one| one.old_usage.as_slice());
        let of_old = largest_growth(old_before.unwrap_or_default(), &processes.old_usage);
        for process in &processes.new_usage {
            let size_at = |point: &&Point| {
                let usage = &point.processes(*target, service)?.new_usage;
                Some(with_run(usage, process.run)?.memory_bytes)
            };
            let sizes: Option<Vec<u64>> = points.iter().map(size_at).collect();
            growths.extend(sizes.map(|sizes| (process.age.0, steady_growth(&sizes, of_old))));
        }
    }

    let oldest = growths.iter().map(|(age, _)| *age).max()?;
    growths.retain(|(age, _)| *age >= oldest / 5 * 4);
    let bytes = lower_median(growths.into_iter().map(|(_, bytes)| bytes).collect())?;
    let within = Millis::from_secs(end.elapsed.0.saturating_sub(start.elapsed.0) / 1000);
    (bytes > 0).then_some(ProcessSymptom::Memory { bytes, within })
}

/// The growth over `sizes`, if it is large and each interval has at least half of an even share.
/// Otherwise zero.
fn steady_growth(sizes: &[u64], of_old: u64) -> u64 {
    let [first, .., last] = sizes else { return 0 };
    let total = last.saturating_sub(*first);
    let large = GROWTH_BYTES_MIN.max(first / GROWTH_SHARE).max(of_old.saturating_mul(GROWTH_RATIO));
    let even_share = total / (sizes.len() as u64 - 1);
    let is_steady = sizes.windows(2).all(|pair| pair[1].saturating_sub(pair[0]) >= even_share / 2);
    if total >= large && is_steady { total } else { 0 }
}

fn largest_growth(before: &[ProcessUsage], after: &[ProcessUsage]) -> u64 {
    let growth =
        |now: &ProcessUsage| now.memory_bytes.checked_sub(with_run(before, now.run)?.memory_bytes);
    after.iter().filter_map(growth).max().unwrap_or(0)
}

fn with_run(usage: &[ProcessUsage], run: u64) -> Option<&ProcessUsage> {
    usage.iter().find(|process| process.run == run)
}

/// The highest value that more than half of `values` reach.
fn lower_median(mut values: Vec<u64>) -> Option<u64> {
    values.sort_unstable();
    values.get(values.len().checked_sub(1)? / 2).copied()
}
