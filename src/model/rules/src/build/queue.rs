//! Reads the scheduler's input from state, and derives what each build waits for.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use swell_records::{
    build::{Build, BuildState, PipelineLoad, QueuedBuild, Resources, Runner, RunnerLoad},
    cluster::{
        Cluster, Level,
        actor_failure::{ActorFailure, actor_failure_key},
    },
    pipeline::Pipeline,
    release::Release,
    tables::{ReadTables, Scan, TablesError, key},
};
use swell_values::{
    ids::{BuildId, PipelineName, RunnerName},
    subject::Subject,
};

use super::schedule::{BuildWait, PipelineUsage, RunnerCapacity, SchedulerInput};

/// Reads the scheduler's input from state. The caller supplies the `connected` runners, because
/// state does not record connections.
pub fn scheduler_input<T: ReadTables>(
    tables: &T,
    connected: &BTreeSet<RunnerName>,
) -> Result<SchedulerInput, TablesError> {
    let mut queue = Vec::new();
    let mut usage = BTreeMap::new();
    let mut runners = Vec::new();
    tables.for_each(Scan::all(), |queued: QueuedBuild| queue.push(queued))?;
    for name in queue.iter().map(|queued| &queued.pipeline).collect::<BTreeSet<_>>() {
        let Some(pipeline) = tables.get::<Pipeline>(&key(name.as_str()))? else { continue };
        let running = tables.get(&key(name.as_str()))?.map_or(0, |load: PipelineLoad| load.running);
        usage.insert(name.clone(), PipelineUsage { pipeline: Arc::new(pipeline), running });
    }

    for name in connected {
        let Some(runner) =
            tables.get::<Runner>(&key(name.as_str()))?.filter(|runner| !runner.is_drained)
        else {
            continue;
        };
        let load: Option<RunnerLoad> = tables.get(&key(name.as_str()))?;
        let left = load.map_or(runner.resources, |load| runner.resources.less(load.resources));
        runners.push(RunnerCapacity::new(Arc::new(runner), left));
    }
    Ok(SchedulerInput { queue, usage, runners, at: Cluster::load(tables)?.clock.now })
}

/// The resources that the pipeline's newest release requested. They serve as the estimate for a
/// build whose pipeline file has not been read yet.
pub fn expected_resources<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Resources, TablesError> {
    let newest: Vec<Release> = tables.scan(&Scan::prefix(key(pipeline.as_str())).backwards(), 1)?;
    Ok(Resources::asked_by(
        &newest.into_iter().next().map(|release| release.file.build).unwrap_or_default(),
    ))
}

/// Whether all builds must wait because the content store has no room for their artifacts.
pub fn is_queue_held<T: ReadTables>(tables: &T) -> Result<bool, TablesError> {
    Ok(Cluster::load(tables)?.content_level == Level::High)
}

/// The queue as people and autoscalers see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueStatus {
    pub waits: BTreeMap<BuildId, BuildWait>,
    /// Resources of each build that would start now if there were more runners.
    pub demand: Vec<Resources>,
    /// Connected runners that are not drained.
    pub runners: Vec<RunnerCapacity>,
}

/// Returns what each queued build waits for, as the scheduler decides it.
pub fn queue_status<T: ReadTables>(
    tables: &T,
    connected: &BTreeSet<RunnerName>,
) -> Result<QueueStatus, TablesError> {
    let found = scheduler_input(tables, connected)?;
    if is_queue_held(tables)? {
        let waits =
            found.queue.iter().map(|queued| (queued.build, BuildWait::ContentFull)).collect();
        return Ok(QueueStatus { waits, demand: Vec::new(), runners: found.runners });
    }

    let scheduler: Option<ActorFailure> = tables.get(&actor_failure_key(&Subject::Scheduler))?;
    let decided = found.schedule();
    let assigned =
        decided.assign.into_iter().map(|(build, runner)| (build, BuildWait::Assignment { runner }));
    let mut waits: BTreeMap<BuildId, BuildWait> =
        decided.waits.into_iter().chain(assigned).collect();
    for (build, wait) in &mut waits {
        let own: Option<ActorFailure> = tables.get(&actor_failure_key(&Subject::Build(*build)))?;
        if let Some(failure) = scheduler.clone().or(own) {
            *wait = BuildWait::ActorFailing { failure };
        }
    }

    Ok(QueueStatus {
        waits,
        demand: decided.demand.into_iter().map(|(_, asked)| asked).collect(),
        runners: found.runners,
    })
}

/// Returns what `build` is waiting for. None while the build runs and after it has ended. `queued`
/// is the build's entry in [`QueueStatus::waits`].
pub fn wait_of(build: &Build, queued: Option<BuildWait>) -> Option<BuildWait> {
    if build.state == BuildState::Exhausted {
        return Some(BuildWait::Person);
    }
    match build.live_attempt() {
        Some(attempt) if build.cancel_requested => {
            Some(BuildWait::Stopping { runner: attempt.runner.clone() })
        }
        Some(attempt) if !attempt.acknowledged => {
            Some(BuildWait::Acknowledgement { runner: attempt.runner.clone() })
        }
        _ => queued,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::{build::BuildAction, command::ClusterAction, release::ArtifactAction};
    use swell_values::testing::name;

    use super::*;
    use crate::testing::{FILE, World};

    #[test]
    fn running_build_takes_its_resources_and_its_share() {
        let (mut world, _) = World::with_fleet(1, FILE);
        let first = world.request(1);
        let idle = scheduler_input(&world.tables, &[name("r1")].into()).unwrap();
        assert_eq!(idle.queue.iter().map(|queued| queued.build).collect::<Vec<_>>(), [first]);
        assert_eq!(idle.runners[0].left, idle.runners[0].runner.resources);

        world.ok(BuildAction::Assign { build: first, runner: name("r1") });
        let second = world.request(2);
        let busy = scheduler_input(&world.tables, &[name("r1")].into()).unwrap();
        assert_eq!(
            busy.runners[0].left,
            busy.runners[0].runner.resources.less(idle.queue[0].resources)
        );
        assert_eq!(busy.usage[&busy.queue[0].pipeline].running, 1);
        assert_eq!(busy.queue.iter().map(|queued| queued.build).collect::<Vec<_>>(), [second]);
    }

    #[test]
    fn runner_that_is_not_connected_is_assigned_nothing() {
        let (mut world, _) = World::with_fleet(1, FILE);
        let build = world.request(1);
        let apart = scheduler_input(&world.tables, &BTreeSet::new()).unwrap().schedule();
        assert!(apart.assign.is_empty() && apart.waits.contains_key(&build), "{apart:?}");
    }

    #[test]
    fn build_says_what_it_waits_for_from_the_queue_to_its_runner() {
        let (mut world, _) = World::with_fleet(1, FILE);
        let first = world.request(1);
        let runner = name::<RunnerName>("r1");
        assert_eq!(
            queue_status(&world.tables, &[name("r1")].into()).unwrap().waits[&first],
            BuildWait::Assignment { runner: runner.clone() }
        );

        world.ok(BuildAction::Assign { build: first, runner: runner.clone() });
        let second = world.request(2);
        let waits = queue_status(&world.tables, &[name("r1")].into()).unwrap().waits;
        assert_eq!(waits, BTreeMap::from([(second, BuildWait::Concurrency { running: 1 })]));

        let wait = |world: &World, build: BuildId| {
            let queued =
                queue_status(&world.tables, &[name("r1")].into()).unwrap().waits.remove(&build);
            wait_of(&world.get(key(build.0)), queued)
        };
        assert_eq!(
            wait(&world, first),
            Some(BuildWait::Acknowledgement { runner: runner.clone() })
        );

        world.ok(BuildAction::Acknowledge { build: first, attempt: 1, unisolated: None });
        assert_eq!(wait(&world, first), None);
        world.ok(BuildAction::Cancel { build: first, why: None });
        assert_eq!(wait(&world, first), Some(BuildWait::Stopping { runner }));
    }

    #[test]
    fn build_waits_for_its_failing_actor_and_for_the_failing_scheduler() {
        let (mut world, _) = World::with_fleet(1, FILE);
        let build = world.request(1);
        let failing = |subject: &Subject, why: Option<&str>| ClusterAction::RecordActorFailure {
            subject: subject.clone(),
            why: why.map(str::to_owned),
        };
        for subject in [Subject::Scheduler, Subject::Build(build)] {
            world.ok(failing(&subject, Some("it panics")));
            let wait =
                queue_status(&world.tables, &[name("r1")].into()).unwrap().waits.remove(&build);
            let Some(BuildWait::ActorFailing { failure }) = wait else { panic!("{wait:?}") };
            assert_eq!((&failure.subject, failure.why.as_str()), (&subject, "it panics"));
            world.ok(failing(&subject, None));
        }

        world.ok(failing(&Subject::Cluster, Some("its disk is full")));
        let waits = queue_status(&world.tables, &[name("r1")].into()).unwrap().waits;
        assert!(
            matches!(waits[&build], BuildWait::Assignment { .. }),
            "builds do not wait for other actors: {waits:?}"
        );
    }

    #[test]
    fn build_waits_and_asks_for_no_runner_only_while_the_content_store_is_full() {
        let (mut world, _) = World::with_fleet(0, FILE);
        let build = world.request(1);
        for (level, wait, demand) in
            [(Level::High, BuildWait::ContentFull, 0), (Level::Low, BuildWait::NoRunner, 1)]
        {
            world.ok(ArtifactAction::RecordLevel { level });
            let status = queue_status(&world.tables, &BTreeSet::new()).unwrap();
            assert_eq!((&status.waits[&build], status.demand.len()), (&wait, demand));
        }
    }

    #[test]
    fn build_is_expected_to_need_the_resources_of_the_newest_release() {
        let (mut world, mut file) = World::with_fleet(0, FILE);
        world.release(1, &file);
        file.build.memory.0 *= 2;
        world.release(2, &file);
        assert_eq!(
            expected_resources(&world.tables, &name("shop")).unwrap(),
            Resources::asked_by(&file.build)
        );
    }
}
