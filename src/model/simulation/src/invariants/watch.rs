//! The watch moves users back at most twice, never from an irreversible release, and only to a
//! release that its targets keep running.

use swell_records::{
    command::{Action, Command},
    rollout::{Deployment, RolloutAction, SplitPhase, watch::WatchStep},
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
            recheck_has_an_owner(deployment)?;
        }

        let Action::Rollout(RolloutAction::Watch { rollout, step, .. }) = &command.action else {
            return Ok(());
        };
        let takes_users = matches!(
            step,
            WatchStep::Begin(_) | WatchStep::Widen(_) | WatchStep::Relieve | WatchStep::RollBack(_)
        );
        if takes_users && history.rollout(*rollout).settings.irreversible {
            return Err(format!("watch: {rollout} is irreversible, and took the step {step:?}"));
        }

        let rechecks = self.rechecks.entry(*rollout).or_default();
        *rechecks += u32::from(matches!(step, WatchStep::Begin(_)) && !applied.outcome.replayed);
        if *rechecks > 2 {
            return Err(format!("watch: the users of {rollout} were moved back {rechecks} times"));
        }
        Ok(())
    }
}

/// After a rollout, users are on the old release only while a recheck can bring them back, and
/// while no timer or other rollout stops that release.
fn recheck_has_an_owner(deployment: &Deployment) -> Check {
    let Some(split) = &deployment.split else { return Ok(()) };
    let is_owned = deployment.recheck().is_some()
        && deployment.running_rollout().is_none()
        && deployment.warm_until().is_none()
        && deployment.stable.as_ref().is_some_and(|stable| deployment.beside(stable).is_some());
    if matches!(split.phase, SplitPhase::Recheck { .. }) && !is_owned {
        return Err(format!("watch: users are left on the old release: {deployment:?}"));
    }
    Ok(())
}
