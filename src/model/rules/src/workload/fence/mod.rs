//! Keeps data from having two owners after a partition.
//!
//! A person may move data away from a target that is lost or removed. Nothing can stop the instance
//! there, so an *old copy* may still run, and may become reachable again at any moment. New routes
//! and names are not enough then: an instance keeps the connections that it has, and passes its
//! probes with them.
//!
//! So every instance that could be the old copy or a client of it must end. Its target is put
//! behind the deployment's [`Fence`], which has three effects:
//!
//! - `assignment` gives the target no release of the deployment, only [`Fence::step`].
//! - `routing` and `names` lead nobody to the target's instances of the deployment.
//! - The target's open task runs are stopped.
//!
//! A report that answers the step, and shows that the instances are gone, lifts the fence for its
//! target. The target then gets its release again, and its new instances know only the new home.

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{
        LostTargets, ObservedSets, TARGET_GRACE, Target,
        chunk::chunk_of,
        existing_of, members,
        observation::{AssignedBy, InstanceState, Observation, Progress, observation_key},
    },
    placement::{BoundData, Fence, OldCopy},
    rejection::RuleError,
    restore::HeldRelease,
    rollout::{Deployment, accessories_of, deployment_key},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::{AgentId, DeploymentId, ServiceName},
    units::Timestamp,
};
use swell_wire::protocol::SILENCE_MAX;

use crate::context::Context;

/// The most old copies that a deployment remembers.
const OLD_COPIES_MAX: usize = 16;

/// Fences all that may reach the data which `deployment` had on `from`. Returns the other
/// deployments that this changes. The caller stores all of them.
pub(crate) fn around_old_copy<T: Tables>(
    context: &Context<'_, T>,
    deployment: &mut Deployment,
    from: &RoaringBitmap,
) -> Result<Vec<Deployment>, TablesError> {
    let old_home = existing_of(context.tables, from)?;
    raise(deployment, &old_home, context.index);

    // A service is called through gateways, or by the services beside it. The fence on its own
    // target covers both ways.
    if !deployment.pipeline.is_accessory() || !is_enforced(Check::UsersFenced) {
        return Ok(Vec::new());
    }

    // An accessory is called directly, from every target: by its application, and by the other
    // accessories, such as a connection pooler. No report says who has a connection, so all of them
    // start again. That includes the targets that are connected. Their idle connections work again
    // as soon as the old target is back, and never broke if it had only lost the servers.
    let owner = deployment.id().owner();
    let mut users = accessories_of(context.tables, &owner)?;
    users.retain(|user| user.pipeline != deployment.pipeline);
    users.extend(context.tables.get(&deployment_key(&owner.environment, &owner.pipeline))?);

    let callers = members(context.tables, &deployment.environment)? | old_home;
    for user in &mut users {
        // A target that has left the environment may not have stopped yet. If it returned in time,
        // it would take its draining instances back, with their connections.
        let targets = &callers | not_stopped(context, user)?;
        raise(user, &targets, context.index);
    }
    Ok(users)
}

/// The targets, in any environment, whose last report does not say that `deployment` has stopped.
fn not_stopped<T: Tables>(
    context: &Context<'_, T>,
    deployment: &Deployment,
) -> Result<RoaringBitmap, TablesError> {
    let mut all = RoaringBitmap::new();
    all.insert_range(0..context.cluster.next_target);
    let stopped = ObservedSets::of(context.tables, &deployment.id(), &all)?.settled_on(None);
    Ok(all - stopped)
}

/// Fences a removed target that has joined again. Its reports were deleted with it, so it may run
/// anything.
pub(crate) fn around_returned_target<T: Tables>(
    context: &mut Context<'_, T>,
    former_index: Option<u32>,
    target: u32,
) -> Result<(), RuleError> {
    for mut deployment in context.tables.scan::<Deployment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        raise(&mut deployment, &[target].into(), context.index);
        if let Some(former) = former_index {
            deployment
                .placement
                .data
                .values_mut()
                .for_each(|data| data.note_return(former, target));
        }
        context.put_deployment(&mut deployment)?;
    }
    Ok(())
}

/// Fences a target that says only now what it `held` before a restore, although a person has moved
/// the application's data since. That move could not know of the target.
pub(crate) fn around_late_target<T: Tables>(
    context: &mut Context<'_, T>,
    id: &DeploymentId,
    target: u32,
    held: &HeldRelease,
) -> Result<(), RuleError> {
    let mut deployment = context.deployment(&id.environment, &id.pipeline)?;
    if !deployment.is_in_use() {
        return Ok(());
    }

    let has_new_home = deployment.detached.as_ref().is_none_or(|it| it.has_deploy_started);
    for (service, _) in held.services.iter().filter(|(_, service)| service.has_data) {
        // Until a deploy starts the data elsewhere, this copy may well be the current one. It keeps
        // running, and the conflict asks a person to decide.
        let data = deployment.placement.data.get_mut(service);
        let is_old = |data: &&mut BoundData| {
            data.vacated.contains(target) || has_new_home && data.on(target).is_none()
        };
        let Some(data) = data.filter(is_old) else { return Ok(()) };
        data.vacated.insert(target);
        if let Some(target) = context.tables.get::<Target>(&key(target))? {
            let moved_at = Some(context.at);
            let copy = OldCopy { moved_at, ..old_copy(context, service, &target, None)? };
            remember(&mut deployment.old_copies, copy);
        }
    }
    raise(&mut deployment, &[target].into(), context.index);
    context.put_deployment(&mut deployment)
}

fn raise(deployment: &mut Deployment, targets: &RoaringBitmap, number: u64) {
    if !targets.is_empty() && is_enforced(Check::OldCopyFenced) {
        deployment.fence.targets |= targets;
        deployment.fence.number = number;
    }
}

/// Fences `targets`, and keeps them fenced after they have answered, until [`release`].
pub(crate) fn hold(fence: &mut Fence, targets: &RoaringBitmap, number: u64) {
    if !targets.is_empty() {
        fence.targets |= targets;
        fence.held |= targets;
        fence.number = number;
    }
}

/// Ends a [`hold`]. The targets that have not answered yet stay fenced until they do.
pub(crate) fn release(fence: &mut Fence) {
    for target in fence.answered.clone() {
        lift(fence, target);
    }
    fence.held.clear();
}

fn lift(fence: &mut Fence, target: u32) {
    fence.targets.remove(target);
    fence.held.remove(target);
    fence.answered.remove(target);
    if fence.is_empty() {
        *fence = Fence::default();
    }
}

/// Notes the data that `target` takes with it, and ends its fences, which it can no longer answer.
/// Call this while its reports still exist.
pub(crate) fn before_removal<T: Tables>(
    context: &mut Context<'_, T>,
    target: &Target,
) -> Result<(), RuleError> {
    for stored in context.tables.scan::<Deployment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        let mut deployment = stored.clone();
        lift(&mut deployment.fence, target.index);
        for (service, data) in &stored.placement.data {
            if data.on(target.index).is_some() {
                note_old_copy(context, &mut deployment, service, target)?;
            }
        }
        if deployment != stored {
            context.put_deployment(&mut deployment)?;
        }
    }
    Ok(())
}

/// Remembers the data of `service` on the unreachable `target`, unless its instance had stopped.
pub(crate) fn note_old_copy<T: Tables>(
    context: &Context<'_, T>,
    deployment: &mut Deployment,
    service: &ServiceName,
    target: &Target,
) -> Result<(), TablesError> {
    let seen: Option<Observation> =
        context.tables.get(&observation_key(&deployment.id(), target.index))?;
    let mut instances = seen.iter().flat_map(|seen| &seen.report.instances);
    let is_reported = instances.any(|instance| instance.service == *service);
    let is_placed =
        deployment.placement.entries(service).any(|entry| entry.running().on(target.index) > 0);
    if !is_reported && !is_placed {
        return Ok(());
    }

    let agent = seen.map(|seen| seen.origin.agent);
    remember(&mut deployment.old_copies, old_copy(context, service, target, agent)?);
    Ok(())
}

fn old_copy<T: Tables>(
    context: &Context<'_, T>,
    service: &ServiceName,
    target: &Target,
    agent: Option<AgentId>,
) -> Result<OldCopy, TablesError> {
    Ok(OldCopy {
        service: service.clone(),
        target: target.index,
        name: target.info.name.clone(),
        agent,
        silent_since: silent_since(context.tables, target.index, context.at)?,
        moved_at: None,
        stopped_at: None,
    })
}

fn remember(copies: &mut Vec<OldCopy>, new: OldCopy) {
    copies
        .retain(|copy| copy.service != new.service || !copy.is_on(new.target, new.agent.as_ref()));
    if copies.len() == OLD_COPIES_MAX {
        copies.remove(0);
    }
    copies.push(new);
}

/// A time at which the servers still heard from a target that is now disconnected.
fn silent_since<T: ReadTables>(
    tables: &T,
    target: u32,
    now: Timestamp,
) -> Result<Timestamp, TablesError> {
    let lost: Option<LostTargets> = tables.get(&key(chunk_of(target)))?;
    let lost_at = lost.and_then(|lost| lost.since.get(&target).copied()).unwrap_or(now);
    Ok(Timestamp(lost_at.0.saturating_sub(TARGET_GRACE.0 + SILENCE_MAX.0)))
}

/// The reports of a batch that may lift a fence, each with its target, agent and answered step.
#[derive(Default)]
pub(crate) struct Answers(BTreeMap<DeploymentId, Vec<(u32, AgentId, AssignedBy)>>);

impl Answers {
    /// Notes a report, if no instance is left from before the step that it answers.
    pub fn observe(&mut self, Observation { target, report, origin, .. }: &Observation) {
        let Some(step @ AssignedBy::Restart(_)) = report.assigned_by else { return };

        // A target keeps a release from before a restore, because no server could send that release
        // again. It replaces the instances instead of stopping them.
        let is_replaced = report.progress == Progress::Healthy
            && report.instances.iter().all(|instance| instance.state == InstanceState::Serving);
        if report.progress == Progress::Stopped || is_replaced {
            self.0.entry(report.deployment_id()).or_default().push((
                *target,
                origin.agent.clone(),
                step,
            ));
        }
    }

    /// Lifts the fences that were answered. This follows reports, so it changes no revision.
    pub fn save<T: Tables>(self, tables: &mut T, now: Timestamp) -> Result<(), TablesError> {
        for (id, answers) in self.0 {
            let mut deployment = Deployment::load(tables, &id)?;
            let fence = deployment.fence.clone();
            for (target, agent, step) in answers {
                if step == fence.step() && fence.targets.contains(target) {
                    if fence.held.contains(target) {
                        deployment.fence.answered.insert(target);
                    } else {
                        lift(&mut deployment.fence, target);
                    }
                    note_stop(&mut deployment.old_copies, target, &agent, now);
                }
            }
            if deployment.fence != fence {
                tables.put(&deployment)?;
            }
        }
        Ok(())
    }
}

fn note_stop(copies: &mut [OldCopy], target: u32, agent: &AgentId, now: Timestamp) {
    for copy in copies {
        if copy.stopped_at.is_none() && copy.is_on(target, Some(agent)) {
            copy.stopped_at = Some(now);
        }
    }
}
