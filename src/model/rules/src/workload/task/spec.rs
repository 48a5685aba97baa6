//! Reads what an agent needs to run an attempt of a task.

use swell_pipeline_file::Service;
use swell_records::{
    clone::CloneKey,
    rejection::{Rejection, RuleError},
    release::{Artifact, Release, release_key},
    rollout::{Deployment, Rollout},
    tables::{ReadTables, key},
    task::{TaskRun, TaskState, Trigger},
};
use swell_values::{
    ids::{DeploymentId, ServiceName},
    subject::Subject,
};
use swell_wire::{
    desired::{DesiredData, DesiredRelease, DesiredService},
    task::messages::{TaskSpec, URL_VARIABLE},
};

use crate::{authorization::ownership::team_of_release, network::instance_addresses};

/// Reads what the current attempt of `run` needs.
///
/// # Errors
/// When state cannot be read, or lacks the release.
pub fn task_spec<T: ReadTables>(tables: &T, run: &TaskRun) -> Result<TaskSpec, RuleError> {
    let missing = || Rejection::NotFound(Subject::Release(run.release.clone()));
    let release: Release = tables.get(&release_key(&run.release))?.ok_or_else(missing)?;
    let artifact: Artifact =
        tables.get(&key(release.artifact.hex().as_str()))?.ok_or_else(missing)?;
    let mut settings: Service = release.file.task_as_service(&run.settings, &run.environment);
    settings.team = team_of_release(tables, &release.id.pipeline, Some(&release.file))?;
    settings.env.insert("SWELL_TASK".to_owned(), run.id.to_string());

    let rollout = run.rollout().map(|id| Rollout::load(tables, id)).transpose()?.flatten();
    let mut checked = None;
    if let Some((rollout, service)) = rollout.zip(release.file.service_of_task(&run.settings)) {
        let addresses =
            instance_addresses::addresses_to_check(tables, &rollout, &release, service)?;
        checked = addresses.first().copied();
    }
    settings.env.extend(checked.map(|it| (URL_VARIABLE.to_owned(), format!("http://{it}"))));

    let name: ServiceName = run.name.parse().map_err(|_| missing())?;
    let data = data_of(tables, run, &release, &settings)?;
    let id = DeploymentId::new(&release.id.pipeline, &run.environment);
    let deployment = Deployment::load(tables, &id)?;
    let inherited = release.file.service_of_task(&run.settings).unwrap_or(&name);
    let service =
        DesiredService { data, ..DesiredService::of(&deployment, &release, inherited, settings) };
    let services = [(name, service)].into();
    Ok(TaskSpec {
        release: DesiredRelease {
            services,
            ..DesiredRelease::without_services(&run.environment, &release, &artifact)
        },
        timeout: run.settings.timeout,
        input: if let Trigger::Manual { input, .. } = run.trigger { input } else { None },
        is_manual: matches!(run.trigger, Trigger::Manual { .. }),
        is_started: run.state != TaskState::Queued,
        is_stopping: run.is_stopping,
        checked,
        clone: match run.trigger {
            Trigger::Manual { clone: Some(clone), .. } => {
                Some(CloneKey { deployment: id.owner(), id: clone })
            }
            _ => None,
        },
    })
}

/// The binding of the data that `run` uses on its target. If there is none any more, the task must
/// not create the directories.
fn data_of<T: ReadTables>(
    tables: &T,
    run: &TaskRun,
    release: &Release,
    settings: &Service,
) -> Result<Option<DesiredData>, RuleError> {
    if settings.data.is_empty() {
        return Ok(None);
    }
    let id = DeploymentId::new(&release.id.pipeline, &run.environment);
    let placement = Deployment::load(tables, &id)?.placement;
    let place = release.file.service_of_task(&run.settings).zip(run.target_index());
    let binding = place.and_then(|(service, target)| placement.binding(service, target));

    let existing = settings.data.iter().cloned().collect();
    let unbound = DesiredData { existing, ..DesiredData::default() };
    Ok(Some(binding.map_or(unbound, DesiredData::from)))
}
