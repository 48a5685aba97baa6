//! Applies the commands on placements.

use std::collections::{BTreeMap, BTreeSet};

use swell_pipeline_file::INSTANCES_MAX;
use swell_records::{
    event::{DataKey, EventKind},
    fleet::existing_of,
    placement::{BoundData, PlacementAction, PlacementRejection, state::Scale},
    rejection::{InvalidValue, Rejection, RuleError},
    tables::Tables,
};
use swell_values::{
    ids::{DeploymentId, ServiceName},
    subject::Subject,
};

use super::{
    AssignedInstances, decide::LiveService, departures, live_services, moves,
    rollouts::check_lower_count, update,
};
use crate::{
    context::Context,
    workload::precedence::{self, Activity},
};

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &PlacementAction,
) -> Result<Subject, RuleError> {
    match action {
        PlacementAction::Scale { deployment, instances, why } => {
            scale(context, deployment, instances, why.as_ref())
        }
        PlacementAction::Move(request) => moves::apply(context, request),
        PlacementAction::FinishDepartures { environment } => {
            departures::settle(context, environment)?;
            Ok(Subject::Environment(environment.clone()))
        }
    }
}

/// Sets numbers of instances. A freeze does not prevent this, because no release changes.
fn scale<T: Tables>(
    context: &mut Context<'_, T>,
    id: &DeploymentId,
    instances: &BTreeMap<ServiceName, u32>,
    why: Option<&String>,
) -> Result<Subject, RuleError> {
    context.environment(&id.environment)?;
    let mut deployment = context.deployment(&id.environment, &id.pipeline)?;
    precedence::check(&deployment, Activity::Move)?;
    if !deployment.is_in_use() {
        let DeploymentId { pipeline, environment } = id.clone();
        return Err(Rejection::NotDeployed { environment, pipeline }.into());
    }

    let subject = Subject::Environment(id.environment.clone());
    let live = live_services(context.tables, &deployment, None)?;
    let before = AssignedInstances::of(context.tables, &deployment)?;
    for (service, count) in instances {
        let scale = checked_scale(id, &live, service, *count)?;
        if let Some(data) = deployment.placement.data.get_mut(service) {
            give_up_removed(context.tables, data, *count)?;
        }
        deployment.placement.scales.insert(service.clone(), scale);
        context
            .event(subject.clone(), EventKind::EnvironmentServiceScaled)
            .moved(before.services.get(service).map_or(0, |before| before.wanted()), count)
            .data(DataKey::Pipeline, &id.pipeline)
            .data(DataKey::Service, service)
            .why_given(why);
    }

    let former = deployment.placement.clone();
    update::deployment(context, &mut deployment)?;
    for entry in &deployment.placement.services {
        check_lower_count(&former, entry)?;
    }
    Ok(subject)
}

/// Lets a lower count drop the instances of removed targets, if enough others remain.
fn give_up_removed<T: Tables>(
    tables: &T,
    data: &mut BoundData,
    count: u32,
) -> Result<(), RuleError> {
    let owners = data.owners();
    let remaining = existing_of(tables, &owners)?;
    if remaining.len() >= u64::from(count) {
        data.unbind(&(owners - remaining));
    }
    Ok(())
}

fn checked_scale(
    id: &DeploymentId,
    live: &[LiveService],
    service: &ServiceName,
    instances: u32,
) -> Result<Scale, RuleError> {
    let of_service = live.iter().filter(|live| live.name == *service);
    let mut replaces: BTreeSet<_> = of_service.map(|live| live.settings.instances).collect();
    if replaces.is_empty() {
        let known: BTreeSet<_> = live.iter().map(|live| live.name.clone()).collect();
        return Err(PlacementRejection::UnknownService {
            deployment: id.clone(),
            service: service.clone(),
            known: known.into_iter().collect(),
        }
        .into());
    }
    if !(1..=INSTANCES_MAX).contains(&u64::from(instances)) {
        return Err(InvalidValue::InstanceCount.into());
    }

    // Returning to the file's own number ends the scale.
    replaces.remove(&Some(instances));
    Ok(Scale { instances, replaces })
}
