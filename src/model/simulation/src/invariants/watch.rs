//! The watch moves users back at most twice, never from an irreversible release, and only for
//! as long as something will end that.

use swell_records::{
    command::{Action, Command},
    rollout::{Deployment, PauseReason, RolloutAction, SplitPhase, StartReason, watch::WatchStep},
};
use swell_rules::context::Applied;

use super::{Check, Checks};
use crate::history::History;

impl Checks {
    pub(super) fn watch(
        &mut self,
        history: &History,
        command: &Command,
        applied: &Applied,
    ) -> Check {
        for deployment in history.world.tables.records::<Deployment>() {
            withdrawal_has_an_owner(deployment)?;
            recall_has_an_owner(history, deployment)?;
            if let Some(rollout) = deployment.rollout
                && deployment.recall.is_some()
            {
                self.recalls.entry(rollout).or_insert(history.world.index);
            }
        }

        let Action::Rollout(RolloutAction::Watch { rollout, step, .. }) = &command.action else {
            return Ok(());
        };
        let takes_users = matches!(
            step,
            WatchStep::Withdraw(_)
                | WatchStep::Deepen
                | WatchStep::GoBack(_)
                | WatchStep::RollBack(_)
        );
        if takes_users && history.rollout(*rollout).settings.irreversible {
            return Err(format!("watch: {rollout} is irreversible, and took the step {step:?}"));
        }

        // A deploy that the watch itself has begun continues the count of the one before it.
        let mut first = *rollout;
        while let StartReason::Cleared(earlier) = history.rollout(first).start_reason {
            first = earlier;
        }
        let moves = match step {
            _ if applied.outcome.replayed => 0,
            WatchStep::Withdraw(_) | WatchStep::GoBack(_) => 1,
            // Going back in place stops the service twice, so it uses up all moves.
            WatchStep::GoForward(_) => 2 - self.withdrawals.get(&first).map_or(0, |it| *it.min(&2)),
            _ => 0,
        };
        let count = self.withdrawals.entry(first).or_default();
        *count += moves;
        if *count > 2 {
            return Err(format!("watch: the users of {rollout} were moved back {count} times"));
        }
        Ok(())
    }
}

/// After a rollout, users are on the old release only while a withdrawal can bring them back, and
/// while no timer or other rollout stops that release.
fn withdrawal_has_an_owner(deployment: &Deployment) -> Check {
    let Some(split) = &deployment.split else { return Ok(()) };
    let is_owned = deployment.withdrawal().is_some()
        && deployment.open_watch().is_some()
        && deployment.running_rollout().is_none();
    if matches!(split.phase, SplitPhase::Suspended { .. }) && !is_owned {
        return Err(format!("watch: users are left on the old release: {deployment:?}"));
    }
    Ok(())
}

/// The old release runs in the place of the new one only during a withdrawal, a pause or a
/// rollback.
fn recall_has_an_owner(history: &History, deployment: &Deployment) -> Check {
    if deployment.recall.is_none() || deployment.withdrawal().is_some() {
        return Ok(());
    }
    let is_owned = deployment.running_rollout().is_some_and(|id| {
        let rollout = history.rollout(id);
        let pause = rollout.paused.as_ref().map(|pause| &pause.reason);
        let has_lost_traffic = deployment.split.as_ref().is_some_and(|it| it.trial().is_none());
        rollout.release != deployment.recall.as_ref().unwrap().new
            || !rollout.state.is_forward()
            || matches!(pause, Some(PauseReason::Suspect(_)))
            || deployment.rollback.is_some()
            || has_lost_traffic
    });
    if is_owned { Ok(()) } else { Err(format!("watch: nothing ends the recall: {deployment:?}")) }
}
