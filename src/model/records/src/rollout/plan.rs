//! The plan of a rollout: its waves, and the state that it was made from.

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_pipeline_file::WAVES_MAX;
use swell_values::digest::Digest;

use super::state::Step;

/// The maximum number of targets in one plan.
pub const TARGETS_MAX: usize = 1 << 20;

/// Why no plan can be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The environment has no targets.
    #[error("the environment has no targets")]
    NoTargets,
    /// The environment has more than [`TARGETS_MAX`] targets.
    #[error(
        "{0} targets are more than the {TARGETS_MAX} that one rollout can change: split the environment"
    )]
    TooManyTargets(usize),
    /// Two targets have the same number.
    #[error("two targets have the number {0}: each needs its own")]
    DuplicateTarget(u32),
    /// The waves would leave targets unchanged.
    #[error("the last wave is not 100%: let the waves end with \"100%\"")]
    WavesEndEarly,
    /// There are more than [`WAVES_MAX`] waves.
    #[error("the plan has {0} waves, but the limit is {WAVES_MAX}: remove some")]
    TooManyWaves(usize),
}

/// The waves of a rollout, and how many targets it may make unavailable. Fixed when the rollout
/// begins.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Plan {
    /// The waves in their order. Each target is in exactly one; none is empty.
    pub waves: Vec<PlannedWave>,
    /// How many targets may be unavailable at once because of the rollout; at least one.
    pub max_unavailable: u32,
    /// Number of targets in all waves.
    pub total: u32,
    /// Whether the unavailable targets must all be in one zone.
    pub spread_zone: bool,
    /// The targets of each zone, sorted by region and zone name. Each target is in exactly one
    /// zone. Empty without `spread_zone`, because nothing else depends on zones.
    pub zones: Vec<RoaringBitmap>,
}

/// A wave: targets that are changed together and judged together.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlannedWave {
    /// Numbers of its targets.
    pub targets: RoaringBitmap,
    /// The region of its targets, where regions are changed one after the other.
    pub region: Option<String>,
    /// The maximum number of failed targets with which this wave can pass. Failures in earlier
    /// waves count too.
    pub max_failures: u32,
    /// What the wave must pass, in order. Empty until `set_steps`.
    pub steps: Vec<Step>,
}

/// Revisions of the records that a plan is made from. Any change of the deployment makes the plan
/// out of date. A change of the environment does so only if the plan no longer fits the
/// environment's members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanBasis {
    /// Revision of the environment, which also changes when its members change.
    pub environment: u64,
    /// Revision of the pipeline's deployment there; 0 before its first rollout.
    pub deployment: u64,
}

impl Plan {
    /// Digest that identifies the plan a person approved, for `swell deploy --if-plan`. Computed
    /// from the numbers and not from an encoding, so that equal plans have the same digest in every
    /// version.
    pub fn digest(&self) -> Digest {
        let mut bytes = b"groundswell plan 1\n".to_vec();
        let mut put = |number: u64| bytes.extend_from_slice(&number.to_le_bytes());
        put(u64::from(self.total));
        put(u64::from(self.max_unavailable));
        put(u64::from(self.spread_zone));
        for set in self.waves.iter().map(|wave| &wave.targets).chain(&self.zones) {
            put(set.len());
            for index in set.iter() {
                put(u64::from(index));
            }
        }
        for wave in &self.waves {
            let region = wave.region.as_deref().unwrap_or_default();
            put(region.len() as u64);
            for byte in region.bytes() {
                put(u64::from(byte));
            }
            put(u64::from(wave.max_failures));
        }
        Digest::of(&bytes)
    }

    /// The targets of all waves.
    pub fn targets(&self) -> RoaringBitmap {
        self.waves.iter().fold(RoaringBitmap::new(), |all, wave| all | &wave.targets)
    }

    /// The number of targets of each wave.
    pub fn sizes(&self) -> Vec<u32> {
        self.waves.iter().map(|wave| wave.targets.len() as u32).collect()
    }
}
