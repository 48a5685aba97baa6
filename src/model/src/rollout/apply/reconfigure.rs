//! Changes run-time settings without a build. The result is a new release of the same artifact,
//! which is rolled out like any other.

use crate::{
    apply::context::Context,
    event::{DataKey, EventKind, Subject},
    ids::{EnvironmentName, ReleaseId},
    image::pin::pin,
    pipeline_file::PipelineFile,
    rejection::{Rejection, RuleError},
    release::{Release, uses},
    rollout::{
        Purpose, StartReason,
        apply::create::{Request, create},
    },
    secret::pins,
    tables::Tables,
};

/// Creates a copy of the release `stable` with the settings of `file`, and a rollout for the copy.
pub(crate) fn reconfigure<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
    stable: &ReleaseId,
    file: &PipelineFile,
    why: Option<String>,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(environment.clone());
    let deployment = context.deployment(environment, &stable.pipeline)?;
    // If a rollout is open or the stable release has changed, the new release would bring older
    // code back.
    if let Some(open) = deployment.open_rollouts().next() {
        return Err(Rejection::Held { subject, holder: Subject::Rollout(open) }.into());
    }
    if deployment.stable.as_ref() != Some(stable) {
        return Err(Rejection::NotStable { environment: subject, release: stable.clone() }.into());
    }
    let base = context.release(stable)?;
    if !file.builds_like(&base.file) {
        return Err(Rejection::NeedsBuild(base.id).into());
    }
    let mut pipeline = context.pipeline(&stable.pipeline)?;
    let (id, by) = (pipeline.release(pipeline.next_release), context.principal.clone());
    pipeline.next_release += 1;
    // Otherwise the next deploy of the default release would undo the new settings.
    if pipeline.default_release == Some(stable.number) {
        pipeline.default_release = Some(id.number);
    }
    context.tables.put(&pipeline)?;
    let file = pin(context, (&pipeline, &base.commit), file, Some(&base.file))?;
    let release = Release {
        id: id.clone(),
        file,
        by: by.clone(),
        authors: base.authors.clone().and(&by),
        created_at: context.at,
        ..base
    };
    context.tables.put(&release)?;
    pins::inherit_ref(context, stable, &release)?;
    uses::add_release(context.tables, &release)?;
    let event = context.event(Subject::Release(id.clone()), EventKind::ReleaseCreated);
    event
        .data(DataKey::Release, stable)
        .data(DataKey::Artifact, release.artifact)
        .why_given(why.as_ref());
    context.created.push(Subject::Release(id.clone()));
    let reason = StartReason::Requested(why);
    create(
        context,
        Request {
            environment,
            release: &id,
            purpose: Purpose::Deploy,
            reason,
            if_plan: None,
            is_forced: false,
            by,
        },
    )
}
