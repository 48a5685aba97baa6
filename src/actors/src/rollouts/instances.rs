//! Maintains instances between rollouts: it moves the instances of lost targets, and has unhealthy
//! instances replaced. `rules::placement` and `rules::rollout::healing` make the
//! decisions.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};

use crate::reconcile::{
    leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
};
use swell_records::{
    fleet::{EnvironmentAction, members},
    rollout::Deployment,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError},
};
use swell_rules::{
    placement,
    rollout::healing::{self, UnhealthySince},
};
use swell_values::{
    ids::{EnvironmentName, PipelineName},
    units::Timestamp,
};

const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Reads every deployment in each run.
#[derive(Default)]
pub(crate) struct InstancesTask {
    unhealthy: BTreeMap<(EnvironmentName, PipelineName), UnhealthySince>,
}

impl InstancesTask {
    fn due<T: ReadTables>(
        &mut self,
        tables: &T,
        now: Timestamp,
    ) -> Result<Vec<EnvironmentAction>, TablesError> {
        let mut before = std::mem::take(&mut self.unhealthy);
        let mut environments = BTreeMap::new();
        let mut actions = Vec::new();
        for deployment in tables.scan::<Deployment>(&Scan::all(), SCAN_RECORDS_MAX)? {
            let name = deployment.environment.clone();
            let pipeline = deployment.pipeline.clone();
            if deployment.is_rotation_due() {
                actions.push(EnvironmentAction::StartRotation {
                    name: name.clone(),
                    pipeline: pipeline.clone(),
                });
            }

            let members = match environments.entry(name.clone()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(members(tables, &name)?),
            };
            let key = (name.clone(), pipeline.clone());
            let since = before.remove(&key).unwrap_or_default();
            let targets = self.unhealthy.entry(key).or_insert(since).overdue(
                tables,
                &deployment,
                members,
                now,
            )?;

            if !targets.is_empty() && healing::next_round(&deployment, now).is_some() {
                actions.push(EnvironmentAction::Heal { name, pipeline, targets });
            }
        }
        Ok(actions)
    }
}

impl PeriodicTask for InstancesTask {
    const NAME: &'static str = "instances";
    /// After a change of leader, agents need some seconds to connect again.
    const FIRST_AFTER: Duration = Duration::from_secs(10);

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        let placements = placement::due_actions(&context.node.view())?;
        for action in placements {
            context.propose(Self::NAME, action).await?;
        }

        let actions = self.due(&context.node.view(), context.node.now())?;
        for action in actions {
            context.propose(Self::NAME, action).await?;
        }
        Ok(CHECK_EVERY)
    }
}
