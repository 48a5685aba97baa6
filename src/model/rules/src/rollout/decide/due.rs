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

/// The [`Conditions::elapsed`] at which [`next`] decides differently, with another action or
/// another reason to wait. `present` is the current decision, which was made from `seen`. None if
/// only a change of records can end the wait.
pub fn next_due<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    seen: &Conditions,
    present: &Next,
) -> Result<Option<Millis>, TablesError> {
    let Some(elapsed) = end_of_stage(rollout).filter(|end| *end > seen.elapsed) else {
        return Ok(None);
    };
    let then = next(tables, rollout, &Conditions { elapsed, ..seen.clone() })?;
    Ok((!then.is_like(present)).then_some(elapsed))
}

/// The only elapsed time in the current stage at which the result of [`next`] can change.
pub(crate) fn end_of_stage(rollout: &RolloutHead) -> Option<Millis> {
    let settings = &rollout.settings;
    // A deadline is missed only when the elapsed time exceeds it, which is one millisecond later.
    let after = |deadline: Millis| Millis(deadline.0.saturating_add(1));
    match (rollout.state, rollout.gate) {
        (RolloutState::Blocked, _) => None,
        (state, _) if state.is_end() => None,
        (RolloutState::RollingBack, _) => Some(after(settings.rollback_deadline)),
        (_, Gate::Convergence) => Some(after(settings.batch_deadline)),
        _ => Some(rollout.step_duration()),
    }
}
