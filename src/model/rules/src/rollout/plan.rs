//! Plans a rollout: its waves, how many targets may fail or be unavailable, and its minimum
//! duration. The plan depends only on its input, and not on releases, agents or the current time.

pub mod allowed;
mod batch;
mod order;
pub(crate) mod steps;
#[cfg(test)]
mod tests;
mod timing;

use roaring::RoaringBitmap;
use swell_pipeline_file::{Strategy, WAVES_MAX};
use swell_records::rollout::plan::{Plan, PlanError, PlannedWave, TARGETS_MAX};
use swell_values::units::{Amount, BasisPoints};

use self::order::Candidate;

pub(crate) use self::batch::next_placed_batch;
pub use self::{
    batch::{BatchInput, next_batch},
    timing::{
        Timing, batches, delivery_time, least_duration, least_rollback_duration, wave_deadline,
    },
};

/// A target that a rollout may change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanTarget {
    /// Number of the target. Numbers are dense, which keeps sets of targets small.
    pub index: u32,
    pub region: String,
    /// Zone within the region. The same name in two regions means two different zones.
    pub zone: String,
    /// Whether the target runs the services by which a canary is judged, and all of its services
    /// currently have a healthy instance.
    pub serves_healthy: bool,
    /// Whether its agent is connected now.
    pub connected: bool,
}

/// Targets and settings from which a plan is made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanInput {
    /// Seed for the random order of targets, which is the release's number. Every plan for a
    /// rollout therefore has the same waves, even a plan made before the rollout has an id. The
    /// next release begins on other targets.
    pub rollout_seed: u64,
    /// All targets of the environment, in any order.
    pub targets: Vec<PlanTarget>,
    /// Strategy of the rollout. Only a canary has several waves; the others change all targets in
    /// one.
    pub strategy: Strategy,
    /// A wave that the environment's policy puts before `waves`. It does not count toward
    /// [`WAVES_MAX`], which limits only the pipeline file.
    pub policy_wave: Option<Amount>,
    /// The cumulative number or share of targets that are changed by the end of each wave. The last
    /// entry is 100%.
    pub waves: Vec<Amount>,
    /// How many targets may be unavailable at once because of the rollout.
    pub max_unavailable: Amount,
    /// The maximum number of failed targets, relative to all targets changed by the end of a wave.
    pub max_failures: Amount,
    /// Whether the unavailable targets must all be in one zone.
    pub spread_zone: bool,
    /// Whether one region goes through all its waves before the next begins.
    pub by_region: bool,
    /// The order of regions if `by_region` is set. A name that ends in `*` matches by prefix.
    /// Regions that match no name come last.
    pub region_order: Vec<String>,
}

impl PlanInput {
    /// The index of the first name in `region_order` that matches `region`.
    fn rank(&self, region: Option<&str>) -> usize {
        let matches = |name: &String| {
            region.is_some_and(|region| {
                name.strip_suffix('*').map_or(name == region, |start| region.starts_with(start))
            })
        };
        self.region_order.iter().position(matches).unwrap_or(self.region_order.len())
    }
}

/// Plans a rollout.
///
/// Waves are cumulative. Their shares are rounded up, so that each wave has a target, and a wave
/// that would add no target is dropped. `max_unavailable` is a share of all targets, rounded down
/// but at least one. `max_failures` is a share of the targets changed by the end of the wave,
/// rounded down. If it were a share of all targets, a whole canary could fail without failing the
/// wave.
///
/// If regions are changed one after the other, waves are shares of the region. Smaller regions come
/// first, so that a bad release reaches fewer users. Regions without a connected target come last.
///
/// The first wave covers as many zones as possible. It prefers targets that are connected and
/// serving, because only those show whether the release works. Later waves take targets from each
/// zone in proportion. Within a zone, the seed determines a random order.
///
/// This function sorts the targets, which takes a quarter of a second for 50,000 targets in an
/// unoptimized build.
pub fn plan(input: &PlanInput) -> Result<Plan, PlanError> {
    let total = check(input)?;
    let zones = order::zones(&input.targets);
    let mut waves = Vec::new();
    for (region, candidates) in order::regions(input, &zones) {
        let ordered = order::draw(candidates, input.rollout_seed, first_wave_len(input));
        split(input, &ordered, &region, &mut waves);
    }

    let kept_zones = if input.spread_zone { zones } else { Vec::new() };
    let zones = kept_zones.into_iter().map(|(_, mut targets)| {
        targets.optimize();
        targets
    });
    Ok(Plan {
        waves,
        max_unavailable: input.max_unavailable.rounded_down(total).max(1),
        total,
        spread_zone: input.spread_zone,
        zones: zones.collect(),
    })
}

fn check(input: &PlanInput) -> Result<u32, PlanError> {
    let count = input.targets.len();
    if count == 0 {
        return Err(PlanError::NoTargets);
    }
    if count > TARGETS_MAX {
        return Err(PlanError::TooManyTargets(count));
    }

    let mut seen = RoaringBitmap::new();
    if let Some(target) = input.targets.iter().find(|target| !seen.insert(target.index)) {
        return Err(PlanError::DuplicateTarget(target.index));
    }
    if input.waves.len() > WAVES_MAX {
        return Err(PlanError::TooManyWaves(input.waves.len()));
    }

    let ends_with_all = input.waves.last() == Some(&Amount::Share(BasisPoints::ALL));
    if input.strategy == Strategy::Canary && !ends_with_all {
        return Err(PlanError::WavesEndEarly);
    }
    Ok(count as u32)
}

/// The cumulative number of targets changed by the end of each wave, in a region of `count`
/// targets.
fn bounds(input: &PlanInput, count: u32) -> Vec<u32> {
    match input.strategy {
        Strategy::Canary => input
            .policy_wave
            .iter()
            .chain(&input.waves)
            .map(|wave| wave.rounded_up(count))
            .collect(),
        Strategy::BlueGreen | Strategy::Rolling => vec![count],
    }
}

/// Returns a function from the number of a region's targets to the size of its first wave.
fn first_wave_len(input: &PlanInput) -> impl Fn(usize) -> usize {
    |count| bounds(input, count as u32).into_iter().find(|bound| *bound > 0).unwrap_or(0) as usize
}

fn split(
    input: &PlanInput,
    ordered: &[Candidate],
    region: &Option<String>,
    waves: &mut Vec<PlannedWave>,
) {
    let mut start = 0;
    for bound in bounds(input, ordered.len() as u32) {
        let end = bound as usize;
        if end <= start {
            continue;
        }
        let mut targets: RoaringBitmap =
            ordered[start..end].iter().map(|candidate| candidate.index).collect();
        targets.optimize();
        let attempted =
            waves.iter().map(|wave| wave.targets.len() as u32).sum::<u32>() + (end - start) as u32;
        let max_failures = input.max_failures.rounded_down(attempted);
        waves.push(PlannedWave {
            targets,
            region: region.clone(),
            max_failures,
            steps: Vec::new(),
        });
        start = end;
    }
}
