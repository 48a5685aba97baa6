//! Applies commands on pipelines, and records which refs were considered.

use std::collections::BTreeMap;

use crate::apply::context::{Context, invalid};
use crate::{
    build::PipelineLoad,
    command::PipelineAction,
    event::{DataKey, EventKind, Subject},
    fleet::Environment,
    ids::PipelineName,
    pipeline::{
        CONCURRENCY_MAX, ConsideredRef, ConsideredRefByCommit, Pipeline, RETAINED_RELEASES_MAX, Retention, SKIPPED_AT_ONCE_MAX,
        SkipReason, Source, considered_key,
    },
    rejection::{Need, Rejection, RuleError},
    release::Release,
    repository::{CommitId, Repository},
    rollout::{Deployment, FORMER_RELEASES_KEPT, deployment_key},
    tables::{Record, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
    units::Timestamp,
};

pub(crate) fn apply<T: Tables>(context: &mut Context<'_, T>, action: &PipelineAction) -> Result<Subject, RuleError> {
    match action {
        PipelineAction::Create { name, source, file, concurrency, supersede, retention } => {
            let draft = Pipeline {
                name: name.clone(),
                source: source.clone(),
                file: file.clone(),
                concurrency: *concurrency,
                supersede: *supersede,
                retention: *retention,
                next_release: 1,
                default_release: None,
                created_at: Timestamp(0),
                revision: 0,
            };
            create(context, draft)
        }
        PipelineAction::SetRetention { name, retention } => set_retention(context, name, *retention),
        PipelineAction::Remove { name } => remove(context, name),
        PipelineAction::SkipPush { git_ref, commit, pipelines } => skip_push(context, git_ref, commit.as_ref(), pipelines),
    }
}

fn create<T: Tables>(context: &mut Context<'_, T>, draft: Pipeline) -> Result<Subject, RuleError> {
    let subject = Subject::Pipeline(draft.name.clone());
    if context.tables.get::<Pipeline>(&key(draft.name.as_str()))?.is_some() {
        return Err(Rejection::Exists(subject).into());
    }
    check_file(&draft.file)?;
    if !(1..=CONCURRENCY_MAX).contains(&draft.concurrency) {
        return Err(invalid("concurrency", format!("it must be between 1 and {CONCURRENCY_MAX}")));
    }
    check_retention(draft.retention)?;
    match &draft.source {
        Source::Hosted(repository) => {
            if context.tables.get::<Repository>(&key(repository.as_str()))?.is_none() {
                return Err(Rejection::NotFound(Subject::Repository(repository.clone())).into());
            }
        }
        Source::Remote(address) => {
            if address.is_empty() || address.starts_with('-') || address.len() > 2000 || address.chars().any(char::is_control) {
                return Err(invalid("source", format!("`{address}` is not an address that git can fetch from")));
            }
        }
    }
    // A pipeline with the name of a removed one continues its numbers, since releases never change.
    let of_the_name = Scan::prefix(key(draft.name.as_str())).backwards();
    let newest: Vec<Release> = context.tables.scan(&of_the_name, 1)?;
    let next_release = newest.first().map_or(1, |release| release.id.number + 1);
    context.tables.put(&Pipeline { created_at: context.at, revision: context.index, next_release, ..draft })?;
    context.event(subject.clone(), EventKind::PipelineCreated);
    context.created.push(subject.clone());
    Ok(subject)
}

fn check_retention(retention: Retention) -> Result<(), RuleError> {
    if retention.releases < FORMER_RELEASES_KEPT as u32 {
        let least = format!("at least {FORMER_RELEASES_KEPT} releases must be kept, or there is nothing to roll back to");
        return Err(invalid("retention", least));
    }
    if retention.releases > RETAINED_RELEASES_MAX {
        return Err(invalid("retention", format!("at most {RETAINED_RELEASES_MAX} releases can be kept")));
    }
    Ok(())
}

fn set_retention<T: Tables>(
    context: &mut Context<'_, T>,
    name: &PipelineName,
    retention: Retention,
) -> Result<Subject, RuleError> {
    let pipeline = context.pipeline(name)?;
    let subject = Subject::Pipeline(name.clone());
    context.check_revision(&subject, pipeline.revision)?;
    check_retention(retention)?;
    if pipeline.retention != retention {
        context.event(subject.clone(), EventKind::PipelineRetentionSet).moved(
            format_args!(
                "{} releases, {}, history {}",
                pipeline.retention.releases, pipeline.retention.age, pipeline.retention.history
            ),
            format_args!("{} releases, {}, history {}", retention.releases, retention.age, retention.history),
        );
        context.tables.put(&Pipeline { retention, revision: context.index, ..pipeline })?;
    }
    Ok(subject)
}

fn check_file(file: &str) -> Result<(), RuleError> {
    let inside = !file.starts_with('/') && file.split('/').all(|part| !matches!(part, "" | "." | ".."));
    if inside && file.len() <= 500 && !file.chars().any(char::is_control) {
        return Ok(());
    }
    Err(invalid("file", format!("`{file}` is not a path within the repository, such as `services/shop/swell.toml`")))
}

fn remove<T: Tables>(context: &mut Context<'_, T>, name: &PipelineName) -> Result<Subject, RuleError> {
    let pipeline = context.pipeline(name)?;
    let subject = Subject::Pipeline(name.clone());
    context.check_revision(&subject, pipeline.revision)?;
    if context.tables.get::<PipelineLoad>(&key(name.as_str()))?.is_some() {
        return Err(Rejection::Needed { subject, by: Need::OpenBuild }.into());
    }
    for environment in context.tables.scan::<Environment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        let deployment: Option<Deployment> = context.tables.get(&deployment_key(&environment.name, name))?;
        if deployment.is_some_and(|deployment| deployment.is_in_use() || deployment.next.is_some()) {
            return Err(Rejection::Needed { subject, by: Need::Deployment(environment.name) }.into());
        }
    }
    for considered in context.tables.scan::<ConsideredRef>(&Scan::prefix(key(name.as_str())), SCAN_RECORDS_MAX)? {
        forget(context, considered)?;
    }
    context.tables.delete::<Pipeline>(&key(name.as_str()))?;
    context.event(subject.clone(), EventKind::PipelineRemoved);
    Ok(subject)
}

fn skip_push<T: Tables>(
    context: &mut Context<'_, T>,
    git_ref: &str,
    commit: Option<&CommitId>,
    pipelines: &BTreeMap<PipelineName, SkipReason>,
) -> Result<Subject, RuleError> {
    if pipelines.len() > SKIPPED_AT_ONCE_MAX {
        return Err(invalid("pipelines", format!("at most {SKIPPED_AT_ONCE_MAX} can skip a push at once")));
    }
    let mut subject = Subject::Cluster;
    for (name, reason) in pipelines {
        if context.tables.get::<Pipeline>(&key(name.as_str()))?.is_none() {
            // Removed since it was proposed, which is nothing to the others.
            continue;
        }
        consider(context, name, git_ref, commit)?;
        subject = Subject::Pipeline(name.clone());
        let event = context.event(subject.clone(), EventKind::PipelinePushSkipped);
        event.data(DataKey::Ref, git_ref).data(DataKey::Reason, reason.name());
        if let Some(commit) = commit {
            event.data(DataKey::Commit, commit);
        }
    }
    Ok(subject)
}

/// Records that `git_ref` was considered at `commit`, or that it was deleted. Returns the commit at which it was considered before.
pub(crate) fn consider<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &PipelineName,
    git_ref: &str,
    commit: Option<&CommitId>,
) -> Result<Option<CommitId>, RuleError> {
    let before: Option<ConsideredRef> = context.tables.get(&considered_key(pipeline, git_ref))?;
    let stood = before.as_ref().map(|before| before.commit.clone());
    if stood.as_ref() == commit {
        return Ok(stood);
    }
    if let Some(before) = before {
        forget(context, before)?;
    }
    if let Some(commit) = commit {
        let (pipeline, git_ref, commit) = (pipeline.clone(), git_ref.to_owned(), commit.clone());
        let considered = ConsideredRef { pipeline, git_ref, commit };
        context.tables.put(&considered)?;
        context.tables.put(&ConsideredRefByCommit::from(considered))?;
    }
    Ok(stood)
}

fn forget<T: Tables>(context: &mut Context<'_, T>, considered: ConsideredRef) -> Result<(), TablesError> {
    context.tables.delete::<ConsideredRef>(&considered.key())?;
    context.tables.delete::<ConsideredRefByCommit>(&ConsideredRefByCommit::from(considered).key())
}
