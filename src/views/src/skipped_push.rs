//! Finds the pushes that were not built.

use std::cmp::Reverse;

use swell_api::pipeline::skipped_push::{SkippedPushView, why};
use swell_records::{
    pipeline::{ConsideredRef, Pipeline, Source, considered_key},
    repository::Ref,
    tables::{ReadTables, Scan, TablesError, key},
    trigger::default_ref,
};

/// Maximum number of branches that are checked in addition to the default branch.
const READ_MAX: usize = 100;
const SHOWN_MAX: usize = 5;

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
        // The ref of an annotated tag names the tag's own object.
        let is_tag = swell_rules::source::tags::tag_name(&git_ref).is_some();
        let Some(now) = now.filter(|now| is_tag || now.commit == commit) else { continue };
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
