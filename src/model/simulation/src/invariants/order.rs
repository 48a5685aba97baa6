//! The order of a deployment's activities, and invariant 4 for restarts: a restart and the
//! stragglers share one budget of unavailable targets.

use roaring::RoaringBitmap;
use swell_pipeline_file::Start;
use swell_records::{
    command::{Action, Command},
    fleet::EnvironmentAction,
    release::{Release, release_key},
    rollout::Deployment,
};

use super::{Check, Checks};
use crate::{history::History, state};

impl Checks {
    pub(super) fn order(&mut self, history: &History, command: &Command) -> Check {
        history.world.tables.records().try_for_each(has_one_owner)?;
        let Action::Environment(EnvironmentAction::AdvanceRestart { name, pipeline, .. }) =
            &command.action
        else {
            return Ok(());
        };
        match state::deployment(&history.world.tables, name, pipeline) {
            Some(deployment) => self.batch_is_within_budget(history, &deployment),
            None => Ok(()),
        }
    }

    /// A new batch stops no more targets than the stragglers on their way have left of the budget.
    fn batch_is_within_budget(&mut self, history: &History, deployment: &Deployment) -> Check {
        let Some(restart) = deployment.open_restart() else { return Ok(()) };
        let Some(stable) = &deployment.stable else { return Ok(()) };
        let id = deployment.id();
        let before = self.restart_batches.insert(id.clone(), restart.batch.clone());
        let release: &Release = history.world.tables.find(&release_key(stable)).unwrap();
        let is_in_place = release.file.service.values().any(|it| it.start == Start::InPlace);
        if before.as_ref() == Some(&restart.batch) || !is_in_place {
            return Ok(());
        }

        let members = history.members(&deployment.environment);
        let serves = |target: &u32| self.said(&id, *target).is_some_and(|said| said.serving);
        let stopping: RoaringBitmap = restart.batch.iter().filter(serves).collect();
        let is_late = |target: &u32| !self.said_healthy(&id.environment, stable, *target);
        let following = (&deployment.catching_up & &members) - &self.lost;
        let unavailable = following.iter().filter(is_late).collect::<RoaringBitmap>() | &stopping;

        let budget = release.file.deploy_to(&id.environment).max_unavailable;
        let most = budget.rounded_down(members.len() as u32).max(1);
        if !stopping.is_empty() && unavailable.len() > u64::from(most) {
            return Err(format!(
                "4: a restart of {id} disturbs {unavailable:?}, and {most} may be"
            ));
        }
        Ok(())
    }
}

/// At most one of a rollout, a restart and a withdrawal changes a deployment, and only a deploy
/// changes a detached one.
fn has_one_owner(deployment: &Deployment) -> Check {
    let is_restarting = deployment.open_restart().is_some();
    // A rollout is watched while it bakes.
    let watch = deployment.withdrawal().and(deployment.watch.as_ref());
    let is_withdrawing = watch.is_some_and(|watch| Some(watch.rollout) != deployment.rollout);
    let is_rolling_out = deployment.rollout.is_some();
    let owners = [is_restarting, is_withdrawing, is_rolling_out || deployment.is_detached()];
    if owners.into_iter().filter(|is_active| *is_active).count() > 1 {
        return Err(format!("order: several activities change {deployment:?}"));
    }
    Ok(())
}
