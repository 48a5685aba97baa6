//! The reason for which a rollout waits, as the rules or a failing actor give it.

use swell_model::{
    actor_failure::{ActorFailure, actor_failure_key},
    event::Subject,
    rollout::{
        Rollout, WaitReason,
        decide::{Conditions, next},
    },
    tables::{ReadTables, TablesError},
};

/// What a rollout waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RolloutWait {
    Reason(WaitReason),
    /// Its actor on the leading server, which keeps failing.
    ActorFailing(ActorFailure),
}

/// Decides what a rollout waits for that has not ended. Reads every target that is left, so it is
/// expensive for large rollouts.
pub fn waits_for<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
) -> Result<Option<RolloutWait>, TablesError> {
    if let Some(failure) =
        tables.get::<ActorFailure>(&actor_failure_key(&Subject::Rollout(rollout.id)))?
    {
        return Ok(Some(RolloutWait::ActorFailing(failure)));
    }
    let seen = Conditions::from_state(tables, rollout, rollout.elapsed)?;
    Ok(next(tables, rollout, &seen)?.waits_for.map(RolloutWait::Reason))
}
