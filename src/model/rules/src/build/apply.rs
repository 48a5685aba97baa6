//! Applies commands on builds, from the queue to the release.

use swell_pipeline_file::{BuiltImage, MAIN_IMAGE, Oversize, PRODUCTS_MAX, PipelineFile};
use swell_records::{
    build::{
        ATTEMPTS_MAX, Attempt, AttemptEnd, Build, BuildAction, BuildByCommit, BuildFailure,
        BuildState, Cause, LossReason, OUTPUT_BYTES_MAX, Phase, PhaseRecord, PipelineLoad,
        QueuedByRef, Resources, UnusableImage, cache::Reuse, queued_by_ref_prefix,
    },
    event::{DataKey, EventKind},
    pipeline::Pipeline,
    rejection::{RefusedStep, Rejection, RuleError},
    repository::CommitId,
    tables::{SCAN_RECORDS_MAX, Scan, Tables, key},
    trigger::default_ref,
};
use swell_values::{
    digest::Digest,
    ids::{BuildId, PipelineName, ServiceName},
    subject::Subject,
    units::ByteSize,
};

use super::{
    assign::assign,
    cache::apply::take_unchanged,
    release::create_release,
    transition::{close_attempt, illegal, last_attempt, live, move_to, pass_states, save},
    upload,
};
use crate::{
    artifact::image::pin,
    context::{Context, Draft, invalid},
    rollout::apply::create_automatic_rollouts,
    source::{
        pipeline::{apply::consider, scheduling_apply::serve_cron},
        repository::apply::is_harmless_ref,
    },
};

/// Maximum number of open builds per pipeline. A push beyond this limit is considered again after
/// some builds have ended.
pub(crate) const OPEN_BUILDS_MAX: u32 = 1000;

/// Additional open builds that are allowed for the default branch only.
const DEFAULT_BRANCH_RESERVE: u32 = 100;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &BuildAction,
) -> Result<Subject, RuleError> {
    match action {
        BuildAction::Request { pipeline, commit, git_ref, cause, again, no_cache, resources } => {
            let request = Request {
                pipeline,
                commit,
                git_ref,
                cause,
                again: *again || *no_cache,
                no_cache: *no_cache,
                resources: *resources,
            };
            request_build(context, request)
        }
        BuildAction::ImportArtifact { pipeline, commit, git_ref, artifact, file, skips_auto } => {
            let newest = BuildByCommit::key_of(pipeline, commit, git_ref);
            if let Some((build, release)) = upload::repeated(context, &newest, artifact, file)? {
                // Whatever refused a deploy the first time may have been mended.
                if !*skips_auto {
                    create_automatic_rollouts(context, &release, &build)?;
                }
                return Ok(Subject::Build(build.id));
            }

            let resources = Resources { cpu_millis: 0, memory: ByteSize(0) };
            let request = Request {
                pipeline,
                commit,
                git_ref,
                cause: &Cause::Import,
                again: true,
                no_cache: false,
                resources,
            };
            let subject = request_build(context, request)?;
            let Subject::Build(id) = subject else { return Ok(subject) };
            let mut build = context.build(id)?;
            move_to(context, &mut build, BuildState::Uploading)?;
            create_release(context, &mut build, artifact, file, *skips_auto)?;
            Ok(subject)
        }
        BuildAction::Assign { build, runner } => assign(context, *build, runner),
        BuildAction::Acknowledge { build, attempt, unisolated } => {
            let mut build = live(context, *build, *attempt)?;
            last_attempt(&mut build)?.acknowledged = true;
            last_attempt(&mut build)?.unisolated = unisolated.clone();
            if build.state == BuildState::Queued {
                move_to(context, &mut build, BuildState::Building)?;
            }
            save(context, build)
        }
        BuildAction::RecordPhase { build, attempt, phase } => {
            progress(context, *build, *attempt, phase)
        }
        BuildAction::RecordFacts { build, attempt, facts } => {
            let mut build = live(context, *build, *attempt)?;
            last_attempt(&mut build)?.facts = (**facts).clone();
            save(context, build)
        }
        BuildAction::RecordImage { build, attempt, built, name } => {
            let mut build = live(context, *build, *attempt)?;
            record_product(last_attempt(&mut build)?, name, built)?;
            save(context, build)
        }
        BuildAction::Succeed { build, attempt, artifact, file, log } => {
            let mut build = live(context, *build, *attempt)?;
            if build.cancel_requested {
                // The build finished before the runner learned of the cancellation. It still counts
                // as canceled and creates no release.
                return end_attempt(context, build, AttemptEnd::Canceled, *log);
            }
            if build.state != BuildState::Uploading {
                return Err(illegal(&build, RefusedStep::SucceedEarly));
            }
            let mut file = PipelineFile::clone(file);
            file.set_built(last_attempt(&mut build)?.products());
            let pipeline = context.pipeline(&build.pipeline)?;
            if let Some(image) = unusable_image(context.tables, &pipeline, &file)? {
                let failure = BuildFailure {
                    phase: Phase::Package,
                    reason: image.to_string(),
                    hint: String::new(),
                    output: String::new(),
                };
                last_attempt(&mut build)?.unusable_image = Some(image);
                return end_attempt(context, build, AttemptEnd::Failed(failure), *log);
            }
            if let Some(oversize) = pin::oversize(&*context.tables, &pipeline, &file)? {
                let reason = oversize.to_string();
                let hint = Oversize::HINT.to_owned();
                let failure =
                    BuildFailure { phase: Phase::Package, reason, hint, output: String::new() };
                return end_attempt(context, build, AttemptEnd::Failed(failure), *log);
            }
            close_attempt(context, &mut build, AttemptEnd::Succeeded, *log)?;
            create_release(context, &mut build, artifact, &file, false)
        }
        BuildAction::EndAttempt { build, attempt, end, log } => {
            let build = live(context, *build, *attempt)?;
            end_attempt(context, build, end.clone(), *log)
        }
        BuildAction::Cancel { build, why } => cancel(context, *build, why.as_ref()),
        BuildAction::Retry { build } => {
            let build = context.build(*build)?;
            context.check_revision(&Subject::Build(build.id), build.revision)?;
            if !build.state.is_end() || build.state == BuildState::ReadyToDeploy {
                return Err(illegal(&build, RefusedStep::Retry));
            }
            let pipeline = &build.pipeline;
            let commit = &build.commit;
            let git_ref = &build.git_ref;
            let cause = &build.cause.of_retry();
            request_build(
                context,
                Request {
                    pipeline,
                    commit,
                    git_ref,
                    cause,
                    again: true,
                    no_cache: build.reuse.no_cache,
                    resources: build.resources,
                },
            )
        }
    }
}

struct Request<'a> {
    pipeline: &'a PipelineName,
    commit: &'a CommitId,
    git_ref: &'a str,
    cause: &'a Cause,
    again: bool,
    no_cache: bool,
    resources: Resources,
}

/// Queues a build of a commit for a ref. A repeated request returns the existing build, but a push
/// that moves the ref always gets a new one.
fn request_build<T: Tables>(
    context: &mut Context<'_, T>,
    request: Request<'_>,
) -> Result<Subject, RuleError> {
    let pipeline = context.pipeline(request.pipeline)?;
    if !is_harmless_ref(request.git_ref) {
        return Err(invalid(
            "ref",
            format!("{:?} is not a valid name for a branch, tag or ref", request.git_ref),
        ));
    }
    if let Cause::Schedule(Some(due)) = request.cause
        && let Some(queued) = serve_cron(context, &pipeline, request.git_ref, *due)?
    {
        return Ok(Subject::Build(queued));
    }

    let has_moved = *request.cause == Cause::Push
        && consider(context, request.pipeline, request.git_ref, Some(request.commit), None)?;
    let newest: Option<BuildByCommit> = context.tables.get(&BuildByCommit::key_of(
        request.pipeline,
        request.commit,
        request.git_ref,
    ))?;
    if let Some(newest) = newest
        && !has_moved
        && !request.again
    {
        let existing = context.build(newest.build)?;
        // A build that is older than the pipeline belongs to a removed pipeline of the same name.
        // An upload only claims to be of the commit.
        if existing.state != BuildState::Superseded
            && existing.cause != Cause::Import
            && existing.created_at >= pipeline.created_at
        {
            return Ok(Subject::Build(existing.id));
        }
    }

    let is_of_default_branch =
        default_ref(context.tables, &pipeline)?.as_deref() == Some(request.git_ref);
    let load: Option<PipelineLoad> = context.tables.get(&key(request.pipeline.as_str()))?;
    let max = OPEN_BUILDS_MAX + if is_of_default_branch { DEFAULT_BRANCH_RESERVE } else { 0 };
    if load.is_some_and(|load| load.open >= max) {
        let subject = Subject::Pipeline(request.pipeline.clone());
        return Err(Rejection::TooManyOpenBuilds { subject, max }.into());
    }

    let id = BuildId(context.cluster.next_build);
    context.cluster.next_build += 1;
    if pipeline.supersede && *request.cause == Cause::Push {
        supersede(context, request.pipeline, request.git_ref, id)?;
    }

    let build = Build {
        id,
        pipeline: request.pipeline.clone(),
        commit: request.commit.clone(),
        git_ref: request.git_ref.to_owned(),
        is_of_default_branch,
        cause: request.cause.clone(),
        state: BuildState::Queued,
        resources: request.resources,
        attempts: Vec::new(),
        cancel_requested: false,
        reuse: Reuse { is_forced: request.again, no_cache: request.no_cache, ..Reuse::default() },
        artifact: None,
        release: None,
        by: context.principal.clone(),
        created_at: context.at,
        queued_at: context.at,
        ended_at: None,
        revision: context.index,
    };

    if !build.cause.is_repetition() {
        context.tables.put(&BuildByCommit::of(&build))?;
    }
    let subject = Subject::Build(id);
    let event =
        context.event(subject.clone(), EventKind::BuildQueued).moved("", BuildState::Queued);
    event
        .data(DataKey::Pipeline, &build.pipeline)
        .data(DataKey::Commit, &build.commit)
        .data(DataKey::Ref, &build.git_ref);
    context.created.push(subject);
    save(context, build)
}

/// Ends the queued builds of a ref, because the newer build `by` takes their place.
fn supersede<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &PipelineName,
    git_ref: &str,
    by: BuildId,
) -> Result<(), RuleError> {
    let of_ref = Scan::prefix(queued_by_ref_prefix(pipeline, git_ref));
    for queued in context.tables.scan::<QueuedByRef>(&of_ref, SCAN_RECORDS_MAX)? {
        let mut build = context.build(queued.build)?;
        if !build.cause.is_repetition() {
            move_to(context, &mut build, BuildState::Superseded)?.data(DataKey::Build, by);
            save(context, build)?;
        }
    }
    Ok(())
}

fn progress<T: Tables>(
    context: &mut Context<'_, T>,
    id: BuildId,
    attempt: u32,
    phase: &PhaseRecord,
) -> Result<Subject, RuleError> {
    let mut build = live(context, id, attempt)?;
    if !last_attempt(&mut build)?.acknowledged {
        return Err(illegal(&build, RefusedStep::ReportUnacknowledged));
    }

    let next = phase.phase.state();
    if build.state != next {
        move_to(context, &mut build, next)?;
    }

    let phases = &mut last_attempt(&mut build)?.phases;
    match phases.iter_mut().find(|kept| kept.phase == phase.phase) {
        // A repeated or late report does not reopen a phase that ended.
        Some(kept) if kept.ended_at.is_some() => return Ok(Subject::Build(id)),
        Some(kept) => *kept = phase.clone(),
        None => phases.push(phase.clone()),
    }

    if phase.ended_at.is_some() {
        let event = context
            .event(Subject::Build(id), EventKind::BuildPhaseEnded)
            .data(DataKey::Phase, phase.phase);
        match phase.exit_code {
            _ if phase.skipped => event.data(DataKey::Skipped, true),
            Some(code) => event.data(DataKey::ExitCode, code),
            None => event,
        };
    }
    save(context, build)
}

/// Ends the live attempt and changes the state of the build accordingly.
fn end_attempt<T: Tables>(
    context: &mut Context<'_, T>,
    mut build: Build,
    end: AttemptEnd,
    log: Option<Digest>,
) -> Result<Subject, RuleError> {
    let acknowledged = build.live_attempt().is_some_and(|attempt| attempt.acknowledged);
    let next = match &end {
        AttemptEnd::Succeeded if build.cancel_requested => {
            return end_attempt(context, build, AttemptEnd::Canceled, log);
        }
        AttemptEnd::Succeeded => return take_unchanged(context, build, log),
        AttemptEnd::Failed(failure) => failure.phase.failed_state(),
        AttemptEnd::TimedOut(_) => BuildState::TimedOut,
        AttemptEnd::Canceled => BuildState::Canceled,
        AttemptEnd::Lost(_) if build.cancel_requested => BuildState::Canceled,
        AttemptEnd::Lost(_) if build.attempts.len() >= ATTEMPTS_MAX => BuildState::Exhausted,
        AttemptEnd::Lost(_) => BuildState::Queued,
    };

    let cause = end.clone();
    let end = match end {
        AttemptEnd::Failed(mut failure) => {
            failure.output = cut_front(&failure.output);
            AttemptEnd::Failed(failure)
        }
        other => other,
    };

    close_attempt(context, &mut build, end, log)?;
    if let AttemptEnd::Lost(LossReason::NeedsMore(asked)) = cause {
        build.resources = asked;
    }

    match (build.state, next) {
        // The attempt was lost before the runner acknowledged it, so the build is still queued.
        (BuildState::Queued, BuildState::Queued) => {
            let event = context.event(Subject::Build(build.id), EventKind::BuildAttemptLost);
            describe(&cause, event.data(DataKey::Attempt, build.attempts.len()));
        }
        (BuildState::Queued, BuildState::Exhausted) => {
            move_to(context, &mut build, BuildState::Building)?;
            describe(&cause, move_to(context, &mut build, BuildState::Exhausted)?);
        }
        (BuildState::Queued, next) if !acknowledged && next != BuildState::Canceled => {
            return Err(illegal(&build, RefusedStep::FailUnacknowledged));
        }
        // The build may still be in the state of an earlier phase than the one that failed.
        (_, next) => {
            let mut next = next;
            if let BuildState::BuildFailed | BuildState::TestFailed = next {
                pass_states(context, &mut build, next)?;
                if !build.state.may_become(next) {
                    // The failed phase is earlier than the current one. The build must still fail.
                    next = BuildState::BuildFailed;
                }
            }
            describe(&cause, move_to(context, &mut build, next)?);
        }
    }

    if build.state == BuildState::Queued {
        build.queued_at = context.at;
    }
    save(context, build)
}

/// Adds to `event` the reason why an attempt ended without an artifact.
fn describe(end: &AttemptEnd, event: &mut Draft) {
    match end {
        AttemptEnd::Failed(failure) | AttemptEnd::TimedOut(failure) => event.why(&failure.reason),
        AttemptEnd::Lost(LossReason::Reported(text)) => event.why(text),
        AttemptEnd::Lost(reason) => event.data(DataKey::Reason, reason.name()),
        AttemptEnd::Succeeded | AttemptEnd::Canceled => event,
    };
}

/// Truncates `output` from the front, because the cause of a failure is usually at the end.
fn cut_front(output: &str) -> String {
    match output.len().saturating_sub(OUTPUT_BYTES_MAX) {
        0 => output.to_owned(),
        beyond => format!("…{}", &output[output.ceil_char_boundary(beyond)..]),
    }
}

/// Why no release can be made with the images that `file` names.
fn unusable_image<T: Tables>(
    tables: &T,
    pipeline: &Pipeline,
    file: &PipelineFile,
) -> Result<Option<UnusableImage>, RuleError> {
    if let Some(name) = pin::missing(tables, &pipeline.name, file)? {
        return Ok(Some(UnusableImage::Missing(name.to_string())));
    }
    if let Some(name) = pin::without_entry_point(tables, &pipeline.name, file)? {
        return Ok(Some(UnusableImage::EntryPointUnknown(name.to_string())));
    }
    pin::ambiguous_ports(tables, pipeline, file)
}

/// A runner could name any product, so their number and their names are bounded here.
fn record_product(attempt: &mut Attempt, name: &str, built: &BuiltImage) -> Result<(), RuleError> {
    if name == MAIN_IMAGE {
        attempt.built = Some(Box::new(built.clone()));
        return Ok(());
    }
    let service = PipelineFile::service_of_files(name).unwrap_or(name);
    attempt.built_others.insert(name.to_owned(), built.clone());
    if service.parse::<ServiceName>().is_err() || attempt.built_others.len() > PRODUCTS_MAX {
        return Err(invalid("image", "it belongs to no service of a pipeline file"));
    }
    Ok(())
}

fn cancel<T: Tables>(
    context: &mut Context<'_, T>,
    id: BuildId,
    why: Option<&String>,
) -> Result<Subject, RuleError> {
    let mut build = context.build(id)?;
    context.check_revision(&Subject::Build(id), build.revision)?;
    if build.state.is_end() {
        return Err(illegal(&build, RefusedStep::Cancel));
    }
    if build.live_attempt().is_some() {
        // The runner stops the attempt, which then ends as canceled.
        if !build.cancel_requested {
            build.cancel_requested = true;
            context
                .event(Subject::Build(id), EventKind::BuildCancelRequested)
                .data(DataKey::Pipeline, &build.pipeline)
                .why_given(why);
        }
        return save(context, build);
    }
    move_to(context, &mut build, BuildState::Canceled)?.why_given(why);
    save(context, build)
}
