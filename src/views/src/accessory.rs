//! Builds the views of accessories, and the warnings of a plan about them.

use roaring::RoaringBitmap;
use swell_api::{
    fleet::accessory::{AccessoryState, AccessoryView},
    open::Open,
};
use swell_records::{
    release::{Release, release_key},
    remedy::Remedy,
    restore::Consent,
    rollout::Deployment,
    tables::{ReadTables, TablesError},
};
use swell_rules::{
    control_plane::detachment::Comparison,
    workload::accessory::{AccessoryStatus, Standing, compare, statuses},
};
use swell_values::ids::{DeploymentId, EnvironmentName, PipelineName};

use crate::{detachment::stopped_jobs, fleet::deployment_view};

/// The accessories of `pipeline` in all environments, each with the newest entry of its history.
pub fn accessory_views<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    connected: &RoaringBitmap,
) -> Result<Vec<AccessoryView>, TablesError> {
    let mut views = Vec::new();
    for AccessoryStatus { deployment, standing } in statuses(tables, pipeline)? {
        let id = deployment.id();
        let image = image_of(tables, &deployment)?;
        let detached = Comparison::of(tables, &deployment)?;
        let mut deployment = deployment_view(tables, deployment, connected, &Default::default())?;
        deployment.history.truncate(1);

        let stopped = detached.as_ref().and_then(notice_of_stopped_jobs);
        let stopped = stopped.zip(deployment.detached.as_ref().map(|view| view.hint.clone()));
        let remedies = deployment.health.hint.as_ref();
        let (notice, hint) = stopped.or_else(|| notice_and_hint(&id, &standing, remedies)).unzip();
        views.push(AccessoryView {
            name: id.pipeline.accessory().map(|name| name.to_string()).unwrap_or_default(),
            image,
            state: Open::Known(state(&standing)),
            changes: changes(&standing),
            notice,
            hint,
            deployment,
        });
    }
    Ok(views)
}

/// A warning for each accessory that a rollout of `release` leaves different from its file.
pub(crate) fn accessory_warnings<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
) -> Result<Vec<String>, TablesError> {
    let owner = DeploymentId::new(&release.id.pipeline, environment);
    let mut warnings = Vec::new();
    for AccessoryStatus { deployment, standing } in compare(tables, &owner, &release.file)? {
        let name = &deployment.pipeline;
        match standing {
            Standing::Pending(_) => warnings.push(format!(
                "{name} keeps its present {} until you run `{}`",
                changes(&standing).join(", "),
                swell_api::remedy::command(&Remedy::start(&deployment.id(), Consent::default()))
            )),
            Standing::Unused => {
                warnings.push(format!("{name} keeps running, although {} lacks it", release.id));
            }
            _ => {}
        }
    }
    Ok(warnings)
}

fn image_of<T: ReadTables>(
    tables: &T,
    accessory: &Deployment,
) -> Result<Option<String>, TablesError> {
    let Some(stable) = &accessory.stable else { return Ok(None) };
    let Some(release) = tables.get::<Release>(&release_key(stable))? else { return Ok(None) };
    let image = release.file.service.into_values().find_map(|service| service.image);
    Ok(image.map(|name| name.to_string()))
}

fn state(standing: &Standing) -> AccessoryState {
    match standing {
        Standing::Current => AccessoryState::Current,
        Standing::Pending(_) => AccessoryState::Pending,
        Standing::Applying(_) => AccessoryState::Applying,
        Standing::Stopped => AccessoryState::Stopped,
        Standing::Unused => AccessoryState::Unused,
        Standing::Unknown => AccessoryState::Unknown,
    }
}

fn changes(standing: &Standing) -> Vec<String> {
    let Standing::Pending(changes) = standing else { return Vec::new() };
    let secrets = changes.secrets.iter().map(|name| format!("secret {name}"));
    changes.keys.iter().cloned().chain(secrets).collect()
}

fn notice_of_stopped_jobs(comparison: &Comparison) -> Option<String> {
    let DeploymentId { pipeline, environment } = &comparison.deployment;
    let jobs = stopped_jobs(comparison)?;
    Some(format!("{pipeline} in {environment} is detached, so {jobs}"))
}

/// `remedies` are the words for what starts an accessory that does not run.
fn notice_and_hint(
    id: &DeploymentId,
    standing: &Standing,
    remedies: Option<&String>,
) -> Option<(String, String)> {
    let DeploymentId { pipeline, environment } = id;
    let named = format!("{pipeline} in {environment}");
    let apply = swell_api::remedy::command(&Remedy::start(id, Consent::default()));

    Some(match standing {
        // After a restore, the files may have an older password than the secret.
        Standing::Pending(pending) if !pending.secrets.is_empty() => (
            format!("{named} has a pending change: {}", changes(standing).join(", ")),
            format!(
                "if its files keep that password, first set the new one there; then `{apply}` \
                 restarts it with the change"
            ),
        ),
        Standing::Pending(_) => (
            format!("{named} has a pending change: {}", changes(standing).join(", ")),
            format!("`{apply}` restarts it with the change"),
        ),
        Standing::Stopped => (
            format!("{named} is defined, but does not run"),
            remedies.cloned().unwrap_or_else(|| "the next deploy starts it".to_owned()),
        ),
        Standing::Unused => (
            format!("{named} still runs, but no deployed release defines it"),
            format!("`swell undeploy {pipeline} --env {environment}` stops it, and keeps its data"),
        ),
        Standing::Current | Standing::Applying(_) | Standing::Unknown => return None,
    })
}
