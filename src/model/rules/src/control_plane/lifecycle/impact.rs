//! Finds the dependents of the resource that an action changes, renames or removes. A resource that
//! does not exist has none.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::PipelineLoad,
    command::Action,
    fleet::{
        EnvironmentAction, FleetAction, Target, TargetByName, existing_of,
        observation::{Observation, observation_key},
        observed::running_on,
    },
    lifecycle::{Blocker, Consequence},
    pipeline::{Pipeline, PipelineAction, PipelineEdit, Source},
    rejection::{Rejection, RuleError},
    release::Release,
    repository::{Repository, RepositoryAction},
    rollout::{
        Deployment, accessories_of, deployed::deployments_in, deployment_key,
        deployments_with_accessories,
    },
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName, TargetName},
    subject::Subject,
};

use crate::workload::{
    placement::AssignedInstances,
    secret::lifecycle::{of_environment, of_pipeline},
};

/// Maximum number of blockers that a rejection lists.
const BLOCKERS_MAX: usize = 20;

/// Rejects an action that is blocked by dependents.
pub(crate) fn check_dependents<T: ReadTables>(
    tables: &T,
    action: &Action,
) -> Result<(), RuleError> {
    let (subject, mut blockers) = match action {
        Action::Environment(EnvironmentAction::Undeploy { name, pipeline, .. }) => {
            let deployment: Option<Deployment> = tables.get(&deployment_key(name, pipeline))?;
            let open = deployment.iter().flat_map(Deployment::open_rollouts);
            (Subject::Pipeline(pipeline.clone()), open.map(Blocker::Rollout).collect())
        }
        Action::Environment(EnvironmentAction::Edit { name, edit }) if edit.selector.is_some() => {
            let in_flight = deployments_in(tables, name)?
                .into_iter()
                .filter_map(|there| there.running_rollout());
            (Subject::Environment(name.clone()), in_flight.map(Blocker::Rollout).collect())
        }
        Action::Environment(
            EnvironmentAction::Rename { name, .. } | EnvironmentAction::Remove { name, .. },
        ) => (Subject::Environment(name.clone()), in_use(deployments_in(tables, name)?)),
        Action::Pipeline(PipelineAction::Edit { name, edit }) => {
            let load: Option<PipelineLoad> = tables.get(&key(name.as_str()))?;
            let is_disturbed = |load: &PipelineLoad| {
                edit.source.is_some()
                    || edit.file.is_some()
                    || edit.concurrency.is_some_and(|most| most < load.running)
            };
            (
                Subject::Pipeline(name.clone()),
                Vec::from_iter(
                    load.filter(is_disturbed).map(|load| Blocker::Builds(load.pipeline)),
                ),
            )
        }
        Action::Pipeline(PipelineAction::Rename { name, .. } | PipelineAction::Remove { name }) => {
            let mut blockers = in_use(deployments_with_accessories(tables, name)?);
            blockers.extend(open_builds(tables, name)?);
            (Subject::Pipeline(name.clone()), blockers)
        }
        Action::Repository(RepositoryAction::Rename { name, .. }) => {
            let mut blockers = Vec::new();
            for pipeline in Pipeline::of_repository(tables, name)? {
                blockers.extend(open_builds(tables, &pipeline.name)?);
            }
            (Subject::Repository(name.clone()), blockers)
        }
        Action::Repository(RepositoryAction::Remove { name }) => {
            let pipelines = Pipeline::of_repository(tables, name)?.into_iter();
            (
                Subject::Repository(name.clone()),
                pipelines.map(|pipeline| Blocker::Pipeline(pipeline.name)).collect(),
            )
        }
        _ => return Ok(()),
    };
    blockers.extend(crate::network::domain::lifecycle::blockers(tables, action)?);
    blockers.truncate(BLOCKERS_MAX);
    if blockers.is_empty() { Ok(()) } else { Err(Rejection::InUse { subject, blockers }.into()) }
}

fn in_use(deployments: Vec<Deployment>) -> Vec<Blocker> {
    let mut blockers: Vec<_> =
        deployments.iter().flat_map(Deployment::open_rollouts).map(Blocker::Rollout).collect();
    let deployed = deployments
        .into_iter()
        .filter(|deployment| deployment.stable.is_some() || deployment.is_detached());
    blockers.extend(deployed.map(|Deployment { environment, pipeline, .. }| Blocker::Deployment {
        environment,
        pipeline,
    }));
    blockers
}

fn open_builds<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Option<Blocker>, TablesError> {
    Ok(tables
        .get::<PipelineLoad>(&key(pipeline.as_str()))?
        .map(|load| Blocker::Builds(load.pipeline)))
}

/// Lists the effects that `action` would have on dependents if it were applied now. Destructive
/// consequences come first. `placement::effects` has the instances that move.
pub fn consequences<T: ReadTables>(
    tables: &T,
    action: &Action,
) -> Result<Vec<Consequence>, TablesError> {
    let mut found = Found { tables, all: Vec::new() };
    match action {
        Action::Environment(EnvironmentAction::Undeploy { name, pipeline, .. }) => {
            found.undeploy(name, pipeline)?
        }
        Action::Environment(EnvironmentAction::Rename { name, .. }) => {
            found.files_that_name(name)?
        }
        Action::Environment(EnvironmentAction::Remove { name, .. }) => {
            found.bound_data(deployments_in(tables, name)?)?;
            let secrets = of_environment(tables, name)?.into_iter();
            found.all.extend(secrets.map(|secret| Consequence::SecretDeleted(secret.id)));
            found.files_that_name(name)?;
        }
        Action::Pipeline(PipelineAction::Edit {
            name,
            edit: PipelineEdit { source: Some(source @ Source::Hosted(_)), .. },
        }) => {
            let moved = tables
                .get::<Pipeline>(&key(name.as_str()))?
                .filter(|pipeline| pipeline.source != *source);
            found.all.extend(moved.map(|pipeline| Consequence::BranchesBuilt(pipeline.name)));
        }
        Action::Pipeline(PipelineAction::Rename { name, .. }) => found.data(name)?,
        Action::Pipeline(PipelineAction::Remove { name }) => {
            found.all.push(Consequence::HistoryDeleted(name.clone()));
            let secrets = of_pipeline(tables, name)?.into_iter();
            found.all.extend(secrets.map(|secret| Consequence::SecretDeleted(secret.id)));
            found.bound_data(deployments_with_accessories(tables, name)?)?;
            found.data(name)?;
        }
        Action::Repository(RepositoryAction::Rename { name, .. }) => {
            let pipelines = Pipeline::of_repository(tables, name)?.into_iter();
            found.all.extend(pipelines.map(|pipeline| Consequence::SourceFollows(pipeline.name)));
        }
        Action::Repository(RepositoryAction::Remove { name }) => {
            let pushed_to = tables
                .get::<Repository>(&key(name.as_str()))?
                .filter(|repository| repository.next_bundle > 0);
            found
                .all
                .extend(pushed_to.map(|repository| Consequence::RefsDeleted(repository.ref_count)));
        }
        Action::Fleet(FleetAction::Remove { name }) => {
            if let Some(TargetByName { index, .. }) = tables.get(&key(name.as_str()))? {
                found.removal(name, index)?;
            }
        }
        _ => {}
    }
    found.all.sort_by_key(|consequence| !consequence.is_destructive());
    Ok(found.all)
}

/// The consequences that were found so far.
struct Found<'t, T> {
    tables: &'t T,
    all: Vec<Consequence>,
}

impl<T: ReadTables> Found<'_, T> {
    fn undeploy(
        &mut self,
        environment: &EnvironmentName,
        pipeline: &PipelineName,
    ) -> Result<(), TablesError> {
        let deployment: Option<Deployment> =
            self.tables.get(&deployment_key(environment, pipeline))?;
        if let Some(deployment) = deployment.filter(Deployment::is_in_use) {
            let targets = AssignedInstances::of(self.tables, &deployment)?.targets.len();
            let Deployment { environment, pipeline, .. } = deployment;
            self.all.push(Consequence::Stops { environment, pipeline, targets });
        }

        let accessories = accessories_of(self.tables, &DeploymentId::new(pipeline, environment))?;
        let running = accessories.iter().filter(|accessory| accessory.is_in_use());
        self.all.extend(running.map(|accessory| Consequence::AccessoryStays(accessory.id())));
        if self
            .newest_file(pipeline)?
            .is_some_and(|file| !file.deploy_to(environment).auto.is_empty())
        {
            self.all.push(Consequence::DeploysAgain {
                environment: environment.clone(),
                pipeline: pipeline.clone(),
            });
        }
        Ok(())
    }

    fn removal(&mut self, name: &TargetName, index: u32) -> Result<(), TablesError> {
        for deployment in self.tables.scan::<Deployment>(&Scan::all(), SCAN_RECORDS_MAX)? {
            for (service, data) in &deployment.placement.data {
                if data.on(index).is_some() {
                    self.all.push(Consequence::OnlyCopy {
                        deployment: deployment.id(),
                        service: service.clone(),
                        target: name.clone(),
                    });
                }
            }
        }
        for id in running_on(self.tables, index)? {
            // A target also holds the releases of which no instance is placed on it.
            let seen: Option<Observation> = self.tables.get(&observation_key(&id, index))?;
            if seen.is_some_and(|seen| !seen.report.instances.is_empty()) {
                self.all.push(Consequence::Abandoned(id));
            }
        }
        Ok(())
    }

    fn bound_data(&mut self, deployments: Vec<Deployment>) -> Result<(), TablesError> {
        for deployment in deployments {
            for (service, data) in &deployment.placement.data {
                let owners = existing_of(self.tables, &data.owners())?;
                let Some(first) = owners.min() else { continue };
                let Some(target) = self.tables.get::<Target>(&key(first))? else { continue };
                self.all.push(Consequence::DataForgotten {
                    deployment: deployment.id(),
                    service: service.clone(),
                    target: target.info.name,
                    more: owners.len() - 1,
                });
            }
        }
        Ok(())
    }

    fn files_that_name(&mut self, environment: &EnvironmentName) -> Result<(), TablesError> {
        for Pipeline { name: pipeline, .. } in self.tables.scan(&Scan::all(), SCAN_RECORDS_MAX)? {
            let names = |file: PipelineFile| {
                file.deploy.contains_key(environment) || file.environment.contains_key(environment)
            };
            if self.newest_file(&pipeline)?.is_some_and(names) {
                self.all
                    .push(Consequence::NamedInFile { environment: environment.clone(), pipeline });
            }
        }
        Ok(())
    }

    fn data(&mut self, pipeline: &PipelineName) -> Result<(), TablesError> {
        if self
            .newest_file(pipeline)?
            .is_some_and(|file| file.programs().any(|service| !service.data.is_empty()))
        {
            self.all.push(Consequence::DataStays(pipeline.clone()));
        }
        Ok(())
    }

    fn newest_file(&self, pipeline: &PipelineName) -> Result<Option<PipelineFile>, TablesError> {
        let mut newest: Vec<Release> =
            self.tables.scan(&Scan::prefix(key(pipeline.as_str())).backwards(), 1)?;
        Ok(newest.pop().map(|release| release.file))
    }
}
