//! Refuses what is not safe for a detached deployment, and asks the questions of its first deploy.

use swell_records::{
    cluster::Cluster,
    command::Action,
    fleet::{
        EnvironmentAction, FleetAction, ObservedTargets, TargetByName, is_member, lost_of, members,
        observation::Observation,
    },
    pipeline::PipelineAction,
    rejection::RuleError,
    release::{Release, release_key},
    restore::{Consent, Detachment, MigrationChoice, Restore, RestoreRejection},
    rollout::{
        Deployment, Purpose, RolloutAction, deployed::deployments_in, deployment_key,
        deployments_with_accessories,
    },
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
    task::{TaskAction, TaskHistory},
};
use swell_values::ids::{
    DeploymentId, EnvironmentName, PipelineName, ReleaseId, TargetName, TaskId,
};

use super::{attach::detach, data::check_data_located};
use crate::{
    authorization::access::{Permission, Resource, Rights},
    context::Context,
    workload::{
        placement,
        precedence::{self, Activity},
        secret::{
            access::Granted,
            versions::{self, Pins},
        },
        task,
    },
};

/// Refuses an action that needs to know what a detached deployment should run.
pub(crate) fn check_action<T: ReadTables>(tables: &T, action: &Action) -> Result<(), RuleError> {
    match action {
        Action::Task(TaskAction::Request { environment, pipeline, .. }) => {
            check_attached(tables, environment, pipeline)
        }
        Action::Rollout(RolloutAction::Reconfigure { environment, release, .. }) => {
            check_attached(tables, environment, &release.pipeline)
        }
        Action::Rollout(RolloutAction::Create {
            environment,
            release,
            purpose: Purpose::Rollback,
            ..
        }) => {
            let id = DeploymentId::new(&release.pipeline, environment);
            precedence::check(&Deployment::load(tables, &id)?, Activity::Rollback)
        }
        Action::Environment(EnvironmentAction::Undeploy { name, pipeline, .. }) => {
            let deployment: Option<Deployment> = tables.get(&deployment_key(name, pipeline))?;
            let detached = deployment.filter(Deployment::is_detached);
            match detached {
                Some(detached) => check_conflicts(tables, &detached),
                None => Ok(()),
            }
        }
        Action::Pipeline(PipelineAction::Rename { to, .. }) => {
            check_unused(deployments_with_accessories(tables, to)?)
        }
        Action::Environment(EnvironmentAction::Rename { to, .. }) => {
            check_unused(deployments_in(tables, to)?)
        }
        Action::Fleet(FleetAction::Drain { name, .. }) => check_drain(tables, name),
        _ => Ok(()),
    }
}

/// Refuses a detached deployment.
///
/// # Errors
/// When the deployment is detached, or state cannot be read.
pub fn check_attached<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
    pipeline: &PipelineName,
) -> Result<(), RuleError> {
    match tables.get::<Deployment>(&deployment_key(environment, pipeline))? {
        Some(deployment) if deployment.is_detached() => Err(detached(&deployment)),
        _ => Ok(()),
    }
}

/// Whether a run was created before a restore. Its agent lets it finish even if the state does not
/// have it open, because it may be a migration.
pub fn is_earlier_task<T: ReadTables>(tables: &T, id: TaskId) -> Result<bool, TablesError> {
    let Some(restore) = Restore::load(tables)? else { return Ok(false) };
    Ok(!(restore.first_task..=Cluster::load(tables)?.last_task).contains(&id.0))
}

/// Refuses to rename something to a name under which the fleet runs one of `deployments`.
fn check_unused(deployments: Vec<Deployment>) -> Result<(), RuleError> {
    match deployments.iter().find(|one| one.is_detached()) {
        Some(one) => Err(detached(one)),
        None => Ok(()),
    }
}

/// Refuses to drain a target whose instances nothing could replace.
fn check_drain<T: ReadTables>(tables: &T, name: &TargetName) -> Result<(), RuleError> {
    let Some(restore) = Restore::load(tables)? else { return Ok(()) };
    let Some(TargetByName { index, .. }) = tables.get(&key(name.as_str()))? else { return Ok(()) };

    let deployments: Vec<Deployment> = tables.scan(&Scan::all(), SCAN_RECORDS_MAX)?;
    for deployment in deployments.iter().filter(|deployment| deployment.is_detached()) {
        let may_keep =
            !restore.surveyed.contains(index) && is_member(tables, &deployment.environment, index)?;
        if may_keep || deployment.keeps(index) {
            return Err(detached(deployment));
        }
    }
    Ok(())
}

/// Whether the fleet may run the deployment without the state's knowledge. That includes one that
/// was never deployed, as long as a member of its environment has not reported. A lost member
/// matters only if it could hold data of `release`.
fn is_uncertain<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &Release,
) -> Result<bool, TablesError> {
    if deployment.is_in_use() {
        return Ok(deployment.is_detached());
    }
    let Some(restore) = Restore::load(tables)? else { return Ok(false) };

    let mut silent = members(tables, &deployment.environment)? - restore.surveyed;
    if release.file.service.values().all(|service| service.data.is_empty()) {
        silent -= lost_of(tables, &silent)?;
    }
    Ok(!silent.is_empty())
}

/// Refuses an automatic deploy that could replace something of which the state does not know.
pub(crate) fn check_automatic<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &Release,
) -> Result<(), RuleError> {
    if deployment.is_detached() {
        return Err(detached(deployment));
    }
    if is_uncertain(tables, deployment, release)? {
        return Err(RestoreRejection::Unreported(deployment.environment.clone()).into());
    }
    if is_migration_doubtful(tables, &deployment.environment, release)? {
        return Err(migration_undecided(&deployment.environment, release));
    }
    Ok(())
}

/// Checks a person's deploy that may be the first after a restore, and records the answers.
pub(crate) fn admit_deploy<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
    release: &ReleaseId,
    consent: Consent,
) -> Result<(), RuleError> {
    let Some(restore) = Restore::load(context.tables)? else { return Ok(()) };
    let mut deployment = context.deployment(environment, &release.pipeline)?;
    let release = context.release(release)?;
    if !is_uncertain(context.tables, &deployment, &release)? {
        return settle_migration(context, &deployment, &release, consent.migration);
    }
    if !deployment.is_detached() {
        detach(context, &mut deployment, Detachment::default())?;
    }
    let detachment = deployment.detached.clone().unwrap_or_default();

    if consent != Consent::default() {
        check_may_answer(context, &deployment)?;
    }
    if !consent.allows_older {
        check_not_older(context.tables, &restore, &deployment, &detachment, &release)?;
    }
    check_conflicts(context.tables, &deployment)?;
    if !consent.allows_empty_data {
        check_data_located(context.tables, &deployment, &release)?;
    }

    check_secrets(context.tables, &deployment, &detachment, &release)?;
    settle_migration(context, &deployment, &release, consent.migration)?;
    context.put_deployment(&mut deployment)
}

fn check_may_answer<T: Tables>(
    context: &Context<'_, T>,
    deployment: &Deployment,
) -> Result<(), RuleError> {
    let rights = Rights::load(context.tables, &context.principal)?;
    rights.check(context.tables, Permission::Attach, &Resource::Deployment(deployment.id()))
}

/// Refuses a release that would get an older version of a secret than the targets have.
fn check_secrets<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    detachment: &Detachment,
    release: &Release,
) -> Result<(), RuleError> {
    let decided =
        versions::decide(tables, release, &deployment.environment, Some(deployment), Pins::new())?;
    let Some((_, granted)) = decided else { return Ok(()) };
    for Granted { id, version } in granted {
        if detachment.lost_secrets.get(&id.name).is_some_and(|lost| version.created_at < *lost) {
            return Err(RestoreRejection::StaleSecret { name: id, version: version.number }.into());
        }
    }
    Ok(())
}

/// Refuses code that is older than the fleet's. The backup's code is suspect, even if it was built
/// again, as long as a target has a lost release or has not reported.
fn check_not_older<T: ReadTables>(
    tables: &T,
    restore: &Restore,
    deployment: &Deployment,
    detachment: &Detachment,
    release: &Release,
) -> Result<(), RuleError> {
    if release.id.number < detachment.newest_release {
        let running = ReleaseId { number: detachment.newest_release, ..release.id.clone() };
        return Err(RestoreRejection::Older { release: release.id.clone(), running }.into());
    }

    let recorded: Option<Release> = match &detachment.stable {
        Some(stable) => tables.get(&release_key(stable))?,
        None => None,
    };
    // The number of an accessory's release does not show how old its definition is.
    let is_from_backup = release.id.pipeline.is_accessory()
        || release.id.number < restore.first_release
        || recorded.is_some_and(|recorded| recorded.commit == release.commit);
    let has_silent = !members(tables, &deployment.environment)?.is_subset(&restore.surveyed);
    if is_from_backup && (has_silent || detachment.has_lost_release) {
        return Err(RestoreRejection::MaybeOlder(release.id.clone()).into());
    }
    Ok(())
}

fn check_conflicts<T: ReadTables>(tables: &T, deployment: &Deployment) -> Result<(), RuleError> {
    let conflicts = placement::data_conflicts(tables, &deployment.as_recorded())?;
    let Some(conflict) = conflicts.into_iter().next() else { return Ok(()) };
    let service = conflict.service;
    Err(RestoreRejection::DataConflict { deployment: deployment.id(), service }.into())
}

/// Asks about a migration that may have run before the restore, and records the answer.
fn settle_migration<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &Deployment,
    release: &Release,
    choice: Option<MigrationChoice>,
) -> Result<(), RuleError> {
    // An answer holds only for the deploy that it was given for.
    if deployment.rollout.is_none() {
        task::lifecycle::forget_skipped_migrations(context, &deployment.id())?;
    }
    let environment = &deployment.environment;
    if !is_migration_doubtful(context.tables, environment, release)? {
        return Ok(());
    }

    let choice = choice.ok_or_else(|| migration_undecided(environment, release))?;
    check_may_answer(context, deployment)?;
    match choice {
        MigrationChoice::Run => Ok(()),
        MigrationChoice::Skip => task::lifecycle::skip_migration(context, release, environment),
    }
}

/// Whether `release` would run a migration that may have run before the restore. Targets that run
/// what the backup says do not rule that out, because a rollback undoes no migration.
fn is_migration_doubtful<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
    release: &Release,
) -> Result<bool, TablesError> {
    Ok(task::lifecycle::needs_migration(tables, release, environment)?
        && TaskHistory::load(tables, &release.id.pipeline, environment)?.may_lack_migrations)
}

fn migration_undecided(environment: &EnvironmentName, release: &Release) -> RuleError {
    let task = release.file.deploy_to(environment).before.clone().unwrap_or_default();
    RestoreRejection::Migration { release: release.id.clone(), task }.into()
}

fn detached(deployment: &Deployment) -> RuleError {
    RestoreRejection::Detached(deployment.id()).into()
}

/// Whether a restored state still holds reports from before the restore.
pub fn has_stale_reports<T: ReadTables>(tables: &T) -> Result<bool, TablesError> {
    Ok(!tables.scan::<Observation>(&Scan::all(), 1)?.is_empty()
        || !tables.scan::<ObservedTargets>(&Scan::all(), 1)?.is_empty())
}
