//! Why a rollout is waiting: a reason from the model's rules, or a failing actor.

use swell_model::{
    actor_failure::{ActorFailure, actor_failure_key},
    event::Subject,
    ids::RolloutId,
    rollout::{
        BlockReason, Rollout, RolloutHead, WaitReason,
        decide::{Conditions, next},
    },
    tables::{ReadTables, TablesError, key},
};

/// What a rollout waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RolloutWait {
    Reason(WaitReason),
    /// The rollout cannot start, because this earlier rollout is paused.
    BehindPaused(RolloutId),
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
    if let Some(BlockReason::Rollout(id)) = seen.blocked
        && tables.get::<RolloutHead>(&key(id.0))?.is_some_and(|earlier| earlier.paused.is_some())
    {
        return Ok(Some(RolloutWait::BehindPaused(id)));
    }
    Ok(next(tables, rollout, &seen)?.waits_for.map(RolloutWait::Reason))
}
