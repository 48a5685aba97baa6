//! Gathers all that a person needs to end a detachment.

use swell_records::{
    fleet::Environment,
    pipeline::Pipeline,
    release::{Release, release_key},
    restore::Detachment,
    rollout::{Deployment, TargetSample},
    tables::{ReadTables, TablesError, key},
};
use swell_values::ids::{DeploymentId, ReleaseId, RolloutId};

use super::{Difference, difference::differences};
use crate::workload::{placement::running, reported::Reported, task::release_of_jobs};

const RELEASES_LISTED_MAX: usize = 5;

/// What the restored state says about a detached deployment, beside what runs.
#[derive(Debug, Clone)]
pub struct Comparison {
    pub deployment: DeploymentId,
    /// The stable release in the restored state.
    pub recorded: Option<ReleaseId>,
    /// The newest releases that targets report, newest first.
    pub running: Vec<(ReleaseId, TargetSample)>,
    pub differences: Vec<Difference>,
    /// The open rollout, which ends the detachment if it succeeds.
    pub rollout: Option<RolloutId>,
    pub lacks_environment: bool,
    pub lacks_pipeline: bool,
    pub stopped_jobs: StoppedJobs,
}

/// The scheduled jobs that do not run while a deployment is detached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoppedJobs {
    /// The jobs of the release that the backup names. There may be none.
    Known(Vec<String>),
    /// The cluster lacks the release that runs, and so the list of its jobs.
    Unknown,
}

impl StoppedJobs {
    fn of<T: ReadTables>(
        tables: &T,
        deployment: &Deployment,
        detachment: &Detachment,
    ) -> Result<Self, TablesError> {
        if release_of_jobs(tables, deployment)?.is_some() {
            return Ok(Self::Known(Vec::new()));
        }
        let recorded: Option<Release> = match &detachment.stable {
            Some(stable) if !detachment.has_lost_release => tables.get(&release_key(stable))?,
            _ => None,
        };
        let Some(recorded) = recorded else { return Ok(Self::Unknown) };
        let scheduled = recorded.file.own_tasks().filter(|(_, task)| task.cron.is_some());
        Ok(Self::Known(scheduled.map(|(name, _)| name.clone()).collect()))
    }
}

impl Comparison {
    /// `None` unless `deployment` is detached.
    pub fn of<T: ReadTables>(
        tables: &T,
        deployment: &Deployment,
    ) -> Result<Option<Self>, TablesError> {
        let Some(detachment) = &deployment.detached else { return Ok(None) };
        let environment: Option<Environment> = tables.get(&key(deployment.environment.as_str()))?;
        let pipeline: Option<Pipeline> = tables.get(&key(deployment.pipeline.owner().as_str()))?;

        let mut newest = Vec::new();
        for (release, mut targets) in
            running(tables, deployment)?.into_iter().rev().take(RELEASES_LISTED_MAX)
        {
            if let Some(name) = deployment.pipeline.accessory() {
                // The other targets have its release, and run nothing of it.
                targets = Reported::of(tables, &deployment.id(), &targets)?.service(&name).targets;
            }
            newest.push((release, TargetSample::of(tables, &targets)?));
        }

        Ok(Some(Self {
            deployment: deployment.id(),
            recorded: detachment.stable.clone(),
            running: newest,
            differences: differences(tables, deployment)?,
            rollout: deployment.open_rollouts().next(),
            lacks_environment: environment.is_none(),
            lacks_pipeline: pipeline.is_none(),
            stopped_jobs: StoppedJobs::of(tables, deployment, detachment)?,
        }))
    }
}
