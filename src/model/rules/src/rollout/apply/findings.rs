//! Records the findings about a rollout's processes that do not change its course.

use swell_records::{
    event::EventKind,
    rejection::{RefusedStep, RuleError},
    rollout::processes::ProcessEvidence,
    tables::Tables,
};
use swell_values::{digest::Digest, ids::RolloutId, subject::Subject};

use super::{
    event_reason::EventReason as _,
    steps::{named_event, open_head, save_head},
};
use crate::context::Context;

/// Adds a warning, unless the rollout has one for the same service and signal.
pub(super) fn warn<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    warning: &ProcessEvidence,
) -> Result<Subject, RuleError> {
    let mut rollout = open_head(context, id, RefusedStep::Judge)?;
    if !rollout.findings.accepts(warning) {
        return Ok(Subject::Rollout(id));
    }

    warning.describe(named_event(context, &rollout, EventKind::RolloutWarned));
    rollout.findings.warnings.push(warning.clone());
    save_head(context, rollout)
}

/// Replaces the list of new errors. A rollback can be faster than the agents' reports, so the
/// rollout may have ended.
pub(super) fn record_new_errors<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    errors: Option<Digest>,
) -> Result<Subject, RuleError> {
    let mut rollout = context.rollout_head(id)?;
    rollout.findings.new_errors = errors;
    save_head(context, rollout)
}
