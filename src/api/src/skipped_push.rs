//! The API's view of pushes that started no build.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use swell_model::{
    pipeline::{ConsideredRef, Pipeline, SkipReason, Source, considered_key, push::default_ref},
    repository::Ref,
    tables::{ReadTables, Scan, TablesError, key},
};

/// Maximum number of branches that are checked in addition to the default branch.
const READ_MAX: usize = 100;
const SHOWN_MAX: usize = 5;

/// The last push to a branch, if it started no build.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SkippedPushView {
    /// Full name of the branch.
    pub git_ref: String,
    /// Commit that was pushed.
    pub commit: String,
    /// Time of the push.
    pub pushed_at: u64,
    /// Stable name of the reason: `no-pipeline-file` or `no-matching-path`.
    pub reason: String,
    /// The reason as a sentence.
    pub why: String,
}

/// The sentence for a reason.
pub fn why(reason: SkipReason) -> &'static str {
    match reason {
        SkipReason::RefDeleted => "the ref was deleted",
        SkipReason::NoPipelineFile => "the commit does not have the pipeline file",
        SkipReason::NoMatchingPath => "no changed file matches the pipeline's path filter",
    }
}

/// Reads the branches whose last push `pipeline` skipped, newest first.
pub fn skipped_pushes(
    tables: &impl ReadTables,
    pipeline: &Pipeline,
) -> Result<Vec<SkippedPushView>, TablesError> {
    let Some(default) = default_ref(tables, pipeline)? else { return Ok(Vec::new()) };
    let Source::Hosted(repository) = &pipeline.source else { return Ok(Vec::new()) };
    let mut considered: Vec<ConsideredRef> =
        tables.scan(&Scan::prefix(key(pipeline.name.as_str())), READ_MAX)?;
    considered.retain(|other| other.git_ref != default);
    considered.extend(tables.get::<ConsideredRef>(&considered_key(&pipeline.name, &default))?);

    let mut pushes = Vec::new();
    for ConsideredRef { git_ref, commit, skipped, .. } in considered {
        let Some(reason) = skipped else { continue };
        let now: Option<Ref> = tables.get(&key(repository.as_str()).then(git_ref.as_str()))?;
        let Some(now) = now.filter(|now| now.commit == commit) else { continue };
        let commit = commit.to_string();
        let pushed_at = now.moved_at.0;
        pushes.push(SkippedPushView {
            git_ref,
            commit,
            pushed_at,
            reason: reason.name().to_owned(),
            why: why(reason).to_owned(),
        });
    }

    pushes.sort_by_key(|push| Reverse(push.pushed_at));
    pushes.truncate(SHOWN_MAX);
    Ok(pushes)
}
