//! Binds an instance with data to another target, on a person's word or at the end of a transfer
//! that a person began. No other rule takes a binding from a target.

use roaring::RoaringBitmap;
use swell_records::{
    data::Volume,
    event::{DataKey, EventKind},
    fleet::{
        Target, connected_of, existing_of, lost_of,
        observation::{Observation, observation_key},
    },
    placement::{Binding, BoundData, DataMove, MovedData, PlacementRejection, StillRuns},
    rejection::{InvalidValue, RuleError},
    restore::Restore,
    rollout::Deployment,
    tables::{ReadTables, Tables, TablesError, key},
};
use swell_values::{ids::ServiceName, subject::Subject, units::Timestamp};

use super::{live_services, pool::Pool, restored::data_holders, update};
use crate::workload::reported::Reported;
use crate::{context::Context, workload::fence};

pub(super) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    request: &DataMove,
) -> Result<Subject, RuleError> {
    let id = &request.deployment;
    context.environment(&id.environment)?;
    let deployment = context.deployment(&id.environment, &id.pipeline)?;
    let Some(data) = deployment.placement.data.get(&request.service).cloned() else {
        let service = request.service.clone();
        return Err(PlacementRejection::NotBound { deployment: id.clone(), service }.into());
    };
    let to = context.target(&request.to)?;
    let from = source(context, &deployment, request, &data, to.index)?;
    rebind(context, deployment, request, from, Proof::None)
}

/// What a transfer has established, which a person's word alone does not.
#[derive(Clone, Copy)]
enum Proof<'v> {
    None,
    /// The new target has installed the directories of `volume`. If the old one `has_stopped`, it
    /// is held behind the fence, and cannot have started again.
    Installed {
        volume: &'v Volume,
        has_stopped: bool,
    },
}

/// Binds the services of `volume` to the target that has installed its data.
pub(crate) fn after_transfer<T: Tables>(
    context: &mut Context<'_, T>,
    volume: &Volume,
    to: &Target,
    has_stopped: bool,
) -> Result<(), RuleError> {
    let request = DataMove {
        deployment: volume.deployment.clone(),
        service: volume.service.clone(),
        from: None,
        to: to.info.name.clone(),
        data: MovedData::Copied,
        why: None,
    };
    let deployment = Deployment::load(context.tables, &volume.deployment)?;
    let proof = Proof::Installed { volume, has_stopped };
    rebind(context, deployment, &request, volume.home.index, proof).map(drop)
}

/// Rejects a transfer whose target could not run one of the services that share the data.
pub(crate) fn check_transfer<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
    from: u32,
    to: &Target,
) -> Result<(), RuleError> {
    let data = deployment.placement.data.get(service).cloned().unwrap_or_default();
    let services = sharing(deployment, &data, from);
    services.iter().try_for_each(|service| check_destination(tables, deployment, service, from, to))
}

fn rebind<T: Tables>(
    context: &mut Context<'_, T>,
    mut deployment: Deployment,
    request: &DataMove,
    from: u32,
    proof: Proof<'_>,
) -> Result<Subject, RuleError> {
    let id = &request.deployment;
    let data = deployment.placement.data.get(&request.service).cloned().unwrap_or_default();
    let to = context.target(&request.to)?;
    let former: Option<Target> = context.tables.get(&key(from))?;
    let (leaves_old_copy, needs_fence) = match proof {
        _ if from == to.index => (false, false),
        Proof::Installed { has_stopped, .. } => (!has_stopped, !has_stopped),
        // A lost or removed target cannot be asked to stop. Even a last report of "stopped" proves
        // nothing once a target is disconnected, because it may have started the instance since.
        Proof::None => (
            former.is_none() || !lost_of(context.tables, &[from].into())?.is_empty(),
            connected_of(context.tables, &[from].into())?.is_empty(),
        ),
    };

    let subject = Subject::Environment(id.environment.clone());
    let mut old_homes = RoaringBitmap::from([from]);
    for service in sharing(&deployment, &data, from) {
        match &former {
            Some(former) if leaves_old_copy => {
                fence::note_old_copy(context, &mut deployment, &service, former)?;
            }
            Some(former) if matches!(proof, Proof::None) => {
                check_stopped(context.tables, &deployment, &service, former, to.index)?;
            }
            _ => {}
        }
        check_destination(context.tables, &deployment, &service, from, &to)?;
        date_old_copy(context.tables, &mut deployment, &service, from, to.index, context.at)?;

        let data = deployment.placement.data.entry(service.clone()).or_default();
        let mut binding = new_binding(data, from, request.data, context.index);
        if let Proof::Installed { volume, .. } = proof {
            binding.existing = &data.directories & &volume.directories;
        }
        data.rebind(from, to.index, binding);
        old_homes.extend(data.vacate_returned(from));
        if let Some(detachment) = &mut deployment.detached {
            detachment.confirmed_data.insert(service.clone());
        }
        end_keeping(context.tables, &mut deployment, &service)?;
        context
            .event(subject.clone(), EventKind::EnvironmentDataMoved)
            .moved(former.as_ref().map_or("", |former| former.info.name.as_str()), &to.info.name)
            .data(DataKey::Pipeline, &id.pipeline)
            .data(DataKey::Service, &service)
            .data(DataKey::Data, request.data.name())
            .why_given(request.why.as_ref());
    }
    if needs_fence {
        for mut user in fence::around_old_copy(context, &mut deployment, &old_homes)? {
            context.put_deployment(&mut user)?;
        }
    }
    if from != to.index
        && let Some(mut restore) = Restore::load(context.tables)?
    {
        restore.moved.insert(id.owner());
        context.tables.put(&restore)?;
    }
    update::after_data_move(context, &mut deployment)?;
    Ok(subject)
}

/// Takes the release from before a restore away from the targets that keep trying to start
/// `service` on data which is not bound. One that succeeded later would run beside the new home.
fn end_keeping<T: ReadTables>(
    tables: &T,
    deployment: &mut Deployment,
    service: &ServiceName,
) -> Result<(), TablesError> {
    let bound = deployment.placement.data.get(service).map(BoundData::targets).unwrap_or_default();
    let unbound = data_holders(tables, deployment, service)? - bound;
    let running = Reported::of(tables, &deployment.id(), &unbound)?.service(service).with_data;
    deployment.keepers -= connected_of(tables, &(unbound - running))?;
    Ok(())
}

/// Notes when the copy on `from` became the old one. A copy on `to` is the current one again.
fn date_old_copy<T: ReadTables>(
    tables: &T,
    deployment: &mut Deployment,
    service: &ServiceName,
    from: u32,
    to: u32,
    now: Timestamp,
) -> Result<(), TablesError> {
    let seen: Option<Observation> = tables.get(&observation_key(&deployment.id(), to))?;
    let agent = seen.as_ref().map(|seen| &seen.origin.agent);
    deployment.old_copies.retain(|copy| copy.service != *service || !copy.is_on(to, agent));
    for copy in &mut deployment.old_copies {
        if copy.service == *service && copy.target == from {
            copy.moved_at = Some(now);
        }
    }
    Ok(())
}

/// The target whose instance the request means.
fn source<T: Tables>(
    context: &Context<'_, T>,
    deployment: &Deployment,
    request: &DataMove,
    data: &BoundData,
    to: u32,
) -> Result<u32, RuleError> {
    let owners = data.owners();
    if let Some(name) = &request.from {
        let from = context.target(name)?.index;
        if data.on(from).is_none() {
            return Err(InvalidValue::SourceWithoutData {
                service: request.service.clone(),
                target: name.clone(),
            }
            .into());
        }
        return Ok(from);
    }
    if owners.contains(to) {
        return Ok(to);
    }

    // A removed target has no name that a person could give, so it comes first.
    let removed = &owners - existing_of(context.tables, &owners)?;
    let oldest_removed = data.order.iter().copied().find(|target| removed.contains(*target));
    let reported = Reported::of(context.tables, &deployment.id(), &owners)?;
    let stopped = &owners - reported.service(&request.service).targets;
    let only = |targets: &RoaringBitmap| if targets.len() == 1 { targets.min() } else { None };

    let found = oldest_removed.or(removed.min()).or(only(&owners)).or(only(&stopped));
    found.ok_or_else(|| InvalidValue::SourceAmbiguous(request.service.clone()).into())
}

/// The services that use one of the directories of `data` on `target`. They move together.
fn sharing(deployment: &Deployment, data: &BoundData, target: u32) -> Vec<ServiceName> {
    let shares = |other: &BoundData| {
        other.on(target).is_some()
            && (other == data || !other.directories.is_disjoint(&data.directories))
    };
    let all = deployment.placement.data.iter();
    all.filter(|(_, other)| shares(other)).map(|(service, _)| service.clone()).collect()
}

/// Rejects the move while the old instance may still change its data.
fn check_stopped<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
    from: &Target,
    to: u32,
) -> Result<(), RuleError> {
    let reported = Reported::of(tables, &deployment.id(), &[from.index].into())?.service(service);
    let mut entries = deployment.placement.entries(service);
    let is_placed = entries.any(|entry| entry.running().on(from.index) > 0);
    let is_connected = !connected_of(tables, &[from.index].into())?.is_empty();

    let binding = deployment.placement.binding(service, from.index);
    let was_move_in_vain = binding.is_some_and(|binding| binding.number > 0)
        && !reported.targets.is_empty()
        && reported.with_data.is_empty()
        && is_connected;

    let may_run = if from.index == to || was_move_in_vain {
        // The instance is refused its directory, because that was lost or never copied.
        !reported.serving.is_empty()
    } else {
        // The placement of a detached deployment is that of the backup, and assigns nothing until a
        // rollout runs. But only a connected target has said all that it kept from before.
        let is_assigned = is_placed && (!deployment.is_detached() || deployment.rollout.is_some());
        !reported.targets.is_empty() || is_assigned || deployment.is_detached() && !is_connected
    };
    if may_run {
        let target = from.info.name.clone();
        let because = if !is_connected {
            StillRuns::Unreachable
        } else if is_placed || deployment.is_detached() {
            StillRuns::Assigned
        } else {
            StillRuns::Stopping
        };
        let service = service.clone();
        return Err(PlacementRejection::NotStopped { service, target, because }.into());
    }
    Ok(())
}

/// Rejects a destination that could not run the instance.
fn check_destination<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    service: &ServiceName,
    from: u32,
    to: &Target,
) -> Result<(), RuleError> {
    let target = to.info.name.clone();
    if from == to.index {
        return Ok(());
    }
    let data = deployment.placement.data.get(service);
    if data.is_some_and(|data| data.owners().contains(to.index)) {
        return Err(InvalidValue::DestinationTaken { service: service.clone(), target }.into());
    }

    let pool = Pool::of(tables, &deployment.environment)?;
    if !pool.members.contains(to.index) || pool.leaving.contains(to.index) {
        return Err(InvalidValue::DestinationOutside {
            environment: deployment.environment.clone(),
            target,
        }
        .into());
    }
    let live = live_services(tables, deployment, None)?;
    if let Some(live) = live.iter().find(|live| live.name == *service)
        && !deployment.is_detached()
        && !to.is_selected_by(&live.settings.select)
    {
        let select = live.settings.select.clone();
        return Err(InvalidValue::DestinationNotSelected {
            service: service.clone(),
            select,
            target,
        }
        .into());
    }
    Ok(())
}

fn new_binding(data: &BoundData, from: u32, moved: MovedData, number: u64) -> Binding {
    if moved == MovedData::Empty {
        return Binding { number, starts_empty: true, ..Binding::default() };
    }
    let known = data.on(from).map(|binding| &binding.existing);
    let existing = known.filter(|known| !known.is_empty()).unwrap_or(&data.directories);
    Binding { number, existing: existing.clone(), starts_empty: false }
}
