//! Changes run-time settings or secret versions without a build. The result is a new release of the
//! same artifact, which differs only in what was asked for and is rolled out like any other.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    event::{DataKey, EventKind},
    protection::Statement,
    rejection::{Rejection, RuleError},
    release::Release,
    restore::Restore,
    rollout::{
        DeployOptions, Deployment, Purpose, RolloutState, Rotation, StartReason, reason::given,
    },
    tables::Tables,
};
use swell_values::{
    ids::{EnvironmentName, PipelineName, ReleaseId, SecretName},
    principal::Principal,
    secret::SecretId,
    subject::Subject,
};

use super::{
    create::{Request, create},
    steps::save_head,
    urgent,
};
use crate::{
    artifact::{image::pin::pin, release::uses},
    context::Context,
    workload::{
        precedence::{self, Activity},
        secret::{access::after_rotation, lookup::Candidates, pins, versions::Pins},
    },
};

/// The release whose settings can be changed: the stable one, or else that of a failed first
/// deploy, which may only have lacked a variable.
pub fn reconfigurable(deployment: &Deployment) -> Option<&ReleaseId> {
    if deployment.stable.is_some() || deployment.is_detached() || deployment.pipeline.is_accessory()
    {
        return deployment.stable.as_ref();
    }
    let last = deployment.history.iter().find(|past| past.end != RolloutState::Canceled)?;
    (last.end == RolloutState::RolledBack).then_some(&last.release)
}

/// Creates a copy of the release `stable` with the settings of `file`, and a rollout for the copy.
pub(crate) fn reconfigure<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
    stable: &ReleaseId,
    file: &PipelineFile,
    why: Option<String>,
    options: DeployOptions,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(environment.clone());
    let deployment = context.deployment(environment, &stable.pipeline)?;
    // If a rollout is open or the stable release has changed, the new release would bring older
    // code back.
    if let Some(open) = deployment.open_rollouts().next() {
        return Err(Rejection::Held { subject, holder: Subject::Rollout(open) }.into());
    }
    if reconfigurable(&deployment) != Some(stable) {
        return Err(Rejection::NotStable { environment: subject, release: stable.clone() }.into());
    }
    let base = context.release(stable)?;
    if !file.builds_like(&base.file) {
        return Err(Rejection::NeedsBuild(base.id).into());
    }

    let by = context.principal.clone();
    // A release that never ran has no secret versions worth keeping.
    let kept = match deployment.stable {
        Some(_) => pins::pinned(context, stable, environment)?,
        None => Pins::new(),
    };
    let copy = copy_release(context, base, file, &by, why.as_ref())?;
    let allows_data_loss = context.allows_data_loss;
    let request = Request { allows_data_loss, ..deploy_of(environment, &copy, kept, by, why) };
    urgent::request(context, request, options)
}

/// Rolls out the current version of `secret`, at once or when the open rollouts have ended. Returns
/// the rollout if one was created.
pub(crate) fn rotate<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
    pipeline: &PipelineName,
    secret: &SecretName,
    why: Option<&String>,
) -> Result<Subject, RuleError> {
    if Candidates::load(context.tables, Some(pipeline), secret.as_str())?.is_empty() {
        let id = SecretId { name: secret.clone(), pipeline: Some(pipeline.clone()) };
        return Err(Rejection::NotFound(Subject::Secret(id)).into());
    }

    let mut deployment = context.deployment(environment, pipeline)?;
    if !deployment.is_in_use() && deployment.next.is_none() {
        let environment = environment.clone();
        return Err(Rejection::NotDeployed { environment, pipeline: pipeline.clone() }.into());
    }

    let mut secrets = deployment.rotation.take().map(|earlier| earlier.secrets).unwrap_or_default();
    secrets.insert(secret.clone());
    let request = Statement { by: context.principal.clone(), why: given(why), at: context.at };
    let allows_data_loss = context.allows_data_loss;
    deployment.rotation = Some(Rotation { secrets, request, allows_data_loss });
    if precedence::allows(&deployment, Activity::Rotation) {
        return roll_out_rotation(context, deployment);
    }

    renew_waiting_deploy(context, &deployment, secret)?;
    context.put_deployment(&mut deployment)?;
    let subject = Subject::Environment(environment.clone());
    let event = context.event(subject.clone(), EventKind::EnvironmentRotationQueued);
    event.data(DataKey::Pipeline, pipeline).data(DataKey::Secret, secret).why_given(why);
    Ok(subject)
}

/// Gives the deploy that has not started the current version of `secret`. The old value may no
/// longer work by the time the deploy starts.
fn renew_waiting_deploy<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &Deployment,
    secret: &SecretName,
) -> Result<(), RuleError> {
    let Some(next) = deployment.next else { return Ok(()) };
    let waiting = context.rollout_head(next)?;
    let release = context.release(&waiting.release)?;

    let mut kept = pins::pinned(context, &release.id, &deployment.environment)?;
    kept.retain(|id, _| id.name != *secret);
    pins::pin(context, &release, &waiting, deployment, kept)
}

/// Starts the rotation that waited, if it is due. Nobody waits for the answer, so a rejection
/// becomes an event.
pub(crate) fn start_rotation<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
    pipeline: &PipelineName,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(environment.clone());
    let deployment = context.deployment(environment, pipeline)?;
    if deployment.rotation.is_none() || !precedence::allows(&deployment, Activity::Rotation) {
        return Ok(subject);
    }

    let stable = deployment.stable.clone();
    match (roll_out_rotation(context, deployment), stable) {
        (Err(RuleError::Rejected(rejection)), Some(stable)) => {
            let event = context.event(Subject::Release(stable), EventKind::ReleaseDeploySkipped);
            event.data(DataKey::Environment, environment).rejection(rejection);
            Ok(subject)
        }
        (started, _) => started,
    }
}

/// Takes the deployment's rotation, and deploys a copy of the stable release if that has an older
/// version of one of the secrets.
fn roll_out_rotation<T: Tables>(
    context: &mut Context<'_, T>,
    mut deployment: Deployment,
) -> Result<Subject, RuleError> {
    let rotation = deployment.rotation.take();
    context.put_deployment(&mut deployment)?;
    let environment = &deployment.environment;
    let unchanged = Subject::Environment(environment.clone());
    let Some(rotation) = rotation else { return Ok(unchanged) };
    let Some(stable) = &deployment.stable else { return Ok(unchanged) };

    let mut kept = pins::pinned(context, stable, environment)?;
    let mut is_outdated = false;
    for (id, pinned) in kept.iter().filter(|(id, _)| rotation.secrets.contains(&id.name)) {
        let rotated = after_rotation(context.tables, stable, environment, id.name.as_str())?;
        is_outdated |= rotated != Some((id.clone(), *pinned));
    }
    kept.retain(|id, _| !rotation.secrets.contains(&id.name));
    if !is_outdated {
        return Ok(unchanged);
    }

    let Statement { by, why, .. } = rotation.request;
    let base = context.release(stable)?;
    let file = base.file.clone();
    let copy = copy_release(context, base, &file, &by, why.as_ref())?;
    let allows_data_loss = rotation.allows_data_loss;
    let request = Request { allows_data_loss, ..deploy_of(environment, &copy, kept, by, why) };
    let subject = create(context, request)?;

    let Subject::Rollout(id) = subject else { return Ok(subject) };
    let mut rollout = context.rollout_head(id)?;
    rollout.clearance.rotated_secrets = rotation.secrets;
    save_head(context, rollout)
}

fn deploy_of<'a>(
    environment: &'a EnvironmentName,
    release: &'a ReleaseId,
    kept_secrets: Pins,
    by: Principal,
    why: Option<String>,
) -> Request<'a> {
    Request {
        environment,
        release,
        purpose: Purpose::Deploy,
        reason: StartReason::Requested(why),
        if_plan: None,
        is_forced: false,
        allows_data_loss: false,
        by,
        kept_secrets,
    }
}

/// Creates a release with the artifact of `base` and the settings of `file`.
fn copy_release<T: Tables>(
    context: &mut Context<'_, T>,
    base: Release,
    file: &PipelineFile,
    by: &Principal,
    why: Option<&String>,
) -> Result<ReleaseId, RuleError> {
    let stable = &base.id.clone();
    let mut pipeline = context.pipeline(&stable.pipeline)?;
    // This may refuse the release, so it comes before any change: a refused rotation is not undone.
    let file = pin(context, &pipeline, &base.commit, file, Some(&base.file))?;
    pipeline.next_release = Restore::unused_release(context.tables, pipeline.next_release)?;
    let id = pipeline.release(pipeline.next_release);
    pipeline.next_release += 1;

    // Otherwise the next deploy of the default release would undo the new settings.
    if pipeline.default_release == Some(stable.number) {
        pipeline.default_release = Some(id.number);
    }

    context.tables.put(&pipeline)?;
    let mut reconfigured_by = base.reconfigured_by.clone();
    if file != base.file && !reconfigured_by.contains(by) {
        reconfigured_by.push(by.clone());
    }

    let release = Release {
        id: id.clone(),
        file,
        by: by.clone(),
        authors: base.authors.clone().and(by),
        created_at: context.at,
        reconfigured_by,
        ..base
    };

    context.tables.put(&release)?;
    pins::inherit_ref(context, stable, &release)?;
    uses::add_release(context.tables, &release)?;
    let event = context.event(Subject::Release(id.clone()), EventKind::ReleaseCreated);
    event.data(DataKey::Release, stable).data(DataKey::Artifact, release.artifact).why_given(why);
    context.created.push(Subject::Release(id.clone()));
    Ok(id)
}
