//! Stores the placements that `decide` chooses, for all commands that change what it reads.

use swell_records::{
    event::{DataKey, EventKind},
    placement::Placement,
    rejection::RuleError,
    rollout::{Deployment, deployed::deployments_in},
    tables::Tables,
};
use swell_values::{ids::EnvironmentName, subject::Subject};

use super::{
    decide::{follows_fleet, place_in},
    place,
};
use crate::{
    context::Context,
    workload::precedence::{self, Activity},
};

/// Places the services of `deployment` again, unless moves have to wait, and stores it.
pub(crate) fn deployment<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
) -> Result<(), RuleError> {
    if precedence::allows(deployment, Activity::Move) {
        let placement = place(context.tables, deployment, None)?;
        adopt(context, deployment, placement);
    }
    context.put_deployment(deployment)
}

/// Like [`deployment`], after a person has moved data. That cannot wait for the first deploy after
/// a restore to end, which would meanwhile start the service on its old home.
pub(super) fn after_data_move<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &mut Deployment,
) -> Result<(), RuleError> {
    if deployment.rollout.is_some() || precedence::allows(deployment, Activity::Move) {
        let placement = place(context.tables, deployment, None)?;
        adopt(context, deployment, placement);
    }
    context.put_deployment(deployment)
}

/// Places all deployments of an environment again. Returns those that follow the fleet.
pub(crate) fn environment<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
) -> Result<Vec<Deployment>, RuleError> {
    let mut deployments = deployments_in(context.tables, name)?;
    deployments.retain(follows_fleet);

    let mut pool = None;
    for deployment in &mut deployments {
        let placement = place_in(context.tables, deployment, None, &mut pool)?;
        if placement != deployment.placement {
            adopt(context, deployment, placement);
            context.put_deployment(deployment)?;
        }
    }
    Ok(deployments)
}

/// Replaces the placement, with an event for each service whose instances change.
fn adopt<T: Tables>(context: &mut Context<'_, T>, deployment: &mut Deployment, after: Placement) {
    for entry in &after.services {
        let mut before = deployment.placement.entries(&entry.service);
        if before.any(|before| before.placed == entry.placed) {
            continue;
        }
        let subject = Subject::Environment(deployment.environment.clone());
        context
            .event(subject, EventKind::EnvironmentInstancesMoved)
            .data(DataKey::Pipeline, &deployment.pipeline)
            .data(DataKey::Service, &entry.service)
            .data(DataKey::Targets, entry.placed.targets().len());
    }
    deployment.placement = after;
}
