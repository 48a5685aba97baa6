//! Decides the next step of a rollout, and names what it waits for. The leader's actor proposes the
//! step and asks again.

mod backward;
mod cooldown;
mod due;
mod forward;
mod inputs;
mod switch;
mod tasks;

use roaring::RoaringBitmap;
use swell_records::{
    command::Action,
    fleet::{Environment, ObservedSets, TARGET_GRACE, connected, lost_of, members},
    protection::ProtectionAction,
    rejection::RuleError,
    release::{Release, release_key},
    rollout::{
        BlockReason, Deployment, Purpose, Rollout, RolloutAction, RolloutHead, RolloutState,
        WaitReason, deployment_key,
    },
    tables::{ReadTables, TablesError, key},
};
use swell_values::{
    digest::Digest,
    units::{Millis, Timestamp},
};

use super::planning::{blocked, planned};
use crate::authorization::policy::{promotion_left, time_for};
use crate::workload::accessory::readiness::{self, Readiness};

pub(crate) use self::due::turning_points;
pub use self::{
    cooldown::Cooldown,
    due::next_due,
    inputs::{ChangedInputs, RolloutInputs},
};

/// Observations that a decision depends on besides the rollout itself.
#[derive(Debug, Clone, PartialEq)]
pub struct Conditions {
    /// The targets whose agents are connected to any server.
    pub connected: RoaringBitmap,
    /// The targets that the leader declared lost. Only members of the environment matter.
    pub lost: RoaringBitmap,
    /// How long the current gate has been watched.
    pub elapsed: Millis,
    /// The reason that currently blocks the rollout, if it has not started.
    pub blocked: Option<BlockReason>,
}

impl Conditions {
    /// Reads the observations from state. On the leader, `elapsed` comes from its
    /// `StageClock`. Other servers pass the time recorded in the rollout.
    pub fn from_state<T: ReadTables>(
        tables: &T,
        rollout: &Rollout,
        elapsed: Millis,
    ) -> Result<Self, TablesError> {
        let lost = lost_of(tables, &members(tables, &rollout.environment)?)?;
        Self::with_presence(tables, rollout, connected(tables)?, lost, elapsed)
    }

    /// Builds the conditions for a caller that already knows which targets are connected and which
    /// are lost, so that they are not read from state.
    pub fn with_presence<T: ReadTables>(
        tables: &T,
        rollout: &Rollout,
        connected: RoaringBitmap,
        lost: RoaringBitmap,
        elapsed: Millis,
    ) -> Result<Self, TablesError> {
        let blocked =
            if rollout.state == RolloutState::Blocked { blocks(tables, rollout)? } else { None };
        Ok(Self { connected, lost, elapsed, blocked })
    }
}

fn blocks<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
) -> Result<Option<BlockReason>, TablesError> {
    let Some(environment) = tables.get::<Environment>(&key(rollout.environment.as_str()))? else {
        return Ok(None);
    };
    let deployment: Option<Deployment> =
        tables.get(&deployment_key(&rollout.environment, &rollout.pipeline))?;
    Ok(blocked(&environment, deployment.as_ref(), rollout, time_for(tables, &environment)?))
}

/// The next step of a rollout.
#[derive(Debug, Clone, PartialEq)]
pub struct Next {
    /// The action to propose. None while the rollout waits.
    pub action: Option<RolloutAction>,
    /// What the rollout waits for. None once it has ended.
    pub waits_for: Option<WaitReason>,
}

impl Next {
    fn wait(reason: WaitReason) -> Self {
        Self { action: None, waits_for: Some(reason) }
    }

    fn act(action: RolloutAction) -> Self {
        Self { action: Some(action), waits_for: Some(WaitReason::NextStep) }
    }

    /// Whether both decisions have the same action and the same kind of wait reason. Times and
    /// names within the reason may differ.
    pub fn is_like(&self, other: &Self) -> bool {
        self.action == other.action
            && self.waits_for.as_ref().map(WaitReason::code)
                == other.waits_for.as_ref().map(WaitReason::code)
    }
}

/// Decides what `rollout` does next.
pub fn next<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    seen: &Conditions,
) -> Result<Next, TablesError> {
    match rollout.state {
        RolloutState::Blocked => match &seen.blocked {
            Some(blocked) => Ok(Next::wait(WaitReason::Blocked(blocked.clone()))),
            None => before_start(tables, rollout),
        },
        state if state.is_end() => Ok(Next { action: None, waits_for: None }),
        RolloutState::RollingBack => backward::next(tables, rollout, seen),
        _ => match &rollout.paused {
            Some(pause) => Ok(Next::wait(WaitReason::Paused {
                by: pause.by.clone(),
                reason: pause.reason.clone(),
            })),
            None => going_forward(tables, rollout, seen),
        },
    }
}

/// The next step of a rollout that waits only for its accessories and its plan.
fn before_start<T: ReadTables>(tables: &T, rollout: &RolloutHead) -> Result<Next, TablesError> {
    let id = rollout.id;
    Ok(match readiness::of(tables, rollout) {
        // Planning takes a while for a large fleet, so the leader's actor does it separately with
        // [`start_or_reject`].
        Ok(Readiness::Ready) => Next::wait(WaitReason::Blocked(BlockReason::Planning)),
        Ok(Readiness::Waiting(reason)) => Next::wait(WaitReason::Blocked(reason)),
        Ok(Readiness::Unrehearsed) => Next::act(RolloutAction::Rehearse { rollout: id }),
        Ok(Readiness::Unguarded) => Next::act(RolloutAction::TakeSnapshots { rollout: id }),
        Ok(Readiness::Missing(_)) => Next::act(RolloutAction::StartAccessories { rollout: id }),
        Err(RuleError::Rejected(rejection)) => {
            Next::act(RolloutAction::Reject { rollout: id, rejection: Box::new(rejection) })
        }
        Err(RuleError::Tables(error)) => return Err(error),
    })
}

fn going_forward<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    seen: &Conditions,
) -> Result<Next, TablesError> {
    let deployment: Option<Deployment> =
        tables.get(&deployment_key(&rollout.environment, &rollout.pipeline))?;
    match deployment {
        Some(Deployment { rollback: Some(rollback), .. }) => {
            Ok(Next::wait(WaitReason::Rollback(rollback)))
        }
        Some(deployment) if deployment.withdrawal().is_some() => {
            Ok(Next::wait(WaitReason::Withdrawal))
        }
        // A rollback took the traffic, and then did not start.
        Some(Deployment { split: Some(split), .. })
            if split.rollout == rollout.id && split.trial().is_none() =>
        {
            Ok(Next::act(RolloutAction::BeginRound { rollout: rollout.id, after: split.rounds }))
        }
        _ => match switch::next(tables, rollout, seen)? {
            Some(next) => Ok(next),
            None => forward::next(tables, rollout, seen),
        },
    }
}

/// Whether planning should wait for members that are neither connected nor lost.
///
/// A leader that has led for less than [`TARGET_GRACE`] does not know the state of these members
/// yet, because their agents are still reconnecting. A plan made now would fill its first wave with
/// the agents that reconnected fastest. A rollback never waits.
pub fn awaits_members<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    seen: &Conditions,
    led_for: Millis,
) -> Result<bool, TablesError> {
    if rollout.purpose == Purpose::Rollback || led_for > TARGET_GRACE {
        return Ok(false);
    }
    Ok(!members(tables, &rollout.environment)?.is_subset(&(&seen.connected | &seen.lost)))
}

/// Plans a rollout that nothing else blocks. Returns the action that starts the rollout, or the
/// action that rejects it if no plan can be made. Takes a quarter of a second for 50,000 targets.
/// `secret` must be random, and becomes the secret of the split.
pub fn start_or_reject<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    secret: Digest,
) -> Result<RolloutAction, TablesError> {
    let id = rollout.id;
    match planned(tables, &rollout.environment, &rollout.release, rollout.purpose) {
        Ok(planned) => Ok(RolloutAction::Start {
            rollout: id,
            plan: Box::new(planned.plan),
            basis: planned.basis,
            secret,
            recent: None,
        }),
        Err(RuleError::Rejected(rejection)) => {
            Ok(RolloutAction::Reject { rollout: id, rejection: Box::new(rejection) })
        }
        Err(RuleError::Tables(error)) => Err(error),
    }
}

/// The action for a rollout that waits for its release to be healthy in another environment.
/// Records the promotion if the requirement is met at `now`, and rejects the rollout if it can
/// never be met. None while the rollout must keep waiting.
pub fn promotion_step<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    now: Timestamp,
) -> Result<Option<Action>, TablesError> {
    let environment: Option<Environment> = tables.get(&key(rollout.environment.as_str()))?;
    let Some((environment, release)) =
        environment.zip(tables.get::<Release>(&release_key(&rollout.release))?)
    else {
        return Ok(None);
    };
    match promotion_left(tables, &environment, &release, now) {
        Ok(left) => Ok((left == Some(Millis(0)))
            .then(|| ProtectionAction::RecordPromotion { rollout: rollout.id }.into())),
        Err(RuleError::Rejected(rejection)) => Ok(Some(
            RolloutAction::Reject { rollout: rollout.id, rejection: Box::new(rejection) }.into(),
        )),
        Err(RuleError::Tables(error)) => Err(error),
    }
}

/// The `targets` that are not serving, according to their last reports.
fn serving_nothing<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    targets: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    Ok(targets - ObservedSets::of(tables, &rollout.deployment_id(), targets)?.serving)
}
