//! Asks the rules what a rollout waits for.

use swell_api::rollout::wait::RolloutWait;
use swell_records::{
    cluster::actor_failure::{ActorFailure, actor_failure_key},
    rollout::{BlockReason, Rollout, RolloutHead},
    tables::{ReadTables, TablesError, key},
};
use swell_rules::rollout::decide::{Conditions, next};
use swell_values::subject::Subject;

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
