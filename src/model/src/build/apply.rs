//! Applies commands on builds, from the queue to the release.

use std::collections::BTreeSet;

use crate::{
    apply::context::{Context, Draft, invalid},
    build::assign::assign,
    check::{Check, is_enforced},
    pipeline::{apply::consider, push::default_ref},
    repository::apply::is_harmless_ref,
    rollout::apply as rollout_apply,
};
use crate::{
    build::{
        ATTEMPTS_MAX, Attempt, AttemptEnd, Build, BuildByCommit, BuildState, Cause, LossReason, PhaseRecord, PipelineLoad,
        QueuedByRef, Resources, index, queued_by_ref_prefix,
    },
    command::{BuildAction, StoredArtifact},
    digest::Digest,
    event::{DataKey, EventKind, Subject},
    ids::{BuildId, PipelineName},
    pipeline::{ConsideredRef, ConsideredRefByCommit, Retention, considered_key},
    pipeline_file::PipelineFile,
    principal::Role,
    rejection::{RefusedStep, Rejection, RuleError},
    release::{Artifact, ArtifactExpiry, REF_MOVED, Release, default, put_artifact, uses},
    repository::CommitId,
    tables::{Record, SCAN_RECORDS_MAX, Scan, Tables, key},
    units::ByteSize,
};

/// The most open builds of a pipeline. A push beyond that is considered again once some have ended.
pub(crate) const OPEN_BUILDS_MAX: u32 = 1000;

/// Further open builds that only the default branch may have.
const DEFAULT_BRANCH_RESERVE: u32 = 100;

/// The longest output of a failed phase that state keeps. The log has all of it.
const OUTPUT_BYTES_MAX: usize = 4096;

pub(crate) fn apply<T: Tables>(context: &mut Context<'_, T>, action: &BuildAction) -> Result<Subject, RuleError> {
    match action {
        BuildAction::Request { pipeline, commit, git_ref, cause, again, resources } => {
            let request = Request { pipeline, commit, git_ref, cause, again: *again, resources: *resources };
            request_build(context, request)
        }
        BuildAction::ImportArtifact { pipeline, commit, git_ref, artifact, file } => {
            let resources = Resources { cpu_millis: 0, memory: ByteSize(0) };
            let request = Request { pipeline, commit, git_ref, cause: &Cause::Import, again: true, resources };
            let subject = request_build(context, request)?;
            let Subject::Build(id) = subject else { return Ok(subject) };
            let mut build = context.build(id)?;
            move_to(context, &mut build, BuildState::Uploading)?;
            create_release(context, &mut build, artifact, file)?;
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
        BuildAction::RecordPhase { build, attempt, phase } => progress(context, *build, *attempt, phase),
        BuildAction::Succeed { build, attempt, artifact, file, log } => {
            let mut build = live(context, *build, *attempt)?;
            if build.cancel_requested {
                // The build finished before the runner knew of the cancellation. There is no release all the same.
                return end_attempt(context, build, AttemptEnd::Canceled, *log);
            }
            if build.state != BuildState::Uploading {
                return Err(illegal(&build, RefusedStep::SucceedEarly));
            }
            close_attempt(context, &mut build, AttemptEnd::Succeeded, *log)?;
            create_release(context, &mut build, artifact, file)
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
            let (pipeline, commit, git_ref) = (&build.pipeline, &build.commit, &build.git_ref);
            let cause = &Cause::Manual;
            request_build(context, Request { pipeline, commit, git_ref, cause, again: true, resources: build.resources })
        }
    }
}

struct Request<'a> {
    pipeline: &'a PipelineName,
    commit: &'a CommitId,
    git_ref: &'a str,
    cause: &'a Cause,
    again: bool,
    resources: Resources,
}

/// Queues a build of a commit, unless it has one, since the same push may be delivered more than once.
fn request_build<T: Tables>(context: &mut Context<'_, T>, request: Request<'_>) -> Result<Subject, RuleError> {
    let pipeline = context.pipeline(request.pipeline)?;
    if !is_harmless_ref(request.git_ref) {
        return Err(invalid("ref", format!("{:?} is no name of a branch, tag or ref", request.git_ref)));
    }
    let mut moved_here = false;
    if *request.cause == Cause::Push {
        let stood = consider(context, request.pipeline, request.git_ref, Some(request.commit), None)?;
        moved_here = stood.as_ref() != Some(request.commit);
    }
    let is_of_default_branch = default_ref(context.tables, &pipeline)?.as_deref() == Some(request.git_ref);
    let commit_key = key(request.pipeline.as_str()).then(request.commit.as_str());
    let known: Option<BuildByCommit> = context.tables.get(&commit_key)?;
    if let Some(known) = known.filter(|_| !request.again) {
        let known = context.build(known.build)?;
        let counts = match known.state {
            // A newer push superseded it before it ran.
            BuildState::Superseded => false,
            // A push to another branch asks for a build again; a push that is delivered twice does not.
            BuildState::Canceled | BuildState::Exhausted => !moved_here,
            _ => true,
        };
        // Not a build of a removed pipeline of the same name.
        let stands = counts && known.created_at >= pipeline.created_at;
        if stands && moved_here {
            deploy_known(context, &known, request.git_ref)?;
        }
        if stands && is_of_default_branch && !known.is_of_default_branch && known.state == BuildState::Queued {
            return save(context, Build { is_of_default_branch, ..known });
        }
        if stands {
            return Ok(Subject::Build(known.id));
        }
    }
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
        artifact: None,
        release: None,
        by: context.principal.clone(),
        created_at: context.at,
        queued_at: context.at,
        ended_at: None,
        revision: context.index,
    };
    context.tables.put(&BuildByCommit { pipeline: build.pipeline.clone(), commit: build.commit.clone(), build: id })?;
    let subject = Subject::Build(id);
    let event = context.event(subject.clone(), EventKind::BuildQueued).moved("", BuildState::Queued);
    event.data(DataKey::Pipeline, &build.pipeline).data(DataKey::Commit, &build.commit).data(DataKey::Ref, &build.git_ref);
    context.created.push(subject);
    save(context, build)
}

/// Deploys the release of a commit that was built before, where `git_ref` is deployed automatically: after a fast-forward merge, say. An event
/// says why where it does not, such as when a branch was reset to a commit before the one that is deployed.
fn deploy_known<T: Tables>(context: &mut Context<'_, T>, build: &Build, git_ref: &str) -> Result<(), RuleError> {
    let (Some(id), Some(branch)) = (&build.release, git_ref.strip_prefix("refs/heads/")) else { return Ok(()) };
    let release = context.release(id)?;
    let (mut pipeline, branches) = (context.pipeline(&build.pipeline)?, [branch.to_owned()]);
    if default::has_default_branch(context.tables, &pipeline, &branches)? {
        pipeline.default_release = Some(id.number);
        context.tables.put(&pipeline)?;
    }
    let by = context.principal.clone();
    rollout_apply::create_automatic_rollouts(context, &release, &branches, &by)
}

/// Ends the queued builds of a ref, whose place the newer build `by` takes.
fn supersede<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &PipelineName,
    git_ref: &str,
    by: BuildId,
) -> Result<(), RuleError> {
    let of_ref = Scan::prefix(queued_by_ref_prefix(pipeline, git_ref));
    for queued in context.tables.scan::<QueuedByRef>(&of_ref, SCAN_RECORDS_MAX)? {
        let mut build = context.build(queued.build)?;
        move_to(context, &mut build, BuildState::Superseded)?.data(DataKey::Build, by);
        save(context, build)?;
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
        let event = context.event(Subject::Build(id), EventKind::BuildPhaseEnded).data(DataKey::Phase, phase.phase);
        match phase.exit_code {
            _ if phase.skipped => event.data(DataKey::Skipped, true),
            Some(code) => event.data(DataKey::ExitCode, code),
            None => event,
        };
    }
    save(context, build)
}

/// Records the artifact of a build and creates its release, with rollouts to the environments that deploy the branch automatically.
fn create_release<T: Tables>(
    context: &mut Context<'_, T>,
    build: &mut Build,
    stored: &StoredArtifact,
    file: &PipelineFile,
) -> Result<Subject, RuleError> {
    let mut pipeline = context.pipeline(&build.pipeline)?;
    let manifest = store_artifact(context, build, stored, pipeline.retention)?;
    let id = pipeline.release(pipeline.next_release);
    pipeline.next_release += 1;
    context.tables.put(&pipeline)?;
    let release = Release {
        id: id.clone(),
        artifact: stored.digest,
        manifest,
        build: build.id,
        commit: build.commit.clone(),
        git_ref: build.git_ref.clone(),
        file: file.clone(),
        by: build.by.clone(),
        created_at: context.at,
    };
    context.tables.put(&release)?;
    uses::add_release(context.tables, stored.digest)?;
    build.artifact = Some(stored.digest);
    build.release = Some(id.clone());
    move_to(context, build, BuildState::ReadyToDeploy)?;
    let event = context.event(Subject::Release(id.clone()), EventKind::ReleaseCreated);
    event.data(DataKey::Build, build.id).data(DataKey::Artifact, stored.digest).data(DataKey::Commit, &build.commit);
    context.created.push(Subject::Release(id));
    // Other branches may have moved to the commit while it was built.
    let of_commit = Scan::prefix(key(build.pipeline.as_str()).then(build.commit.as_str()));
    let here: Vec<ConsideredRefByCommit> = context.tables.scan(&of_commit, SCAN_RECORDS_MAX)?;
    // A manual build of an older commit does not replace what the branch has now.
    let considered: Option<ConsideredRef> = context.tables.get(&considered_key(&build.pipeline, &build.git_ref))?;
    let is_manual = build.cause == Cause::Manual;
    let moved_to = considered.map(|considered| considered.commit).filter(|commit| *commit != build.commit);
    let head = moved_to.as_ref().filter(|_| is_manual);
    let refs = here.iter().map(|here| here.git_ref.as_str()).chain(head.is_none().then_some(build.git_ref.as_str()));
    let branches: BTreeSet<String> = refs.filter_map(|git_ref| git_ref.strip_prefix("refs/heads/")).map(str::to_owned).collect();
    if let Some(head) = &head {
        let event = context.event(Subject::Release(release.id.clone()), EventKind::ReleaseDeploySkipped);
        event.data(DataKey::Reason, REF_MOVED).data(DataKey::Ref, &build.git_ref).data(DataKey::Commit, head);
    }
    let branches = Vec::from_iter(branches);
    // Whoever imports artifacts without naming branches has only one line of releases.
    let is_plain_import = build.cause == Cause::Import && build.git_ref == "HEAD";
    if is_plain_import || default::has_default_branch(context.tables, &pipeline, &branches)? {
        default::offer(context.tables, pipeline, &release, moved_to.as_ref().filter(|_| build.cause == Cause::Push))?;
    }
    let subject = save(context, build.clone())?;
    rollout_apply::create_automatic_rollouts(context, &release, &branches, &release.by)?;
    Ok(subject)
}

/// Records the artifact and returns its manifest. An artifact that is stored already keeps its first manifest, which targets may be
/// using, unless that is lost, and the longest retention of all pipelines that built it.
fn store_artifact<T: Tables>(
    context: &mut Context<'_, T>,
    build: &Build,
    stored: &StoredArtifact,
    retention: Retention,
) -> Result<Digest, RuleError> {
    let expires_at = context.at.plus(retention.age);
    let kept: Option<Artifact> = context.tables.get(&key(stored.digest.hex().as_str()))?;
    let before = kept.clone();
    let artifact = match kept {
        Some(kept) if kept.deleted_at.is_none() => {
            // The new release needs the artifact, which therefore does not expire for now.
            let entry = ArtifactExpiry { expires_at: kept.expires_at, digest: kept.digest };
            context.tables.delete::<ArtifactExpiry>(&entry.key())?;
            let is_lost = stored.lost_manifest == Some(kept.manifest);
            let manifest = if is_lost { stored.manifest } else { kept.manifest };
            Artifact { expires_at: kept.expires_at.max(expires_at), manifest, ..kept }
        }
        kept => Artifact {
            digest: stored.digest,
            size: stored.size,
            unpacked_size: stored.unpacked_size,
            manifest: stored.manifest,
            pipeline: build.pipeline.clone(),
            commit: build.commit.clone(),
            created_at: kept.map_or(context.at, |kept| kept.created_at),
            expires_at,
            deleted_at: None,
        },
    };
    put_artifact(context.tables, before.as_ref(), &artifact)?;
    Ok(artifact.manifest)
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
        AttemptEnd::Succeeded => return Err(invalid("end", "an attempt that succeeded ends with its artifact")),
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
                    // A phase before the present one failed: the build fails all the same.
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

/// Writes the reason why an attempt ended without an artifact into an event.
fn describe(end: &AttemptEnd, event: &mut Draft) {
    match end {
        AttemptEnd::Failed(failure) | AttemptEnd::TimedOut(failure) => event.why(&failure.reason),
        AttemptEnd::Lost(LossReason::Reported(text)) => event.why(text),
        AttemptEnd::Lost(reason) => event.data(DataKey::Reason, reason.name()),
        AttemptEnd::Succeeded | AttemptEnd::Canceled => event,
    };
}

/// Takes the build through the states that lead to `end`, so that each transition has its event.
fn pass_states<T: Tables>(context: &mut Context<'_, T>, build: &mut Build, end: BuildState) -> Result<(), RuleError> {
    let way = [BuildState::Building, BuildState::Testing, BuildState::Packaging, BuildState::Uploading];
    for next in way {
        if build.state.may_become(end) || build.state == BuildState::Uploading {
            return Ok(());
        }
        if build.state.may_become(next) {
            move_to(context, build, next)?;
        }
    }
    Ok(())
}

/// Cuts `output` to its end, which usually has the reason.
fn cut_front(output: &str) -> String {
    match output.len().saturating_sub(OUTPUT_BYTES_MAX) {
        0 => output.to_owned(),
        beyond => format!("…{}", &output[output.ceil_char_boundary(beyond)..]),
    }
}

fn cancel<T: Tables>(context: &mut Context<'_, T>, id: BuildId, why: Option<&String>) -> Result<Subject, RuleError> {
    let mut build = context.build(id)?;
    context.check_revision(&Subject::Build(id), build.revision)?;
    if build.state.is_end() {
        return Err(illegal(&build, RefusedStep::Cancel));
    }
    if build.live_attempt().is_some() {
        // The runner stops the attempt, which then ends as canceled.
        if !build.cancel_requested {
            build.cancel_requested = true;
            context.event(Subject::Build(id), EventKind::BuildCancelRequested).why_given(why);
        }
        return save(context, build);
    }
    move_to(context, &mut build, BuildState::Canceled)?.why_given(why);
    save(context, build)
}

/// Reads a build whose live attempt is `attempt`. To a runner, no attempt is live but its own.
fn live<T: Tables>(context: &Context<'_, T>, id: BuildId, attempt: u32) -> Result<Build, RuleError> {
    let build = context.build(id)?;
    let by = &context.principal;
    match build.live_attempt().filter(|live| by.role != Role::Runner || by.name == live.runner.as_str()) {
        Some(live) if live.number == attempt || !is_enforced(Check::Fence) => Ok(build),
        _ => Err(Rejection::StaleAttempt(Subject::Build(id), attempt).into()),
    }
}

fn last_attempt(build: &mut Build) -> Result<&mut Attempt, RuleError> {
    let id = build.id;
    build.attempts.last_mut().ok_or_else(|| Rejection::StaleAttempt(Subject::Build(id), 0).into())
}

fn close_attempt<T: Tables>(
    context: &Context<'_, T>,
    build: &mut Build,
    end: AttemptEnd,
    log: Option<Digest>,
) -> Result<(), RuleError> {
    let at = context.at;
    let attempt = last_attempt(build)?;
    attempt.end = Some(end);
    attempt.log = log;
    attempt.ended_at = Some(at);
    Ok(())
}

pub(super) fn illegal(build: &Build, step: RefusedStep) -> RuleError {
    Rejection::Illegal { subject: Subject::Build(build.id), state: build.state.to_string(), step }.into()
}

/// Changes the state of a build, and returns the event of its new state. No other function changes it.
fn move_to<'c, T: Tables>(
    context: &'c mut Context<'_, T>,
    build: &mut Build,
    next: BuildState,
) -> Result<&'c mut Draft, RuleError> {
    if !build.state.may_become(next) && is_enforced(Check::BuildArrow) {
        return Err(illegal(build, RefusedStep::Become(next.to_string())));
    }
    let (at, from) = (context.at, build.state);
    build.state = next;
    build.ended_at = next.is_end().then_some(at);
    let event = context.event(Subject::Build(build.id), EventKind::of_build_state(next)).moved(from, next);
    Ok(event.data(DataKey::Pipeline, &build.pipeline))
}

pub(super) fn save<T: Tables>(context: &mut Context<'_, T>, mut build: Build) -> Result<Subject, RuleError> {
    build.revision = context.index;
    let before: Option<Build> = context.tables.get(&key(build.id.0))?;
    index::update(context.tables, before.as_ref(), Some(&build))?;
    context.tables.put(&build)?;
    Ok(Subject::Build(build.id))
}
