//! Why a rollout is waiting: a reason from the model's rules, or a failing actor.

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
    /// The rollout's actor on the leader keeps failing.
    ActorFailing(ActorFailure),
}

/// Determines what an open rollout waits for. It reads every remaining target, so it is expensive
/// for large rollouts.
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
