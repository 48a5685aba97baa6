//! Names the next moment at which the decision on a rollout changes although no record does: time
//! ends bakes and deadlines. The leader's actor sleeps until then, or until a change that
//! [`super::ChangedInputs`] finds.

use super::{Conditions, Next, next};
use crate::{
    rollout::{Gate, Rollout, RolloutState},
    tables::{ReadTables, TablesError},
    units::Millis,
};

/// The [`Conditions::elapsed`] at which [`next`] has another action, or waits for something else,
/// than `present`, which it decided by `seen`. None where only a change of records ends the wait.
///
/// # Errors
/// [`TablesError`] when state cannot be read.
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

/// The one time of the present stage by which [`next`] decides.
fn end_of_stage(rollout: &Rollout) -> Option<Millis> {
    let settings = &rollout.settings;
    // A deadline is missed once it is over.
    let after = |deadline: Millis| Millis(deadline.0.saturating_add(1));
    match (rollout.state, rollout.gate) {
        (RolloutState::Blocked, _) => None,
        (state, _) if state.is_end() => None,
        (RolloutState::RollingBack, _) => Some(after(settings.rollback_deadline)),
        (_, Gate::Convergence) => Some(after(settings.batch_deadline)),
        _ => Some(rollout.step_duration()),
    }
}
