//! Records the findings about a rollout's processes and routes that do not change its course.

use swell_records::{
    event::{DataKey, EventKind},
    rejection::{RefusedStep, RuleError},
    rollout::{
        RolloutHead, TrafficEvidence,
        processes::{ProcessEvidence, RouteWarning},
    },
    tables::Tables,
};
use swell_values::{digest::Digest, ids::RolloutId, subject::Subject};

use super::{
    event_reason::EventReason as _,
    steps::{named_event, open_head, save_head},
};
use crate::context::Context;

/// The most routes that a rollout warns of. One fault often changes the use of many.
const ROUTE_WARNINGS_MAX: usize = 3;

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

/// Turns what a bake found in the use of routes into warnings, unless the rollout has them.
pub(super) fn warn_of_routes<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &mut RolloutHead,
    TrafficEvidence { service, details, .. }: &TrafficEvidence,
) {
    for concern in &details.concerns {
        let Some((route, percent)) = concern.route.clone().zip(concern.use_percent) else {
            continue;
        };
        let known = &rollout.findings.routes;
        let is_known = known.iter().any(|known| known.service == *service && known.route == route);
        if is_known || known.len() >= ROUTE_WARNINGS_MAX {
            continue;
        }

        named_event(context, rollout, EventKind::RolloutWarned)
            .data(DataKey::Reason, "route-use")
            .data(DataKey::Service, service)
            .data(DataKey::Route, &route)
            .data(DataKey::Percent, percent);
        rollout.findings.routes.push(RouteWarning { service: service.clone(), route, percent });
    }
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
