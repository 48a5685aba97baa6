//! Bounds how often a step is repeated after a disturbance, such as a stalled machine or a flood.
//!
//! A check that finds a [`Disturbance`](swell_records::rollout::Disturbance) concludes with an
//! inconclusive verdict and `Evidence::Disturbed`. The step then begins again, with a new round of
//! analysis and a new deadline. At the bound the rollout pauses, and quarantines nothing.

use swell_records::rollout::RolloutHead;
use swell_values::units::Millis;

/// How often one step is repeated before a person has to decide.
const REPEATS_MAX: u32 = 3;

/// The first part of a repeated step, in which a disturbance only makes the rollout wait. Without
/// it, one disturbance would use up all repeats at once.
const SETTLE: Millis = Millis::from_secs(30);

/// Whether the current step of `rollout` may be repeated once more.
pub(super) fn may_repeat(rollout: &RolloutHead) -> bool {
    rollout.clearance.repeats.unwrap_or(0) < REPEATS_MAX
}

/// The elapsed time until which no disturbance counts again. None unless the step is repeated.
pub(super) fn settles_until(rollout: &RolloutHead) -> Option<Millis> {
    rollout.clearance.repeats.map(|_| SETTLE)
}
