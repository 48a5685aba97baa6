//! Applies commands on the fleet: targets that leave or are cordoned, the presence of their agents,
//! and their reports.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use swell_records::{
    event::{DataKey, EventKind},
    fleet::{
        Environment, FleetAction, Presence, Target, TargetByAddress, TargetByName, TargetState,
        attributes::{delete_target, put_target},
        chunk::{change_set, chunk_of},
        connected_of, existing_of, is_member, lost_of,
        observation::{Observation, TargetReports, observation_key},
        observed::ObservedBatch,
        target_state,
    },
    lifecycle::ReleaseNumbers,
    rejection::{Rejection, RuleError},
    rollout::Deployment,
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::{PipelineName, TargetName},
    subject::Subject,
};

use super::{
    drains,
    instance_events::InstanceEvents,
    interruptions::Interruptions,
    join_apply::{enter_environments, join},
    removed, runner_apply,
    target_steps::{by_address, change_lost, forget_reports, lease_ports},
};
use crate::{
    context::{Context, invalid, touch},
    control_plane::restore::survey::forget_stranger,
    network::gateway,
    rollout::apply,
    workload::{data_at_risk::RiskChanges, fence, placement::departures, port_leases},
};

/// The maximum number of reports in one command.
const REPORTS_MAX: usize = 10_000;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &FleetAction,
) -> Result<Subject, RuleError> {
    match action {
        FleetAction::Join { info } => join(context, info),
        FleetAction::Cordon { name, why } => cordon(context, name, Some(why.clone())),
        FleetAction::Uncordon { name } => cordon(context, name, None),
        FleetAction::Drain { name, why, allow_outage } => {
            drains::drain(context, name, why.as_ref(), *allow_outage)
        }
        FleetAction::Relabel { name, labels, allow_outage } => {
            drains::relabel(context, name, labels, *allow_outage)
        }
        FleetAction::Rename { name, to } => rename(context, name, to),
        FleetAction::Remove { name } => remove(context, name),
        FleetAction::Admit { name } => removed::admit(context, name),
        FleetAction::DeclareLost { targets } => declare_lost(context, targets),
        FleetAction::RecordSilence { targets } => {
            context.cluster.silent_targets = existing_of(context.tables, targets)?;
            Ok(Subject::Cluster)
        }
        FleetAction::RecordPresence { server, connected, disconnected } => {
            presence(context, *server, connected, disconnected)
        }
        FleetAction::RecordReports { targets } => report(context, targets),
        FleetAction::RegisterGateway { id, name, serves } => {
            gateway::register(context, id, name, serves)
        }
        FleetAction::RecordGatewayPresence { gateways, is_connected } => {
            gateway::record_presence(context, gateways, *is_connected)
        }
        FleetAction::ForgetGateways { gateways } => gateway::declare_lost(context, gateways),
        FleetAction::RemoveGateway { name } => gateway::remove(context, name),
        FleetAction::RegisterRunner { name, info } => runner_apply::register(context, name, info),
        FleetAction::EditRunner { name, labels, is_drained } => {
            runner_apply::edit(context, name, labels.as_ref(), *is_drained)
        }
        FleetAction::RecordVersion { machine, is_outdated } => {
            swell_records::fleet::outdated::record(context.tables, machine, *is_outdated)?;
            Ok(Subject::Cluster)
        }
        FleetAction::RemoveRunner { name } => runner_apply::remove(context, name),
    }
}

/// Records the agents that connected to a server or disconnected from it. Targets that connected
/// are no longer lost. Displaced targets are ignored until they have joined again.
fn presence<T: Tables>(
    context: &mut Context<'_, T>,
    server: u64,
    connected: &RoaringBitmap,
    disconnected: &RoaringBitmap,
) -> Result<Subject, RuleError> {
    let connected = &(connected - displaced_of(context.tables, connected)?);
    let gone = disconnected - connected;
    let change = change_set::<Presence, _>(context.tables, &server, connected, &gone)?;
    context
        .event(Subject::Cluster, EventKind::FleetPresenceChanged)
        .data(DataKey::Connected, change.added)
        .data(DataKey::Disconnected, change.removed);
    change_lost(context, &RoaringBitmap::new(), connected)?;
    Ok(Subject::Cluster)
}

/// The displaced targets among `targets`. A displaced target is always lost, so only the records of
/// lost targets are read.
fn displaced_of<T: ReadTables>(
    tables: &T,
    targets: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let mut displaced = RoaringBitmap::new();
    for index in lost_of(tables, targets)? {
        if tables.get::<Target>(&key(index))?.is_some_and(|target| target.is_displaced) {
            displaced.insert(index);
        }
    }
    Ok(displaced)
}

fn declare_lost<T: Tables>(
    context: &mut Context<'_, T>,
    targets: &RoaringBitmap,
) -> Result<Subject, RuleError> {
    let mut gone = targets.clone();
    if is_enforced(Check::ConnectedIsNotLost) {
        gone -= connected_of(context.tables, targets)?;
    }
    gone = existing_of(context.tables, &gone)?;
    change_lost(context, &gone, &RoaringBitmap::new())?;
    Ok(Subject::Cluster)
}

/// Removes a target with its port leases, reports and memberships. Its number is never reused.
/// Rejected while the target's agent is connected, because a drain stops its instances gracefully.
fn remove<T: Tables>(
    context: &mut Context<'_, T>,
    name: &TargetName,
) -> Result<Subject, RuleError> {
    let subject = Subject::Target(name.clone());
    // A machine that joined after the backup has no record in a restored cluster. If it is gone for
    // good, a person still has to be able to say so.
    let was_stranger = forget_stranger(context, name)?;
    if was_stranger && context.tables.get::<TargetByName>(&key(name.as_str()))?.is_none() {
        removed::bar(context, name, None)?;
        context.event(subject.clone(), EventKind::TargetRemoved);
        return Ok(subject);
    }

    let target = context.target(name)?;
    context.check_revision(&subject, target.revision)?;
    match target_state(context.tables, target.index)? {
        TargetState::Connected => return Err(Rejection::AgentConnected(subject).into()),
        TargetState::Disconnected if target.cordoned.is_none() => {
            return Err(Rejection::NotCordoned(subject).into());
        }
        TargetState::Disconnected | TargetState::Lost => {}
    }

    removed::bar(context, name, Some(target.index))?;
    fence::before_removal(context, &target)?;
    forget_reports(context, target.index)?;
    let none = RoaringBitmap::new();
    let only = RoaringBitmap::from([target.index]);
    port_leases::free_except(context.tables, target.index, &BTreeSet::new())?;
    for presence in context
        .tables
        .scan::<Presence>(&Scan::prefix(key(chunk_of(target.index))), SCAN_RECORDS_MAX)?
    {
        change_set::<Presence, _>(context.tables, &presence.server, &none, &only)?;
    }

    change_lost(context, &none, &only)?;
    context.tables.delete::<TargetByAddress>(&by_address(&target).key())?;
    context.tables.delete::<TargetByName>(&key(name.as_str()))?;
    delete_target(context.tables, target.index)?;
    drains::leave_at_once(context, target.index)?;
    context.cluster.target_count = context.cluster.target_count.saturating_sub(1);
    context.event(subject.clone(), EventKind::TargetRemoved);
    Ok(subject)
}

/// Renames a target. Rejected while its agent is connected, because the agent has the old name in
/// its configuration and its token.
fn rename<T: Tables>(
    context: &mut Context<'_, T>,
    name: &TargetName,
    to: &TargetName,
) -> Result<Subject, RuleError> {
    let mut target = context.target(name)?;
    let former = Subject::Target(name.clone());
    let subject = Subject::Target(to.clone());
    context.check_revision(&former, target.revision)?;
    if context.tables.get::<TargetByName>(&key(to.as_str()))?.is_some() {
        return Err(Rejection::Exists(subject).into());
    }
    if target_state(context.tables, target.index)? == TargetState::Connected {
        return Err(Rejection::AgentConnected(former).into());
    }

    removed::check_name(context, to)?;
    target.info.name = to.clone();
    target.revision = context.index;
    context.tables.put(&target)?;
    context.tables.delete::<TargetByName>(&key(name.as_str()))?;
    context.tables.put(&TargetByName { name: to.clone(), index: target.index })?;
    context.event(subject.clone(), EventKind::TargetRenamed).moved(name, to);
    Ok(subject)
}

fn cordon<T: Tables>(
    context: &mut Context<'_, T>,
    name: &TargetName,
    why: Option<String>,
) -> Result<Subject, RuleError> {
    let mut target = context.target(name)?;
    let subject = Subject::Target(name.clone());
    context.check_revision(&subject, target.revision)?;
    if why.is_none() && target.cordoned.is_none() {
        return Ok(subject);
    }

    match &why {
        Some(why) => context.event(subject.clone(), EventKind::TargetCordoned).why(why),
        None => context.event(subject.clone(), EventKind::TargetUncordoned),
    };

    let freed = why.is_none();
    let returns = freed && std::mem::take(&mut target.is_drained);
    target.keeps_traffic = false;
    target.cordoned = why;
    target.revision = context.index;
    put_target(context.tables, &target)?;
    if returns {
        enter_environments(context, &target, Some(&target.info))?;
    }

    for mut environment in context.tables.scan::<Environment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        if is_member(context.tables, &environment.name, target.index)? {
            touch(context, &mut environment)?;
            if freed {
                follow_again(context, &environment, &target)?;
                departures::settle(context, &environment.name)?;
            }
        }
    }
    Ok(subject)
}

/// Lets an uncordoned target follow the stable releases again, and leases their ports. If the
/// change would stop a release that the target serves, the target waits for its turn as a
/// straggler.
fn follow_again<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &Environment,
    target: &Target,
) -> Result<(), RuleError> {
    for mut deployment in context
        .tables
        .scan::<Deployment>(&Scan::prefix(key(environment.name.as_str())), SCAN_RECORDS_MAX)?
    {
        if apply::follow_again(context, &mut deployment, target.index)? {
            context.put_deployment(&mut deployment)?;
        }
    }
    lease_ports(context, std::slice::from_ref(&environment.name), target)
}

/// The removed or renamed pipelines that `targets` still report on. Such reports are not stored,
/// because nothing would ever delete them.
fn removed_pipelines<T: ReadTables>(
    tables: &T,
    targets: &[TargetReports],
) -> Result<BTreeSet<PipelineName>, TablesError> {
    let reported: BTreeSet<_> =
        targets.iter().flat_map(|target| &target.reports).map(|report| &report.pipeline).collect();
    let mut removed = BTreeSet::new();
    for pipeline in reported {
        if tables.get::<ReleaseNumbers>(&key(pipeline.owner().as_str()))?.is_some() {
            removed.insert(pipeline.clone());
        }
    }
    Ok(removed)
}

/// Stores the reports that are newer than the known ones, and counts them in the running rollouts.
/// Skips targets that have been removed or displaced in the meantime.
fn report<T: Tables>(
    context: &mut Context<'_, T>,
    targets: &[TargetReports],
) -> Result<Subject, RuleError> {
    if targets.iter().map(|target| target.reports.len()).sum::<usize>() > REPORTS_MAX {
        return Err(invalid("reports", format!("a batch can have at most {REPORTS_MAX} reports")));
    }
    if let Some(unknown) =
        targets.iter().find(|target| target.target >= context.cluster.next_target)
    {
        return Err(invalid("reports", format!("there is no target {}", unknown.target)));
    }

    let reporting: RoaringBitmap = targets.iter().map(|target| target.target).collect();
    let known =
        existing_of(context.tables, &reporting)? - displaced_of(context.tables, &reporting)?;
    let removed = removed_pipelines(context.tables, targets)?;
    let mut progress = apply::Progress::default();
    let mut observed = ObservedBatch::default();
    let mut events = InstanceEvents::default();
    let mut risks = RiskChanges::default();
    let mut answers = fence::Answers::default();
    let mut interruptions = Interruptions::default();
    for TargetReports { target, origin, reports } in
        targets.iter().filter(|target| known.contains(target.target))
    {
        for report in reports {
            if removed.contains(&report.pipeline) || report.environment.is_unnamed() {
                continue;
            }
            let known: Option<Observation> =
                context.tables.get(&observation_key(&report.deployment_id(), *target))?;
            if known.as_ref().is_some_and(|known| !origin.is_newer_than(&known.origin))
                && is_enforced(Check::ReportOrder)
            {
                continue;
            }

            let observation = Observation {
                target: *target,
                report: report.clone().bounded(),
                origin: origin.clone(),
                at: context.at,
            };
            context.tables.put(&observation)?;
            observed.observe(context.tables, &observation)?;
            risks.observe(known.as_ref(), &observation);
            answers.observe(&observation);

            let has_rebooted =
                known.as_ref().is_some_and(|known| observation.shows_reboot_since(known));
            if let Some(known) = &known {
                interruptions.observe(known, &observation);
            }
            progress.observe(context, &observation, has_rebooted)?;
            events.observe(context, known.as_ref().map(|known| &known.report), &observation)?;
        }
    }

    observed.save(context.tables)?;
    progress.save(context)?;
    risks.save(context.tables)?;
    answers.save(context.tables, context.at)?;
    interruptions.save(context)?;
    events.finish(context);
    Ok(Subject::Cluster)
}
