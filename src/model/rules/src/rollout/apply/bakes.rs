//! Applies the commands that shorten a running bake. No bake becomes shorter than its
//! environment's minimum.

use swell_records::{
    event::{DataKey, EventKind},
    gate::Gate,
    rejection::{RefusedStep, RuleError},
    rollout::{Evidence, RolloutHead, Verdict},
    tables::Tables,
};
use swell_values::{ids::RolloutId, subject::Subject, units::Millis};

use super::{
    forward::{GatePosition, record_verdict},
    steps::{illegal, named_event, open_head, save_head},
};
use crate::{context::Context, rollout::bakes::may_end_early};

/// Ends the bake at `wave` and `step` after `duration`, because it has its evidence.
pub(super) fn shorten<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    wave: u32,
    step: u32,
    duration: Millis,
) -> Result<Subject, RuleError> {
    let rollout = open_head(context, id, RefusedStep::Watch)?;
    if !may_end_early(&rollout) || (rollout.wave, rollout.step) != (wave, step) {
        return Err(illegal(&rollout, RefusedStep::WatchAnother));
    }
    end_after(context, rollout, duration, "evidence")
}

/// Passes the analysis of a release that ends an outage, and ends the bake after `elapsed`.
pub(super) fn pass_fix<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    position: GatePosition,
    elapsed: Millis,
    evidence: &Evidence,
) -> Result<Subject, RuleError> {
    record_verdict(context, id, position, Verdict::Pass, evidence)?;
    let rollout = context.rollout_head(id)?;
    // A query needs the whole bake to collect its values.
    if rollout.pending.iter().any(|gate| matches!(gate, Gate::Prometheus(_))) {
        return Ok(Subject::Rollout(id));
    }
    end_after(context, rollout, elapsed, "fix")
}

fn end_after<T: Tables>(
    context: &mut Context<'_, T>,
    mut rollout: RolloutHead,
    duration: Millis,
    reason: &str,
) -> Result<Subject, RuleError> {
    let least = context.environment(&rollout.environment)?.policy.min_bake.unwrap_or_default();
    let duration = Millis(duration.0 / 1000 * 1000).max(least).min(rollout.settings.bake);
    rollout.clearance.shortened_bake = Some(duration);
    named_event(context, &rollout, EventKind::RolloutBakeChanged)
        .data(DataKey::Reason, reason)
        .data(DataKey::DurationMs, duration.0);
    save_head(context, rollout)
}
