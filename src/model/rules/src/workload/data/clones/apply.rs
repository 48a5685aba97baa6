//! Applies the commands on clones, and ends each clone that has expired or lost its purpose.

use std::collections::BTreeSet;

use swell_records::{
    build::Build,
    clone::{
        CloneAction, CloneKey, ClonePurpose, CloneRejection, CloneReport, ClonedData, ClonedVolume,
        DataClone, Findings, Obstacle, OpenRequest,
    },
    cluster::Cluster,
    data::{RestoreRequest, Source, Volume},
    event::{DataKey, EventKind},
    rejection::RuleError,
    rollout::{Deployment, RolloutHead, RolloutState},
    tables::{ReadTables, Record as _, Scan, Tables, TablesError, key},
    task::TaskRun,
};
use swell_values::{
    check::{Check, is_enforced},
    ids::{DeploymentId, RolloutId},
    subject::Subject,
    units::{Millis, Timestamp},
};

use super::{backups, record, rehearsal, sources};
use crate::{
    context::Context,
    workload::{
        data::{jobs, plan},
        outage,
        task::{self, decide::STARTED_WITHIN},
    },
};

/// The most clones of one application.
const CLONES_MAX: usize = 4;
/// The longest time for which a person's command may use a clone.
const INSPECTION_MAX: Millis = Millis::from_secs(86_400);

/// The commands that the clones of the whole cluster need at the wall-clock time `now`.
pub(crate) fn due<T: ReadTables>(
    tables: &T,
    now: Timestamp,
) -> Result<Vec<CloneAction>, TablesError> {
    // The cluster's time moves only with commands, so an idle cluster needs this one to notice.
    let steady = Cluster::load(tables)?.clock.now.max(now);
    let mut clones = Vec::new();
    tables.for_each(Scan::all(), |clone: DataClone| clones.push(clone))?;
    let mut due = BTreeSet::new();
    for clone in clones {
        if end_of(tables, &clone, steady)?.is_some() || sources::is_due(tables, &clone, now)? {
            due.insert(clone.key.deployment);
        }
    }
    Ok(due.into_iter().map(|deployment| CloneAction::Advance { deployment }).collect())
}

/// The command that begins a test of the backups of `deployment`, if one is due.
pub(crate) fn due_test<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    now: Timestamp,
) -> Result<Option<CloneAction>, TablesError> {
    if deployment.placement.data.is_empty()
        || !Volume::of(tables, &deployment.id())?.iter().any(|it| backups::is_due(it, now))
    {
        return Ok(None);
    }
    let application = Deployment::load(tables, &deployment.id().owner())?;
    let test = backups::wanted(tables, &application, now)?;
    Ok(test.map(|_| CloneAction::Advance { deployment: application.id() }))
}

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &CloneAction,
) -> Result<Subject, RuleError> {
    match action {
        CloneAction::Advance { deployment } => advance(context, deployment),
        CloneAction::Report { clone, report, requests_per_minute } => {
            on_report(context, clone, report, *requests_per_minute)
        }
        CloneAction::Open(request) => open(context, request),
    }
}

fn advance<T: Tables>(
    context: &mut Context<'_, T>,
    id: &DeploymentId,
) -> Result<Subject, RuleError> {
    follow(context, id)?;
    let application = Deployment::load(context.tables, id)?;
    if let Some(test) = backups::wanted(context.tables, &application, context.at)? {
        backups::begin(context, &application, test)?;
    }
    Ok(Subject::Environment(id.environment.clone()))
}

/// Brings the clones of an application into line with its state.
pub(crate) fn follow<T: Tables>(
    context: &mut Context<'_, T>,
    application: &DeploymentId,
) -> Result<(), RuleError> {
    for stored in DataClone::of(context.tables, application)? {
        let mut clone = stored.clone();
        let obstacle = match end_of(context.tables, &clone, context.steady)? {
            Some(obstacle) => Some(obstacle),
            None => sources::advance(context, &mut clone)?.err(),
        };
        match obstacle {
            Some(obstacle) => end(context, &clone, &CloneReport::Stopped(obstacle), 0)?,
            None if clone != stored => context.tables.put(&clone)?,
            None => {}
        }
    }
    Ok(())
}

/// Why `clone` has to end at the cluster's time `steady`. None if it may go on.
fn end_of<T: ReadTables>(
    tables: &T,
    clone: &DataClone,
    steady: Timestamp,
) -> Result<Option<Obstacle>, TablesError> {
    if steady > clone.expires_at && is_enforced(Check::ClonesExpire) {
        return Ok(Some(Obstacle::TimeLimit(match clone.purpose {
            ClonePurpose::Rehearsal(_) => rehearsal::TIME_LIMIT,
            ClonePurpose::BackupTest => backups::TIME_LIMIT,
            ClonePurpose::Inspection(_) => INSPECTION_MAX,
        })));
    }
    if jobs::is_gone(tables, clone.target.index)? {
        return Ok(Some(Obstacle::TargetLost(clone.target.name.clone())));
    }

    let application = Deployment::load(tables, &clone.key.deployment)?;
    let is_wanted = match clone.purpose {
        ClonePurpose::Inspection(run) => {
            tables.get::<TaskRun>(&key(run.0))?.is_some_and(|run| run.is_open())
        }
        _ if application.stable.is_none() || application.is_detached() => false,
        ClonePurpose::BackupTest => true,
        ClonePurpose::Rehearsal(_) if rehearsal::is_outdated(tables, clone, &application)? => false,
        ClonePurpose::Rehearsal(None) => awaits_deploy(tables, clone, &application)?,
        ClonePurpose::Rehearsal(Some(_)) if outage::is_failing(tables, &application)? => {
            return Ok(Some(Obstacle::Outage));
        }
        ClonePurpose::Rehearsal(Some(rollout)) => rehearsing(tables, rollout)?.is_some(),
    };
    Ok((!is_wanted).then_some(Obstacle::Outdated))
}

/// Whether the build for which `clone` was prepared still runs, or its deploy waits.
fn awaits_deploy<T: ReadTables>(
    tables: &T,
    clone: &DataClone,
    application: &Deployment,
) -> Result<bool, TablesError> {
    let build: Option<Build> = clone.build.map_or(Ok(None), |id| tables.get(&key(id.0)))?;
    let next: Option<RolloutHead> =
        application.next.map_or(Ok(None), |id| tables.get(&key(id.0)))?;
    Ok(build.is_some_and(|build| {
        let is_deployed = |next: RolloutHead| {
            Some(next.release) == build.release && next.clearance.rehearsal.is_none()
        };
        build.ended_at.is_none() || next.is_some_and(is_deployed)
    }))
}

/// The rollout `id`, if it waits for the outcome of its rehearsal.
fn rehearsing<T: ReadTables>(
    tables: &T,
    id: RolloutId,
) -> Result<Option<RolloutHead>, TablesError> {
    Ok(tables.get::<RolloutHead>(&key(id.0))?.filter(|rollout| {
        let is_running =
            rollout.clearance.rehearsal.as_ref().is_some_and(|it| it.outcome.is_none());
        rollout.state == RolloutState::Blocked && is_running
    }))
}

fn on_report<T: Tables>(
    context: &mut Context<'_, T>,
    key: &CloneKey,
    report: &CloneReport,
    requests_per_minute: u64,
) -> Result<Subject, RuleError> {
    let is_own = |clone: &DataClone| {
        clone.worker().is_some() && clone.target.name.as_str() == context.principal.name
    };
    let clone = DataClone::load(context.tables, key)?.filter(is_own);
    let clone = clone.ok_or(CloneRejection::NotWorker)?;
    let report = match (end_of(context.tables, &clone, context.steady)?, report) {
        (Some(obstacle @ Obstacle::Outdated), _) => CloneReport::Stopped(obstacle),
        (_, CloneReport::Stopped(obstacle)) => CloneReport::Stopped(obstacle.as_reported()),
        (_, report) => report.clone(),
    };
    end(context, &clone, &report, requests_per_minute)?;
    Ok(Subject::Environment(key.deployment.environment.clone()))
}

/// Deletes `clone`, and gives `report` to whatever waits for it.
fn end<T: Tables>(
    context: &mut Context<'_, T>,
    clone: &DataClone,
    report: &CloneReport,
    requests_per_minute: u64,
) -> Result<(), RuleError> {
    context.tables.delete::<DataClone>(&clone.key())?;
    let obstacle = match report {
        CloneReport::Stopped(obstacle) => obstacle.clone(),
        CloneReport::Broken { why, .. } => Obstacle::Other(why.clone()).as_reported(),
        _ => Obstacle::Other("its target has ended it".to_owned()),
    };
    match clone.purpose {
        ClonePurpose::BackupTest => backups::conclude(context, clone, report),
        ClonePurpose::Inspection(run) => {
            task::lifecycle::end_with_clone(context, run, obstacle.to_string())
        }
        ClonePurpose::Rehearsal(None) => Ok(()),
        ClonePurpose::Rehearsal(Some(id)) => {
            let Some(mut rollout) = rehearsing(context.tables, id)? else { return Ok(()) };
            match report {
                // The rollout's actor begins another one, on what runs now.
                CloneReport::Stopped(Obstacle::Outdated) if is_superseded(context, clone)? => {
                    rollout.clearance.rehearsal = None;
                }
                CloneReport::Rehearsed(findings) => {
                    let findings = findings.clone().bounded();
                    rehearsal::conclude(context, &mut rollout, findings, requests_per_minute)?;
                }
                _ => rehearsal::conclude(context, &mut rollout, Findings::none(obstacle), 0)?,
            }
            rollout.revision = context.index;
            Ok(context.tables.put(&rollout)?)
        }
    }
}

fn is_superseded<T: Tables>(
    context: &Context<'_, T>,
    clone: &DataClone,
) -> Result<bool, TablesError> {
    let application = Deployment::load(context.tables, &clone.key.deployment)?;
    rehearsal::is_outdated(context.tables, clone, &application)
}

/// The clone runs where the data is, so that no further target gets it.
fn open<T: Tables>(
    context: &mut Context<'_, T>,
    request: &OpenRequest,
) -> Result<Subject, RuleError> {
    let volume = plan::load(context.tables, &request.volume)?;
    let (release, _) = jobs::release_of(context.tables, &volume)?;
    jobs::check_ready(context.tables, &volume.home)?;
    let application = volume.deployment.owner();
    follow(context, &application)?;
    if DataClone::of(context.tables, &application)?.len() >= CLONES_MAX {
        return Err(CloneRejection::TooMany(application).into());
    }

    let source = source_at(context, &volume, request)?;
    jobs::event(context, &volume, EventKind::DataOpened).data(DataKey::Snapshot, source.snapshot);
    let id = record::next_id(context, &application)?;
    let home = volume.home.clone();
    let run = task::apply::request_in_clone(context, request, &volume.service, id, home.index)?;

    let lifetime = Millis(INSPECTION_MAX.0 + STARTED_WITHIN.0);
    let clone = record::new(context, &application, ClonePurpose::Inspection(run), home, lifetime)?;
    let data = ClonedData::Snapshot(source);
    let volumes = vec![ClonedVolume { volume: volume.volume_key(), holds_schema: false, data }];
    context.tables.put(&DataClone { releases: vec![release.id], volumes, ..clone })?;
    Ok(Subject::Task(run))
}

/// The data that a restore to the requested moment would bring back.
fn source_at<T: Tables>(
    context: &Context<'_, T>,
    volume: &Volume,
    request: &OpenRequest,
) -> Result<Source, RuleError> {
    let restore = RestoreRequest {
        volume: request.volume.clone(),
        moment: request.moment,
        to: None,
        allows_revoked_secrets: true,
        why: None,
    };
    let plan = plan::plan_restore(context.tables, &restore, context.at)?;
    let snapshot = volume.snapshot(plan.snapshot).ok_or(CloneRejection::NotWorker)?;
    Ok(Source::of(snapshot, plan.until))
}
