//! Applies the commands that change the length of a running bake. No bake becomes shorter than its
//! environment's minimum.

use swell_records::{
    event::{DataKey, EventKind},
    gate::Gate,
    rejection::{RefusedStep, RuleError},
    rollout::{Evidence, Verdict, state::BakeFit},
    tables::Tables,
};
use swell_values::{ids::RolloutId, subject::Subject, units::Millis};

use super::{
    forward::{GatePosition, record_verdict},
    steps::{illegal, named_event, open_head, save_head},
};
use crate::{context::Context, rollout::bakes::apply_fit};

/// Fits the bake to traffic that has appeared or vanished since the rollout started.
pub(super) fn refit<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    has_traffic: bool,
) -> Result<Subject, RuleError> {
    let mut rollout = open_head(context, id, RefusedStep::Watch)?;
    let fit = match rollout.settings.fit {
        Some(BakeFit::Idle) if has_traffic => BakeFit::Quiet,
        Some(BakeFit::Quiet) if !has_traffic => BakeFit::Idle,
        _ => return Err(illegal(&rollout, RefusedStep::WatchAnother)),
    };
    let environment = context.environment(&rollout.environment)?;
    apply_fit(&mut rollout.settings, fit, &environment);

    named_event(context, &rollout, EventKind::RolloutBakeChanged)
        .data(DataKey::Reason, if has_traffic { "traffic" } else { "no-traffic" })
        .data(DataKey::DurationMs, rollout.settings.bake.0);
    save_head(context, rollout)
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
    let mut rollout = context.rollout_head(id)?;
    // A query needs the whole bake to collect its values.
    if rollout.pending.iter().any(|gate| matches!(gate, Gate::Prometheus(_))) {
        return Ok(Subject::Rollout(id));
    }

    let least = context.environment(&rollout.environment)?.policy.min_bake.unwrap_or_default();
    let duration = Millis(elapsed.0 / 1000 * 1000).max(least).min(rollout.settings.bake);
    rollout.clearance.shortened_bake = Some(duration);
    named_event(context, &rollout, EventKind::RolloutBakeChanged)
        .data(DataKey::Reason, "fix")
        .data(DataKey::DurationMs, duration.0);
    save_head(context, rollout)
}
