//! Finds the next moment at which time alone changes the decision on a rollout, because a bake or a
//! deadline ends. The leader's actor sleeps until then, or until [`super::ChangedInputs`] finds a
//! relevant change.

use swell_records::{
    gate::Gate,
    rollout::{Rollout, RolloutHead, RolloutState},
    tables::{ReadTables, TablesError},
};
use swell_values::units::Millis;

use super::{Conditions, Next, next};
use crate::rollout::{repeat::settles_until, switch};

/// The [`Conditions::elapsed`] at which [`next`] decides differently, with another action or
/// another reason to wait. `present` is the current decision, which was made from `seen`. None if
/// only a change of records can end the wait.
pub fn next_due<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    seen: &Conditions,
    present: &Next,
) -> Result<Option<Millis>, TablesError> {
    for elapsed in turning_points(rollout).filter(|end| *end > seen.elapsed) {
        let then = next(tables, rollout, &Conditions { elapsed, ..seen.clone() })?;
        if !then.is_like(present) {
            return Ok(Some(elapsed));
        }
    }
    Ok(None)
}

/// The elapsed times in the current stage at which the result of [`next`] can change, in order.
pub(crate) fn turning_points(rollout: &RolloutHead) -> impl Iterator<Item = Millis> + use<> {
    let settled = if rollout.state.is_forward() { settles_until(rollout) } else { None };
    let mut points = [settled, end_of_stage(rollout)];
    points.sort();
    points.into_iter().flatten()
}

/// The end of the current bake or deadline.
fn end_of_stage(rollout: &RolloutHead) -> Option<Millis> {
    let settings = &rollout.settings;
    // A deadline is missed only when the elapsed time exceeds it, which is one millisecond later.
    let after = |deadline: Millis| Millis(deadline.0.saturating_add(1));
    match (rollout.state, rollout.gate) {
        (RolloutState::Blocked, _) => None,
        (state, _) if state.is_end() => None,
        (RolloutState::RollingBack, _) => Some(after(settings.rollback_deadline)),
        (_, Gate::Fetch | Gate::StopWorkers | Gate::Hold) => Some(after(switch::deadline(rollout))),
        (_, Gate::Convergence) => Some(after(settings.batch_deadline)),
        _ => Some(rollout.step_duration()),
    }
}
