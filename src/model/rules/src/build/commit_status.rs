//! Decides which changes of a build are reported to its forge.

use swell_records::{
    build::{Build, BuildByCommit, Cause},
    pipeline::Pipeline,
    tables::{Tables, TablesError, key},
    trigger::{
        default_ref,
        status::{CommitState, PendingStatus, destination},
    },
};
use swell_values::units::Timestamp;

/// Queues the commit status for a build that changed. An imported artifact gets no status, because
/// its commit was not tested here.
pub(super) fn queue<T: Tables>(
    tables: &mut T,
    before: Option<&Build>,
    build: &Build,
    at: Timestamp,
) -> Result<(), TablesError> {
    let is_news = before
        .is_none_or(|before| CommitState::from(before.state) != CommitState::from(build.state));
    if !is_news
        || !matches!(build.cause, Cause::Push | Cause::Manual)
        || destination(tables, &build.pipeline)?.is_none()
    {
        return Ok(());
    }

    // A forge has one status for each commit. Once the default branch has a build of the commit,
    // pushes to other refs must not overwrite its status. A build that a person requests may, so
    // that building a commit again clears its failure.
    if build.cause == Cause::Push
        && let Some(pipeline) = tables.get::<Pipeline>(&key(build.pipeline.as_str()))?
        && let Some(default) =
            default_ref(tables, &pipeline)?.filter(|default| *default != build.git_ref)
        && tables
            .get::<BuildByCommit>(&BuildByCommit::key_of(&build.pipeline, &build.commit, &default))?
            .is_some()
    {
        return Ok(());
    }

    // An older build may end after a newer build of the same commit, and must not overwrite that
    // build's status. The exception is a newer import: it sends no status, so the older build must
    // still report its own end.
    let newest: Option<BuildByCommit> =
        tables.get(&BuildByCommit::key_of(&build.pipeline, &build.commit, &build.git_ref))?;
    if let Some(newest) = newest.filter(|newest| newest.build != build.id)
        && tables
            .get::<Build>(&key(newest.build.0))?
            .is_none_or(|newest| newest.cause != Cause::Import)
    {
        return Ok(());
    }

    let pipeline = build.pipeline.clone();
    let commit = build.commit.clone();
    let git_ref = build.git_ref.clone();
    tables.put(&PendingStatus {
        pipeline,
        commit,
        git_ref,
        build: build.id,
        state: build.state,
        at,
    })
}
