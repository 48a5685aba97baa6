//! Why a rollout is waiting: a reason from the model's rules, or a failing actor.

use swell_records::{cluster::actor_failure::ActorFailure, rollout::WaitReason};
use swell_values::ids::RolloutId;

/// What a rollout waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RolloutWait {
    Reason(WaitReason),
    /// The rollout cannot start, because this earlier rollout is paused.
    BehindPaused(RolloutId),
    /// The rollout's actor on the leader keeps failing.
    ActorFailing(ActorFailure),
}
