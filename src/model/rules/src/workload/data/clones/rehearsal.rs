//! Decides whether the migration of a deploy is rehearsed, makes the clone for that, and records
//! the outcome in the rollout.

use swell_records::{
    build::Build,
    clone::{
        ClonePurpose, CloneRejection, ClonedData, ClonedVolume, DataClone, Findings, Obstacle,
        Rehearsal, RehearsalOutcome, RehearsalPlan,
    },
    data::Volume,
    event::{DataKey, EventKind},
    fleet::{Environment, members, outdated::OutdatedMachines},
    gate::Gate,
    notification::REHEARSE_ONLY,
    rejection::RuleError,
    release::Release,
    rollout::{BlockReason, Deployment, DeploymentByPipeline, RolloutHead},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::ReleaseId,
    subject::Subject,
    units::{ByteSize, Millis},
};

use super::{
    record, sources,
    verdict::{self, Circumstances},
};
use crate::{
    context::{Context, Draft},
    workload::{
        data::{
            comparison::names_outside_database,
            plan::{holds_schema, is_sql},
            volumes::{read_release, volumes_for},
        },
        outage,
        task::lifecycle::{needs_migration, task_of_gate},
    },
};

/// The longest time for which a deploy waits for its rehearsal.
pub(super) const TIME_LIMIT: Millis = Millis::from_secs(900);
/// The longest time for which a clone waits for its build. Its data gets older meanwhile.
const PREPARED_FOR: Millis = Millis::from_secs(1800);
/// More data than this could hardly be restored and migrated within the time limit.
const DATA_MAX: ByteSize = ByteSize(20 << 30);
/// The most other clones on the target of a rehearsal.
const OTHERS_MAX: usize = 2;

/// What a deploy needs from its rehearsal before it starts.
pub(crate) enum Need {
    Nothing,
    /// It has to begin, or to end the rollout that only rehearses.
    Step,
    Wait(BlockReason),
}

/// Reads what the deploy `rollout` of `release` needs.
///
/// # Errors
/// When the rehearsal has stopped the release.
pub(crate) fn need<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    release: &Release,
) -> Result<Need, RuleError> {
    let application = Deployment::load(tables, &rollout.deployment_id())?;
    let Some(rehearsal) = current(rollout, &application) else {
        let is_wanted = rollout.clearance.only_rehearses
            || plain_obstacle(tables, rollout, release, &application)?.is_none();
        return Ok(if is_wanted { Need::Step } else { Need::Nothing });
    };
    Ok(match &rehearsal.outcome {
        None => Need::Wait(BlockReason::Rehearsal),
        Some(it) if it.plan == RehearsalPlan::Stop && is_enforced(Check::RehearsalStops) => {
            let deployment = application.id();
            let release = release.id.clone();
            return Err(CloneRejection::Failed { rollout: rollout.id, deployment, release }.into());
        }
        Some(_) if rollout.clearance.only_rehearses => Need::Step,
        Some(it) if it.needs_person() => Need::Wait(BlockReason::RehearsalDoubts),
        Some(_) => Need::Nothing,
    })
}

/// The rehearsal of `rollout`, unless another release has been deployed since it began. A person's
/// wish to skip it holds whatever runs.
pub(crate) fn current<'r>(
    rollout: &'r RolloutHead,
    application: &Deployment,
) -> Option<&'r Rehearsal> {
    let rehearsal = rollout.clearance.rehearsal.as_deref()?;
    let mut obstacles = rehearsal.outcome.iter().flat_map(|it| &it.findings.obstacles);
    let is_skipped = obstacles.any(|obstacle| matches!(obstacle, Obstacle::Skipped { .. }));
    (is_skipped || rehearsal.against == application.stable).then_some(rehearsal)
}

/// Why the deploy cannot be rehearsed, as far as that needs no attempt.
fn plain_obstacle<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    release: &Release,
    application: &Deployment,
) -> Result<Option<Obstacle>, TablesError> {
    if !needs_migration(tables, release, &rollout.environment)? {
        return Ok(Some(Obstacle::NoMigration));
    }
    if application.stable.is_none() || application.is_detached() {
        return Ok(Some(Obstacle::NothingRuns));
    }
    if let Some(skipped) = rollout.clearance.bakes_skipped.clone() {
        let why = skipped.why.unwrap_or_default();
        return Ok(Some(Obstacle::Skipped { by: skipped.by, why }));
    }
    Ok(used_volumes(tables, application)?.is_empty().then_some(Obstacle::DataElsewhere))
}

/// Says in a deploy that starts without a rehearsal why it had none, if it has a migration.
pub(crate) fn note_omission<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &mut RolloutHead,
    release: &Release,
) -> Result<(), RuleError> {
    let application = Deployment::load(context.tables, &rollout.deployment_id())?;
    if current(rollout, &application).is_some() {
        return Ok(());
    }
    rollout.clearance.rehearsal = None;
    match plain_obstacle(context.tables, rollout, release, &application)? {
        None | Some(Obstacle::NoMigration | Obstacle::NothingRuns) => Ok(()),
        Some(obstacle) => conclude(context, rollout, Findings::none(obstacle), 0),
    }
}

/// Begins the rehearsal of `rollout`, or records why it has none. The caller stores the rollout.
pub(crate) fn begin<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &mut RolloutHead,
) -> Result<(), RuleError> {
    let application = Deployment::load(context.tables, &rollout.deployment_id())?;
    let release = context.release(&rollout.release)?;
    rollout.clearance.rehearsal = None;
    let made = match plain_obstacle(context.tables, rollout, &release, &application)? {
        Some(obstacle) => Err(obstacle),
        None => clone_for(context, &application, &release)?,
    };
    let mut clone = match made {
        Ok(clone) => clone,
        Err(obstacle) => return conclude(context, rollout, Findings::none(obstacle), 0),
    };

    clone.purpose = ClonePurpose::Rehearsal(Some(rollout.id));
    clone.expires_at = context.steady.plus(TIME_LIMIT);
    clone.revision = context.index;
    context.tables.put(&clone)?;
    event(context, rollout, EventKind::RolloutRehearsalStarted)
        .data(DataKey::Target, &clone.target.name);
    rollout.clearance.rehearsal = Some(Box::new(Rehearsal {
        against: application.stable,
        target: Some(clone.target),
        began_at: context.at,
        outcome: None,
    }));
    Ok(())
}

/// The clone that was prepared during the build, or else a new one.
fn clone_for<T: Tables>(
    context: &mut Context<'_, T>,
    application: &Deployment,
    release: &Release,
) -> Result<Result<DataClone, Obstacle>, RuleError> {
    if outage::is_failing(context.tables, application)? {
        return Ok(Err(Obstacle::Outage));
    }
    for clone in DataClone::of(context.tables, &application.id())? {
        if clone.purpose == ClonePurpose::Rehearsal(None)
            && clone.build == Some(release.build)
            && !is_outdated(context.tables, &clone, application)?
        {
            return Ok(Ok(clone));
        }
    }
    new_clone(context, application, release, OTHERS_MAX)
}

/// Prepares a clone for each environment to which `build` will probably bring a migration. The
/// running release's file decides, because the new release does not exist yet.
pub(crate) fn prepare<T: Tables>(
    context: &mut Context<'_, T>,
    build: &Build,
) -> Result<(), RuleError> {
    let Some(branch) = build.branch() else { return Ok(()) };
    let deployed = Scan::prefix(key(build.pipeline.as_str()));
    for one in context.tables.scan::<DeploymentByPipeline>(&deployed, SCAN_RECORDS_MAX)? {
        let application = context.deployment(&one.environment, &build.pipeline)?;
        let Some(stable) = read_release(context.tables, application.stable.as_ref())? else {
            continue;
        };
        let deploy = stable.file.deploy_to(&one.environment);
        // An approval usually comes later than the clone would live.
        let is_likely = deploy.before.is_some()
            && !build.is_of_fork()
            && deploy.is_automatic_for(branch)
            && application.hold.is_none()
            && application.open_rollouts().next().is_none()
            && !application.is_detached()
            && !context.environment(&one.environment)?.policy.protection.is_set();
        if is_likely && let Ok(clone) = new_clone(context, &application, &stable, 0)? {
            context.tables.put(&DataClone { build: Some(build.id), ..clone })?;
        }
    }
    Ok(())
}

/// A clone of the running release, for the migration of `release`. Asks for its snapshots.
fn new_clone<T: Tables>(
    context: &mut Context<'_, T>,
    application: &Deployment,
    release: &Release,
    others_max: usize,
) -> Result<Result<DataClone, Obstacle>, RuleError> {
    let volumes = used_volumes(context.tables, application)?;
    if !has_database(context.tables, application, release, &volumes)? {
        return Ok(Err(Obstacle::DataElsewhere));
    }
    // The rehearsal may choose a switch, which every target has to understand.
    let members = members(context.tables, &application.environment)?;
    if !members.is_disjoint(&OutdatedMachines::load(context.tables)?.targets) {
        return Ok(Err(Obstacle::NotUpgraded));
    }
    let cloned = match cloned_volumes(context.tables, &volumes)? {
        Ok(cloned) => cloned,
        Err(obstacle) => return Ok(Err(obstacle)),
    };
    let target = record::choose_target(context.tables, application, release, &volumes, others_max)?;
    let Some(target) = target else { return Ok(Err(Obstacle::NoTarget)) };

    let purpose = ClonePurpose::Rehearsal(None);
    let mut clone = record::new(context, &application.id(), purpose, target, PREPARED_FOR)?;
    clone.releases = releases_of(context.tables, application)?;
    clone.volumes = cloned;
    Ok(sources::advance(context, &mut clone)?.map(|()| clone))
}

fn releases_of<T: ReadTables>(
    tables: &T,
    application: &Deployment,
) -> Result<Vec<ReleaseId>, TablesError> {
    let mut releases = record::accessory_releases(tables, application)?;
    releases.extend(application.stable.clone());
    Ok(releases)
}

/// The volumes that a clone of `application` has. Of a service with several instances, that is the
/// one on which its tasks run.
pub(super) fn used_volumes<T: ReadTables>(
    tables: &T,
    application: &Deployment,
) -> Result<Vec<Volume>, TablesError> {
    let mut used: Vec<Volume> = Vec::new();
    for volume in volumes_for(tables, &application.id())?.into_iter().filter(|it| it.is_in_use) {
        let bound = application.placement.data.get(&volume.service);
        let is_first = bound.is_some_and(|data| data.order.first() == Some(&volume.home.index));
        let is_sibling =
            |it: &&mut Volume| it.deployment == volume.deployment && it.service == volume.service;
        match used.iter_mut().find(is_sibling) {
            Some(sibling) if is_first => *sibling = volume,
            Some(_) => {}
            None => used.push(volume),
        }
    }
    Ok(used)
}

/// Whether the migration of `release` may change one of `volumes`.
fn has_database<T: ReadTables>(
    tables: &T,
    application: &Deployment,
    release: &Release,
    volumes: &[Volume],
) -> Result<bool, RuleError> {
    for volume in volumes {
        let has_schema = volume.comparison.as_ref().is_some_and(|it| it.before.schema.is_some());
        if has_schema || unless_unused(is_sql(tables, volume))? {
            return Ok(true);
        }
    }
    let environment = &application.environment;
    let Some((_, task)) = task_of_gate(release, environment, Gate::Before) else {
        return Ok(false);
    };
    let task = release.file.task_as_service(&task, environment);
    Ok(!volumes.is_empty() && !names_outside_database(tables, release, environment, &task)?)
}

/// The answer about a volume, or false if no release uses it any more.
pub(super) fn unless_unused(answer: Result<bool, RuleError>) -> Result<bool, TablesError> {
    match answer {
        Err(RuleError::Tables(error)) => Err(error),
        answer => Ok(answer.unwrap_or(false)),
    }
}

/// The copies of `volumes`. The one with the schema has to be fresh. Uploads and caches may be
/// older, and start empty if they are large.
fn cloned_volumes<T: ReadTables>(
    tables: &T,
    volumes: &[Volume],
) -> Result<Result<Vec<ClonedVolume>, Obstacle>, RuleError> {
    let mut cloned = Vec::new();
    for volume in volumes {
        let holds_schema = unless_unused(holds_schema(tables, volume))?;
        let source = sources::newest(volume);
        let size = ByteSize(source.as_ref().map_or(0, |source| source.bytes));
        let data = match source {
            _ if holds_schema && volume.is_exempt => return Ok(Err(Obstacle::NoSnapshot)),
            _ if holds_schema && size > DATA_MAX => {
                return Ok(Err(Obstacle::TooMuchData { size, most: DATA_MAX }));
            }
            _ if holds_schema => ClonedData::Wanted,
            Some(source) if size.0 <= DATA_MAX.0 / 10 => ClonedData::Snapshot(source),
            _ => ClonedData::Empty,
        };
        cloned.push(ClonedVolume { volume: volume.volume_key(), holds_schema, data });
    }
    Ok(Ok(cloned))
}

/// Whether `clone` no longer shows what a migration of `application` would meet.
pub(super) fn is_outdated<T: ReadTables>(
    tables: &T,
    clone: &DataClone,
    application: &Deployment,
) -> Result<bool, TablesError> {
    Ok(application.transfer.is_some()
        || clone.releases != releases_of(tables, application)?
        || clone.last_migration != record::last_migration(tables, &application.id())?)
}

/// Ends the rehearsal of `rollout` with `findings`. The caller stores the rollout.
pub(crate) fn conclude<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &mut RolloutHead,
    findings: Findings,
    requests_per_minute: u64,
) -> Result<(), RuleError> {
    let is_protected = insists_on_canary(&context.environment(&rollout.environment)?);
    let circumstances = Circumstances { requests_per_minute, is_protected };
    let outcome = verdict::outcome(findings, circumstances, context.at);
    announce(context, rollout, &outcome);

    let against = Deployment::load(context.tables, &rollout.deployment_id())?.stable;
    let never_begun = Rehearsal { against, target: None, began_at: context.at, outcome: None };
    let rehearsal = rollout.clearance.rehearsal.get_or_insert(Box::new(never_begun));
    rehearsal.outcome = Some(outcome);
    Ok(())
}

fn insists_on_canary(Environment { policy, .. }: &Environment) -> bool {
    policy.protection.is_set() || policy.max_first_wave.is_some() || policy.min_bake.is_some()
}

fn announce<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &RolloutHead,
    outcome: &RehearsalOutcome,
) {
    let began_at = rollout.clearance.rehearsal.as_ref().map_or(outcome.at, |it| it.began_at);
    let plan = match outcome.plan {
        RehearsalPlan::Usual => "usual",
        RehearsalPlan::Switch => "switch",
        RehearsalPlan::Stop => "stop",
    };
    // Everybody who sees the pipeline reads events, so they quote no output.
    let obstacle = outcome.findings.obstacles.first().map(|obstacle| match obstacle {
        Obstacle::Other(_) => "the clone could not be made".to_owned(),
        obstacle => obstacle.to_string(),
    });
    let purpose = if rollout.clearance.only_rehearses { REHEARSE_ONLY } else { "deploy" };
    event(context, rollout, EventKind::RolloutRehearsed)
        .data(DataKey::Purpose, purpose)
        .data(DataKey::Verdict, plan)
        .data(DataKey::DurationMs, outcome.at.since(began_at).0)
        .why_given(obstacle.as_ref());
    if outcome.needs_person() && !rollout.clearance.only_rehearses {
        event(context, rollout, EventKind::RolloutPlanDoubted).data(DataKey::Verdict, plan);
    }
}

fn event<'c, T: Tables>(
    context: &'c mut Context<'_, T>,
    rollout: &RolloutHead,
    kind: EventKind,
) -> &'c mut Draft {
    context
        .event(Subject::Rollout(rollout.id), kind)
        .data(DataKey::Pipeline, &rollout.pipeline)
        .data(DataKey::Environment, &rollout.environment)
        .data(DataKey::Release, &rollout.release)
}
