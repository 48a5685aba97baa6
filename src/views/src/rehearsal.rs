//! What needs the state to be said about rehearsals: before one, after one, and to an approver.

use swell_api::rollout::rehearsal::RehearsalView;
use swell_records::{
    clone::{CloneRejection, Obstacle},
    data::Volume,
    rejection::Rejection,
    release::Release,
    remedy::{Remedy, Step},
    rollout::{Deployment, EndReason, RolloutByPipeline, RolloutHead, accessories_of},
    tables::{ReadTables, Scan, TablesError, key},
    task::TaskHistory,
};
use swell_values::ids::{DeploymentId, EnvironmentName};

/// How many of a pipeline's newest rollouts are searched for the rehearsals of a release.
const SEARCHED_MAX: usize = 100;

/// Says whether a deploy of `release` would be rehearsed. None if it has no migration to run, or
/// no release runs yet.
pub(crate) fn announcement<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
) -> Result<Option<String>, TablesError> {
    let id = DeploymentId::new(&release.id.pipeline, environment);
    let migrations = TaskHistory::load(tables, &id.pipeline, environment)?.migrations;
    let has_run = migrations.iter().any(|it| it.build == release.build && !it.is_undone);
    let has_migration = release.file.deploy_to(environment).before.is_some();
    if !has_migration || has_run || Deployment::load(tables, &id)?.stable.is_none() {
        return Ok(None);
    }

    let mut volumes = Volume::of(tables, &id)?;
    for accessory in accessories_of(tables, &id)? {
        volumes.extend(Volume::of(tables, &accessory.id())?);
    }
    Ok(Some(if volumes.iter().any(|volume| volume.is_in_use) {
        "the migration is rehearsed first, on a copy of the data; that may stop the deploy, or \
         replace this plan by a switch"
            .to_owned()
    } else {
        format!("the migration will not be rehearsed, because {}", Obstacle::DataElsewhere)
    }))
}

/// What a person can do after its rehearsal has stopped `rollout`, until another one follows.
pub(crate) fn remedies_after_stop<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
) -> Result<Vec<Remedy>, TablesError> {
    let Some(EndReason::Rejected(rejection)) = &rollout.end_reason else { return Ok(Vec::new()) };
    let Rejection::Clone(rejection) = &**rejection else { return Ok(Vec::new()) };
    let CloneRejection::Failed { deployment, release, .. } = (**rejection).clone() else {
        return Ok(Vec::new());
    };

    let now = Deployment::load(tables, &deployment)?;
    let is_last = now.history.first().is_none_or(|last| last.rollout <= rollout.id);
    if !is_last || now.open_rollouts().next().is_some() {
        return Ok(Vec::new());
    }
    Ok(vec![Step::PushFix.into(), Remedy::DeployUnrehearsed { deployment, release }])
}

/// The rehearsal of `rollout`, and the newest one of its release in each other environment.
/// Whoever sees a rollout sees all rollouts of its pipeline.
pub(crate) fn of_release<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
) -> Result<Vec<RehearsalView>, TablesError> {
    let mut all = Vec::from_iter(RehearsalView::of(rollout));
    let newest = Scan::prefix(key(rollout.pipeline.as_str())).backwards();
    for listed in tables.scan::<RolloutByPipeline>(&newest, SEARCHED_MAX)? {
        if all.iter().all(|known| known.environment != listed.environment.as_str())
            && let Some(other) = tables.get::<RolloutHead>(&key(listed.rollout.0))?
            && other.release == rollout.release
        {
            all.extend(RehearsalView::of(&other).filter(|it| it.plan.is_some()));
        }
    }
    Ok(all)
}
