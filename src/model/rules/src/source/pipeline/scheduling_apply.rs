//! Changes when and where a pipeline's builds run, and ensures that each due time of its cron
//! expression starts at most one build.

use std::collections::BTreeSet;

use swell_records::{
    build::{Cause, QueuedByRef, queued_by_ref_prefix},
    pipeline::{Pipeline, scheduling::SchedulingEdit},
    rejection::RuleError,
    tables::{SCAN_RECORDS_MAX, Scan, Tables},
};
use swell_values::{ids::BuildId, units::Timestamp};

use crate::{
    context::{Context, invalid},
    source::repository::apply::{check_pattern, is_harmless_ref},
    workload::labels::check_labels,
};

/// Maximum number of branch names and patterns in one priority class.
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
            return Err(invalid("ref", "the value is not a valid name for a branch or tag"));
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

/// Marks the cron time `due` as served, together with all other times that have passed. If a
/// scheduled build for an earlier time is still queued, returns that build, because it serves this
/// time too.
pub(crate) fn serve_cron<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &Pipeline,
    git_ref: &str,
    due: Timestamp,
) -> Result<Option<BuildId>, RuleError> {
    // Compare with the state's clock, so that a server clock that jumps ahead cannot use up future
    // times.
    if pipeline.cron.is_none() || due <= pipeline.cron_served_until || due > context.steady {
        return Err(invalid(
            "scheduled time",
            "the build for this time was already requested, or is not due yet",
        ));
    }
    context.tables.put(&Pipeline { cron_served_until: context.steady, ..pipeline.clone() })?;
    let of_ref = Scan::prefix(queued_by_ref_prefix(&pipeline.name, git_ref));
    for queued in context.tables.scan::<QueuedByRef>(&of_ref, SCAN_RECORDS_MAX)? {
        if matches!(context.build(queued.build)?.cause, Cause::Schedule(_)) {
            return Ok(Some(queued.build));
        }
    }
    Ok(None)
}
