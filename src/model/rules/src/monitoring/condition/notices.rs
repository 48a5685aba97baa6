//! Finds the builds and rollouts that ended badly and still deserve a notice.

use swell_records::{
    build::{Build, BuildByPipeline},
    condition::ConditionKind,
    fleet::connected,
    health::HealthState,
    rollout::{Deployment, PastRollout, RolloutState},
    tables::{ReadTables, Scan, TablesError, key},
};
use swell_values::ids::{PipelineName, RolloutId};

use crate::monitoring::health::DeploymentHealth;

/// Number of a pipeline's newest builds that are searched for a build of the default branch.
const BUILDS_READ_MAX: usize = 20;

/// The last rollout of `deployment`, if it failed or was rolled back and no other rollout has begun
/// since. Canceled rollouts are skipped.
pub fn bad_end(deployment: &Deployment) -> Option<(ConditionKind, &PastRollout)> {
    if deployment.rollout.is_some() {
        return None;
    }
    let last = deployment.history.iter().find(|past| past.end != RolloutState::Canceled)?;
    match last.end {
        RolloutState::Failed => Some((ConditionKind::NeedsDecision, last)),
        RolloutState::RolledBack => Some((ConditionKind::RolledBack, last)),
        _ => None,
    }
}

/// Whether the failed rollout `id` still needs a person. It does not once a later rollout has
/// deployed a release, or once the targets are healthy on a stable release that may run.
pub fn needs_repair<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    id: RolloutId,
) -> Result<bool, TablesError> {
    let mut since_deploy =
        deployment.history.iter().take_while(|past| past.end != RolloutState::Deployed);
    if !since_deploy.any(|past| past.rollout == id) {
        return Ok(false);
    }
    if deployment.quarantine_of_stable().is_some() {
        return Ok(true);
    }

    let health = DeploymentHealth::of(tables, deployment, &connected(tables)?)?;
    Ok(health.state() != HealthState::Healthy)
}

/// The newest build of the default branch of `pipeline`, if it has failed.
pub fn failed_build<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Option<Build>, TablesError> {
    let newest: Vec<BuildByPipeline> =
        tables.scan(&Scan::prefix(key(pipeline.as_str())).backwards(), BUILDS_READ_MAX)?;
    let Some(oldest_failure) = newest.iter().rposition(|listed| listed.state.is_failure()) else {
        return Ok(None);
    };
    for listed in &newest[..=oldest_failure] {
        if let Some(build) =
            tables.get::<Build>(&key(listed.build.0))?.filter(|build| build.is_of_default_branch)
        {
            return Ok(build.state.is_failure().then_some(build));
        }
    }
    Ok(None)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::{build::BuildState, condition::kind::LISTED_FOR, rollout::Purpose};
    use swell_values::{ids::BuildId, testing::name, units::Timestamp};

    use super::*;
    use crate::testing::{FILE, World};

    #[test]
    fn failed_build_counts_until_the_default_branch_has_a_newer_one() {
        let (mut world, _) = World::with_fleet(1, FILE);
        let first = world.request(1);
        let requested: Build = world.get(key(first.0));
        let mut add = |number, is_of_default_branch, state| {
            let id = BuildId(number);
            let build = Build { id, is_of_default_branch, state, ..requested.clone() };
            world.put(&build);
            world.put(&BuildByPipeline { pipeline: build.pipeline, build: id, state });
            (id, failed_build(&world.tables, &name("shop")).unwrap().map(|build| build.id))
        };

        assert_eq!(add(1, false, BuildState::TestFailed).1, None);
        let (broken, found) = add(2, true, BuildState::TestFailed);
        assert_eq!(found, Some(broken));
        assert_eq!(add(3, false, BuildState::Passed).1, Some(broken));
        assert_eq!(add(4, true, BuildState::Building).1, None);
    }

    #[test]
    fn rollback_counts_for_a_day_or_until_the_next_rollout() {
        let (mut world, file) = World::with_fleet(1, FILE);
        world.deployed(1, &file);
        let mut deployment = world.deployment();
        assert_eq!(bad_end(&deployment), None);
        deployment.history[0].end = RolloutState::RolledBack;
        world.put(&deployment);
        assert_eq!(bad_end(&deployment), Some((ConditionKind::RolledBack, &deployment.history[0])));
        let release = world.release(2, &file);
        world.start(&release, Purpose::Deploy).unwrap();
        assert_eq!(bad_end(&world.deployment()), None);

        let is_current =
            |kind: ConditionKind, now| kind.is_current(Some(Timestamp(0)), Timestamp(now));
        assert!(
            is_current(ConditionKind::RolledBack, LISTED_FOR.0 - 1)
                && !is_current(ConditionKind::RolledBack, LISTED_FOR.0)
        );
        assert!(is_current(ConditionKind::NeedsDecision, LISTED_FOR.0));
    }
}
