//! The attempts that are assigned to a runner. They are the runner's desired state, and they limit
//! what it may read and report on.

use swell_records::{
    build::{Build, LiveAttempt},
    pipeline::{Pipeline, Source},
    registry::Registries,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_values::ids::{RepositoryName, RunnerName};
use swell_wire::build::assignment::{Assignment, AttemptKey};

use crate::authorization::ownership;

/// Reads the assignments of `runner`, ordered by build.
pub fn assignments<T: ReadTables>(
    tables: &T,
    runner: &RunnerName,
) -> Result<Vec<Assignment>, TablesError> {
    let mut all = Vec::new();
    for live in tables.scan::<LiveAttempt>(&Scan::prefix(key(runner.as_str())), SCAN_RECORDS_MAX)? {
        let Some(build) = tables.get::<Build>(&key(live.build.0))? else { continue };
        let Some(pipeline) = tables.get::<Pipeline>(&key(build.pipeline.as_str()))? else {
            continue;
        };
        all.push(Assignment {
            build,
            attempt: live.attempt,
            allowed_sources: ownership::sources_of(tables, &pipeline)?,
            package_hosts: Registries::load(tables)?.package_hosts,
            source: pipeline.source,
            access: pipeline.access,
            file: pipeline.file,
        });
    }
    Ok(all)
}

/// Reads the build of an attempt. None unless the attempt is live and assigned to `runner`.
pub fn assigned_build<T: ReadTables>(
    tables: &T,
    runner: &RunnerName,
    (build, attempt): AttemptKey,
) -> Result<Option<Build>, TablesError> {
    let build: Option<Build> = tables.get(&key(build.0))?;
    Ok(build.filter(|build| {
        build.live_attempt().is_some_and(|live| live.number == attempt && live.runner == *runner)
    }))
}

/// Whether `runner` may fetch a hosted repository. The runner needs a live attempt that builds from
/// the repository or is allowed to use it as a submodule.
pub fn may_fetch<T: ReadTables>(
    tables: &T,
    runner: &RunnerName,
    repository: &RepositoryName,
) -> Result<bool, TablesError> {
    let reads = |assigned: &Assignment| {
        matches!(&assigned.source, Source::Hosted(name) if name == repository)
            || (assigned.access.submodule_repositories.contains(repository)
                && !assigned.build.is_of_fork())
    };
    Ok(assignments(tables, runner)?.iter().any(reads))
}

/// The runners that may have to start or stop an attempt now that `build` has changed. Mere
/// progress of an attempt affects no runner.
pub fn affected_runners(build: &Build) -> impl Iterator<Item = &RunnerName> {
    let is_progress =
        !build.cancel_requested && build.live_attempt().is_some_and(|live| live.acknowledged);
    let attempts: &[_] = if is_progress { &[] } else { &build.attempts };
    attempts.iter().map(|attempt| &attempt.runner)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::{build::BuildAction, command::Command};
    use swell_values::{
        principal::{Principal, Role},
        testing::name,
    };

    use super::*;
    use crate::testing::{FILE, World, lost};

    #[test]
    fn runner_is_affected_whenever_its_assignments_change() {
        let (mut world, _) = World::with_fleet(1, FILE);
        let build = world.request(1);
        let mut apply = |action: BuildAction| {
            world.ok(action);
            let is_affected =
                affected_runners(&world.get(key(build.0))).any(|runner| runner.as_str() == "r1");
            let assigned = assignments(&world.tables, &name("r1")).unwrap();
            (
                is_affected,
                assigned
                    .iter()
                    .map(|one| (one.attempt, one.build.cancel_requested))
                    .collect::<Vec<_>>(),
            )
        };

        assert_eq!(
            apply(BuildAction::Assign { build, runner: name("r1") }),
            (true, vec![(1, false)])
        );
        assert_eq!(
            apply(BuildAction::EndAttempt { build, attempt: 1, end: lost(), log: None }),
            (true, vec![])
        );
        assert_eq!(
            apply(BuildAction::Assign { build, runner: name("r1") }),
            (true, vec![(2, false)])
        );
        assert_eq!(
            apply(BuildAction::Acknowledge { build, attempt: 2, unisolated: None }),
            (false, vec![(2, false)])
        );
        assert_eq!(apply(BuildAction::Cancel { build, why: None }), (true, vec![(2, true)]));
    }

    #[test]
    fn attempt_is_changed_by_no_runner_but_its_own() {
        let (mut world, _) = World::with_fleet(1, FILE);
        let build = world.request(1);
        world.ok(BuildAction::Assign { build, runner: name("r1") });
        let has = |runner, attempt| {
            assigned_build(&world.tables, &name(runner), (build, attempt)).unwrap().is_some()
        };
        assert!(has("r1", 1) && !has("r1", 2) && !has("r2", 1));

        let end =
            world.command(BuildAction::EndAttempt { build, attempt: 1, end: lost(), log: None });
        let by = |runner: &str| Command {
            principal: Principal::new(Role::Runner, runner),
            ..end.clone()
        };
        assert_eq!(world.propose(by("r2")).unwrap_err().code(), "stale_attempt");
        world.propose(by("r1")).unwrap();
    }
}
