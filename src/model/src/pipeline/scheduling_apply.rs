//! Changes when and where a pipeline's builds run, and lets each time of its cron expression start
//! at most one.

use std::collections::BTreeSet;

use crate::{
    apply::context::{Context, invalid},
    build::{Cause, QueuedByRef, queued_by_ref_prefix},
    fleet::environment_apply::check_labels,
    ids::BuildId,
    pipeline::{Pipeline, scheduling::SchedulingEdit},
    rejection::RuleError,
    repository::apply::{check_pattern, is_harmless_ref},
    tables::{SCAN_RECORDS_MAX, Scan, Tables},
    units::Timestamp,
};

/// The most names and patterns of branches in one class.
const PATTERNS_MAX: usize = 16;

/// Applies `edit` to the record of a pipeline at the time `at`.
pub(super) fn edit_scheduling(
    pipeline: &mut Pipeline,
    edit: SchedulingEdit,
    at: Timestamp,
) -> Result<(), RuleError> {
    if let Some(patterns) = edit.hotfix {
        pipeline.scheduling.hotfix = checked("hotfix", patterns)?;
    }
    if let Some(patterns) = edit.background {
        pipeline.scheduling.background = checked("background", patterns)?;
    }
    if let Some(labels) = edit.runner_labels {
        check_labels(&labels)?;
        pipeline.scheduling.runner_labels = labels;
    }
    if let Some(cron) = edit.cron.filter(|cron| pipeline.cron.as_ref() != Some(cron)) {
        if cron.git_ref.as_deref().is_some_and(|git_ref| !is_harmless_ref(git_ref)) {
            return Err(invalid("ref", "it is no name of a branch or tag"));
        }
        pipeline.cron = (!cron.expression.is_empty()).then_some(cron);
        pipeline.cron_served_until = at;
    }
    Ok(())
}

fn checked(
    setting: &'static str,
    patterns: BTreeSet<String>,
) -> Result<BTreeSet<String>, RuleError> {
    if patterns.len() > PATTERNS_MAX {
        return Err(invalid(
            setting,
            format!("name at most {PATTERNS_MAX} branches; use a pattern such as `release/*`"),
        ));
    }
    patterns.iter().try_for_each(|pattern| check_pattern(pattern))?;
    Ok(patterns)
}

/// Records that the time `due` of a pipeline's cron expression is served, and with it all that have
/// passed. Returns the build of an earlier time if that is still queued: it serves this one too.
pub(crate) fn serve_cron<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &Pipeline,
    git_ref: &str,
    due: Timestamp,
) -> Result<Option<BuildId>, RuleError> {
    // By the time of state, so that a clock that jumps ahead uses up none of the times to come.
    if pipeline.cron.is_none() || due <= pipeline.cron_served_until || due > context.at {
        return Err(invalid("scheduled time", "it was served already, or has not come"));
    }
    context.tables.put(&Pipeline { cron_served_until: context.at, ..pipeline.clone() })?;
    let of_ref = Scan::prefix(queued_by_ref_prefix(&pipeline.name, git_ref));
    for queued in context.tables.scan::<QueuedByRef>(&of_ref, SCAN_RECORDS_MAX)? {
        if matches!(context.build(queued.build)?.cause, Cause::Schedule(_)) {
            return Ok(Some(queued.build));
        }
    }
    Ok(None)
}
