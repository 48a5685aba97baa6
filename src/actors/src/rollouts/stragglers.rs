//! Tracks one pipeline's stragglers, which are targets that missed a rollout, and its targets that
//! must restart. This module measures how long they have waited, and returns their next steps.
//! `rules::rollout::stragglers` and `rules::rollout::restart_steps` decide how many may change at
//! once.

use std::collections::BTreeMap;

use crate::supervision::awake_clock;
use swell_records::{
    fleet::{EnvironmentAction, connected_of},
    rollout::{Deployment, DeploymentByPipeline, deployment_key},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_rules::rollout::{
    restart_steps,
    stragglers::{self, StepClock},
};
use swell_values::{
    ids::{EnvironmentName, PipelineName},
    units::Millis,
};

/// The stragglers of one pipeline.
#[derive(Default)]
pub(crate) struct Stragglers {
    /// The clock of the stragglers' current step in each environment, based on [`awake_clock`].
    steps: BTreeMap<EnvironmentName, StepClock>,
    /// The clock of the current restart batch in each environment.
    batches: BTreeMap<EnvironmentName, StepClock>,
}

/// The steps that stragglers should take now.
pub(crate) struct NextSteps {
    /// The actions to propose, at most two for each environment.
    pub actions: Vec<EnvironmentAction>,
    /// Whether another step may become due through time alone. That is so during a restart, or if
    /// some stragglers or targets of the last step are connected and nothing holds them back. No
    /// timer is needed for a hold: its end changes the deployment, which wakes the pipeline.
    pub is_more_expected: bool,
}

impl Stragglers {
    /// Returns the next step in each environment of `pipeline`.
    pub fn next<T: ReadTables>(
        &mut self,
        tables: &T,
        pipeline: &PipelineName,
    ) -> Result<NextSteps, TablesError> {
        let now = Millis(awake_clock::now().as_millis() as u64);
        let mut steps = BTreeMap::new();
        let mut next = NextSteps { actions: Vec::new(), is_more_expected: false };
        let mut batches = BTreeMap::new();
        let mut restarts = Vec::new();
        for there in tables
            .scan::<DeploymentByPipeline>(&Scan::prefix(key(pipeline.as_str())), SCAN_RECORDS_MAX)?
        {
            let deployment: Option<Deployment> =
                tables.get(&deployment_key(&there.environment, pipeline))?;
            let Some(deployment) = deployment else { continue };

            if let Some(restart) = deployment.open_restart() {
                let mut clock = self.batches.remove(&there.environment).unwrap_or_default();
                let step =
                    restart_steps::next(tables, &deployment, clock.elapsed(&restart.batch, now))?;
                restarts.extend(step);
                next.is_more_expected = true;
                batches.insert(there.environment.clone(), clock);
            }

            if !deployment.is_catching_up() {
                continue;
            }
            next.is_more_expected |= !deployment.holds_stragglers()
                && !connected_of(tables, &(&deployment.stragglers | &deployment.catching_up))?
                    .is_empty();

            let mut clock = self.steps.remove(&there.environment).unwrap_or_default();
            next.actions.extend(stragglers::next(
                tables,
                &deployment,
                clock.elapsed(&deployment.catching_up, now),
            )?);
            steps.insert(there.environment, clock);
        }

        // Restarts go last, because when they are applied they use whatever part of the limit the
        // stragglers have left.
        next.actions.extend(restarts);
        self.steps = steps;
        self.batches = batches;
        Ok(next)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use roaring::RoaringBitmap;
    use swell_records::rollout::{Purpose, RolloutAction};
    use swell_rules::testing::{FILE, World};
    use swell_values::testing::name;

    #[test]
    fn stragglers_are_not_looked_at_while_a_rollout_is_running() {
        let (mut world, file) = World::with_fleet(2, FILE);
        world.deployed(1, &file);
        world.put(&Deployment { catching_up: RoaringBitmap::from([0]), ..world.deployment() });
        let is_more_expected = |world: &World| {
            Stragglers::default().next(&world.tables, &name("shop")).unwrap().is_more_expected
        };
        assert!(is_more_expected(&world));
        let release = world.release(2, &file);
        let rollout = world.start(&release, Purpose::Deploy).unwrap();
        assert!(!is_more_expected(&world));
        world.ok(RolloutAction::Abort { rollout, why: Some("no".into()) });
        assert!(is_more_expected(&world));
    }
}
