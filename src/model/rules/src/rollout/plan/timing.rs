//! Computes the minimum duration of a rollout, and its deadlines.

use roaring::RoaringBitmap;
use swell_pipeline_file::{Deploy, PipelineFile, Service, Strategy};
use swell_records::{
    gate::Gate,
    rollout::{Settings, plan::Plan},
};
use swell_values::{
    ids::ReleaseId,
    units::{Amount, ByteSize, Millis},
};

/// Time for a target to fetch and unpack a release. It is part of the default deadline, which
/// applies if the pipeline file sets none.
const FETCH: Millis = Millis::from_secs(60);

/// Rate at which servers deliver an artifact to all targets together, in bytes per millisecond.
/// This is the rate of one server on a 1 Gbit/s link.
const DELIVERED_PER_MS: u64 = 100_000;

/// Time in which servers deliver an artifact of `size` bytes to the targets of `plan` that are
/// changed at once. `batched` waves are changed in batches of at most `max_unavailable`.
pub fn delivery_time(size: ByteSize, plan: &Plan, batched: bool) -> Millis {
    let largest_wave = plan.waves.iter().map(|wave| wave.targets.len()).max().unwrap_or(0);
    let at_once =
        if batched { largest_wave.min(u64::from(plan.max_unavailable)) } else { largest_wave };
    Millis(size.0.saturating_mul(at_once) / DELIVERED_PER_MS)
}

/// The settings that determine the duration of a rollout. They come from the slowest service and
/// from the `[deploy]` section.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// How long each bake lasts.
    pub bake: Millis,
    /// How long a service must pass its probes before it counts as healthy.
    pub min_healthy: Millis,
    /// The same if the judge compares the release with the old one.
    pub min_healthy_if_judged: Millis,
    /// How long an old instance drains.
    pub drain: Millis,
    /// Whether an old instance stops before its successor starts, so that each change costs
    /// availability.
    pub in_place: bool,
    /// Whether a wave is changed in batches of at most `max_unavailable` targets, rather than all
    /// at once.
    pub batched: bool,
    /// How long a batch may take to be healthy.
    pub batch_deadline: Millis,
    /// How many targets may be unavailable at once while rolling back.
    pub rollback_max_unavailable: Amount,
}

impl Timing {
    /// The timing of a pipeline in an environment.
    pub fn of(file: &PipelineFile, deploy: &Deploy) -> Self {
        let most =
            |length: fn(&Service) -> u64| file.service.values().map(length).max().unwrap_or(0);
        let slowest_ms = most(|service| {
            service.stop.drain.0
                + service.stop.timeout.0
                + service.health.start_timeout.0
                + service.health.min_healthy.0
        });

        let in_place = file.starts_in_place();
        Self {
            bake: deploy.bake,
            min_healthy: Millis(most(|service| service.health.min_healthy.0)),
            min_healthy_if_judged: Millis(most(|service| service.min_healthy_if_judged().0)),
            drain: Millis(most(|service| service.stop.drain.0)),
            in_place,
            batched: in_place || deploy.strategy == Strategy::Rolling,
            batch_deadline: deploy.deadline.unwrap_or(Millis(FETCH.0 + slowest_ms)),
            rollback_max_unavailable: deploy.rollback.max_unavailable,
        }
    }

    /// Overrides this timing with a rollout's `settings`, which account for the environment's
    /// policy and the release that runs there. Without a `stable` release, no instance has to stop.
    /// `next_batch` then changes a whole wave at once, because none of its targets is
    /// serving.
    pub fn within(self, settings: &Settings, stable: Option<&ReleaseId>) -> Self {
        let Settings { bake, in_place, batched, batch_deadline, .. } = *settings;
        let (in_place, batched) =
            if settings.has_predecessor(stable) { (in_place, batched) } else { (false, false) };
        let is_judged = settings.unsplit.is_none();
        let min_healthy = if is_judged { self.min_healthy_if_judged } else { self.min_healthy };
        let bake = if settings.ends_by_evidence { Millis(0) } else { bake };
        Self { bake, min_healthy, in_place, batched, batch_deadline, ..self }
    }

    /// Number of batches in which a wave is changed.
    fn batches_of(&self, plan: &Plan, targets: &RoaringBitmap) -> u64 {
        if self.batched {
            return batches(targets, plan.max_unavailable, &plan.zones, plan.spread_zone);
        }
        u64::from(!targets.is_empty())
    }

    /// Minimum time to change one target. The old instance's drain counts only if its successor has
    /// to wait for it.
    fn change_ms(&self) -> u64 {
        self.min_healthy.0 + if self.in_place { self.drain.0 } else { 0 }
    }
}

/// Number of batches in which `targets` are changed, of at most `max_unavailable` targets each.
/// With `spread_zone`, no batch has targets of two zones.
pub fn batches(
    targets: &RoaringBitmap,
    max_unavailable: u32,
    zones: &[RoaringBitmap],
    spread_zone: bool,
) -> u64 {
    let size = u64::from(max_unavailable.max(1));
    if !spread_zone {
        return targets.len().div_ceil(size);
    }
    zones.iter().map(|zone| zone.intersection_len(targets).div_ceil(size)).sum()
}

/// Minimum time from the first change to the end of the rollout: the drain and `min_healthy` of
/// every batch, plus every bake. The time to fetch and start the release is not included.
pub fn least_duration(plan: &Plan, timing: &Timing) -> Millis {
    let batches: u64 = plan.waves.iter().map(|wave| timing.batches_of(plan, &wave.targets)).sum();
    let bakes = plan
        .waves
        .iter()
        .flat_map(|wave| &wave.steps)
        .filter(|step| step.gate == Gate::Bake)
        .count() as u64;
    Millis(
        batches
            .saturating_mul(timing.change_ms())
            .saturating_add(bakes.saturating_mul(timing.bake.0)),
    )
}

/// Minimum time to roll back all targets. They roll back at once if new instances start beside the
/// old ones, and in batches otherwise.
pub fn least_rollback_duration(plan: &Plan, timing: &Timing) -> Millis {
    if !timing.in_place {
        return timing.min_healthy;
    }
    let size = timing.rollback_max_unavailable.rounded_down(plan.total).max(1);
    Millis(
        batches(&plan.targets(), size, &plan.zones, plan.spread_zone)
            .saturating_mul(timing.change_ms()),
    )
}

/// How long a wave may take to converge: `batch_deadline` for each of its batches.
pub fn wave_deadline(plan: &Plan, wave: usize, timing: &Timing) -> Millis {
    let batches = plan.waves.get(wave).map_or(0, |wave| timing.batches_of(plan, &wave.targets));
    Millis(batches.max(1).saturating_mul(timing.batch_deadline.0))
}
