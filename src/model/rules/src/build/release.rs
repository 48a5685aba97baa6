//! Creates the release for a build's artifact, and starts the automatic deploys of that release.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::{Build, BuildState, Cause},
    event::{DataKey, EventKind},
    pipeline::{Pipeline, SkipReason},
    protection::Authors,
    rejection::RuleError,
    release::{REF_MOVED, Release, StoredArtifact},
    restore::Restore,
    tables::Tables,
};
use swell_values::subject::Subject;

use super::transition::{move_to, save};
use crate::{
    artifact::{
        image::pin::{pin, pin_upload},
        release::{default, store::store_artifact, uses},
    },
    context::Context,
    rollout::apply,
    source::{branches::RefState, pipeline::apply::record_built_skip},
    workload::secret::pins::record_ref,
};

/// Records the artifact of a build and creates its release, with rollouts to the environments that
/// deploy its ref automatically, unless it `skips_auto`.
pub(super) fn create_release<T: Tables>(
    context: &mut Context<'_, T>,
    build: &mut Build,
    stored: &StoredArtifact,
    file: &PipelineFile,
    skips_auto: bool,
) -> Result<Subject, RuleError> {
    if let Some(first) = build.verification().cloned() {
        build.artifact = Some(stored.digest);
        let end = if stored.digest == first.artifact {
            BuildState::Passed
        } else {
            BuildState::BuildFailed
        };
        move_to(context, build, end)?
            .data(DataKey::Build, first.build)
            .data(DataKey::Artifact, stored.digest);
        return save(context, build.clone());
    }

    if build.is_of_fork() {
        move_to(context, build, BuildState::Passed)?;
        return save(context, build.clone());
    }

    let mut pipeline = context.pipeline(&build.pipeline)?;
    let manifest = store_artifact(context, &pipeline, &build.commit, stored)?;
    let file = match build.cause {
        Cause::Import => pin_upload(context, &pipeline, &build.commit, file)?,
        _ => pin(context, &pipeline, &build.commit, file, None)?,
    };
    pipeline.next_release = Restore::unused_release(context.tables, pipeline.next_release)?;

    let id = pipeline.release(pipeline.next_release);
    pipeline.next_release += 1;
    context.tables.put(&pipeline)?;
    let has_pusher =
        matches!(build.cause, Cause::Push | Cause::Import) && build.by.role.is_person();
    let release = Release {
        id: id.clone(),
        artifact: stored.digest,
        manifest,
        provenance: stored.provenance,
        build: build.id,
        commit: build.commit.clone(),
        git_ref: build.git_ref.clone(),
        file,
        by: build.by.clone(),
        authors: Authors { has_pusher, ..Authors::default() }.and(&build.by),
        created_at: context.at,
        uploaded_by: (build.cause == Cause::Import).then(|| build.by.clone()),
        reconfigured_by: Vec::new(),
        lineage: build.reuse.lineage.clone(),
    };

    context.tables.put(&release)?;
    record_ref(context, build, &release)?;
    uses::add_release(context.tables, &release)?;
    build.artifact = Some(stored.digest);
    build.release = Some(id.clone());
    move_to(context, build, BuildState::ReadyToDeploy)?;

    let event = context.event(Subject::Release(id.clone()), EventKind::ReleaseCreated);
    event
        .data(DataKey::Build, build.id)
        .data(DataKey::Artifact, stored.digest)
        .data(DataKey::Commit, &build.commit);
    context.created.push(Subject::Release(id));
    if build.cause.is_repetition() {
        // A scheduled build must not silently redeploy a commit that somebody rolled back.
        return save(context, build.clone());
    }

    offer_and_deploy(context, build, pipeline, release, skips_auto)
}

/// Saves the build. If its branch has not moved on, also offers the release as the default of its
/// pipeline, and creates the automatic rollouts.
fn offer_and_deploy<T: Tables>(
    context: &mut Context<'_, T>,
    build: &Build,
    pipeline: Pipeline,
    release: Release,
    skips_auto: bool,
) -> Result<Subject, RuleError> {
    record_built_skip(context.tables, &release)?;
    let is_current = match RefState::of(context.tables, build)? {
        RefState::Current => true,
        RefState::Elsewhere(head) => {
            let event = context
                .event(Subject::Release(release.id.clone()), EventKind::ReleaseDeploySkipped);
            event
                .data(DataKey::Reason, REF_MOVED)
                .data(DataKey::Ref, &build.git_ref)
                .data(DataKey::Commit, head);
            false
        }
        RefState::Deleted => {
            let event = context
                .event(Subject::Release(release.id.clone()), EventKind::ReleaseDeploySkipped);
            event
                .data(DataKey::Reason, SkipReason::RefDeleted.name())
                .data(DataKey::Ref, &build.git_ref);
            false
        }
    };

    let subject = save(context, build.clone())?;
    // A team that imports artifacts without naming branches has only one line of releases.
    if build.cause == Cause::Import && build.git_ref == "HEAD" {
        default::offer(context.tables, pipeline, &release)?;
    } else if let Some(branch) = build.branch()
        && is_current
        && default::is_default_branch(context.tables, &pipeline, branch)?
    {
        default::offer(context.tables, pipeline, &release)?;
    }
    if is_current && !skips_auto {
        apply::create_automatic_rollouts(context, &release, build)?;
    }
    Ok(subject)
}
