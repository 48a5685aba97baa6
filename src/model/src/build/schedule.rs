//! Assigns queued builds to runners, fairly between pipelines and then by age, and says why the others wait.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    actor_failure::ActorFailure,
    build::Resources,
    ids::{BuildId, PipelineName, RunnerName},
    units::Timestamp,
};

/// A build in the queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingBuild {
    pub build: BuildId,
    pub pipeline: PipelineName,
    /// Resources that a runner must have free for it.
    pub resources: Resources,
    pub queued_at: Timestamp,
    /// Whether it goes before the other builds of its pipeline.
    pub is_of_default_branch: bool,
}

/// A connected runner, with the resources that it has left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunnerCapacity {
    pub runner: RunnerName,
    /// Resources that it offers to builds.
    pub total: Resources,
    /// Resources that no build takes.
    pub left: Resources,
}

/// Running builds of a pipeline, and its limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PipelineUsage {
    pub running: u32,
    /// The pipeline's concurrency.
    pub concurrency: u32,
}

/// Reason why a build waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BuildWait {
    /// No runner is connected.
    NoRunner,
    /// The content store is at its high water mark.
    ContentFull,
    /// No runner is large enough, however long it waits.
    TooLarge {
        asked: Resources,
        /// The most CPU and the most memory of any runner, which may be two different ones.
        largest: Resources,
    },
    /// Every runner that is large enough is busy.
    Busy {
        /// Number of waiting builds that come before it.
        ahead: usize,
    },
    /// The pipeline runs as many builds as its concurrency allows.
    Concurrency { running: u32 },
    /// The scheduler is about to assign it to this runner.
    Assignment { runner: RunnerName },
    /// The runner has not acknowledged the attempt yet.
    Acknowledgement { runner: RunnerName },
    /// The runner is stopping the canceled attempt.
    Stopping { runner: RunnerName },
    /// The infrastructure failed every attempt: a person retries it.
    Person,
    /// The actor of the build, or the scheduler, keeps failing.
    ActorFailing { failure: ActorFailure },
}

impl BuildWait {
    /// The stable code.
    pub const fn code(&self) -> &'static str {
        match self {
            BuildWait::NoRunner => "no-runner",
            BuildWait::ContentFull => "content-full",
            BuildWait::TooLarge { .. } => "too-large",
            BuildWait::Busy { .. } => "runners-busy",
            BuildWait::Concurrency { .. } => "concurrency",
            BuildWait::Assignment { .. } => "assignment",
            BuildWait::Acknowledgement { .. } => "acknowledgement",
            BuildWait::Stopping { .. } => "cancellation",
            BuildWait::Person => "exhausted",
            BuildWait::ActorFailing { .. } => "actor-failing",
        }
    }
}

/// Decision of the scheduler.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Schedule {
    /// Builds to assign now, with their runners.
    pub assign: Vec<(BuildId, RunnerName)>,
    /// Reason why each of the other builds waits.
    pub waits: BTreeMap<BuildId, BuildWait>,
}

/// Assigns queued builds to runners. The pipeline with the fewest running builds comes first, and of its builds the oldest, those of
/// the default branch before others. A build goes to the runner with the most free CPU among those that have room for it.
/// Takes O(n log n + r m) time for r runners and n queued builds, of which m do not wait for their pipeline's concurrency.
pub fn schedule(queue: &[PendingBuild], runners: &[RunnerCapacity], usage: &BTreeMap<PipelineName, PipelineUsage>) -> Schedule {
    let mut free = runners.to_vec();
    let mut schedule = Schedule::default();
    let mut queues: BTreeMap<Priority, PipelineQueue> = PipelineQueue::of_each_pipeline(queue, usage)
        .into_iter()
        .filter_map(|waiting| Some((waiting.priority()?, waiting)))
        .collect();
    while let Some((_, mut waiting)) = queues.pop_first() {
        let Some(queued) = waiting.builds.pop_front() else { continue };
        let PipelineUsage { running, concurrency } = waiting.usage;
        // Most of a long queue may wait for its pipeline: no runner is looked for then.
        let runner = if running < concurrency {
            let large_enough = free.iter_mut().filter(|runner| runner.left.holds(queued.resources));
            large_enough.max_by_key(|runner| runner.left.cpu_millis)
        } else {
            None
        };
        match runner {
            Some(runner) => {
                runner.left = runner.left.less(queued.resources);
                waiting.usage.running += 1;
                schedule.assign.push((queued.build, runner.runner.clone()));
            }
            None => {
                let waits = match runners {
                    _ if running >= concurrency => BuildWait::Concurrency { running },
                    [] => BuildWait::NoRunner,
                    runners if !runners.iter().any(|runner| runner.total.holds(queued.resources)) => {
                        BuildWait::TooLarge { asked: queued.resources, largest: largest(runners) }
                    }
                    _ => BuildWait::Busy { ahead: schedule.waits.len() },
                };
                schedule.waits.insert(queued.build, waits);
            }
        }
        queues.extend(waiting.priority().map(|priority| (priority, waiting)));
    }
    schedule
}

fn largest(runners: &[RunnerCapacity]) -> Resources {
    let cpu_millis = runners.iter().map(|runner| runner.total.cpu_millis).max().unwrap_or(0);
    let memory = runners.iter().map(|runner| runner.total.memory).max().unwrap_or_default();
    Resources { cpu_millis, memory }
}

/// Priority of a pipeline's first queued build, lowest first: running builds of the pipeline, then the build's age, then its number.
type Priority = (u32, Timestamp, BuildId);

/// The queued builds of one pipeline: those of the default branch, then the others, each oldest first.
struct PipelineQueue<'a> {
    usage: PipelineUsage,
    builds: VecDeque<&'a PendingBuild>,
}

impl<'a> PipelineQueue<'a> {
    fn of_each_pipeline(queue: &'a [PendingBuild], usage: &BTreeMap<PipelineName, PipelineUsage>) -> Vec<Self> {
        let mut queue: Vec<&PendingBuild> = queue.iter().collect();
        queue.sort_by_key(|queued| (!queued.is_of_default_branch, queued.queued_at, queued.build));
        let mut queues: BTreeMap<&PipelineName, Self> = BTreeMap::new();
        for queued in queue {
            let none = PipelineUsage { running: 0, concurrency: 1 };
            let usage = usage.get(&queued.pipeline).copied().unwrap_or(none);
            queues.entry(&queued.pipeline).or_insert_with(|| Self { usage, builds: VecDeque::new() }).builds.push_back(queued);
        }
        queues.into_values().collect()
    }

    fn priority(&self) -> Option<Priority> {
        self.builds.front().map(|queued| (self.usage.running, queued.queued_at, queued.build))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::units::ByteSize;

    fn queued(build: u64, pipeline: &str, cpu_millis: u32, at: u64) -> PendingBuild {
        let resources = Resources { cpu_millis, memory: ByteSize(1) };
        PendingBuild {
            build: BuildId(build),
            pipeline: pipeline.parse().unwrap(),
            resources,
            queued_at: Timestamp(at),
            is_of_default_branch: false,
        }
    }

    fn runner(name: &str, cpu_millis: u32) -> RunnerCapacity {
        let total = Resources { cpu_millis, memory: ByteSize(100) };
        RunnerCapacity { runner: name.parse().unwrap(), total, left: total }
    }

    fn usage(concurrency: u32) -> BTreeMap<PipelineName, PipelineUsage> {
        ["a", "b"].into_iter().map(|name| (name.parse().unwrap(), PipelineUsage { running: 0, concurrency })).collect()
    }

    #[test]
    fn pipelines_take_turns_and_their_oldest_build_goes_first() {
        let queue = [queued(1, "a", 1000, 1), queued(2, "a", 1000, 2), queued(3, "b", 1000, 3)];
        let assigned: Vec<_> =
            schedule(&queue, &[runner("r", 2000)], &usage(2)).assign.into_iter().map(|(build, _)| build.0).collect();
        assert_eq!(assigned, [1, 3]);
    }

    #[test]
    fn waiting_build_has_a_reason() {
        let queue = [queued(1, "a", 1000, 1), queued(2, "a", 1000, 2), queued(3, "b", 9000, 3), queued(4, "b", 1000, 4)];
        let waits = schedule(&queue, &[runner("r", 1000)], &usage(1)).waits;
        assert_eq!(waits[&BuildId(2)], BuildWait::Concurrency { running: 1 });
        assert!(matches!(waits[&BuildId(3)], BuildWait::TooLarge { .. }));
        assert!(matches!(waits[&BuildId(4)], BuildWait::Busy { .. }));
        assert_eq!(schedule(&queue[..1], &[], &usage(1)).waits[&BuildId(1)], BuildWait::NoRunner);
    }

    proptest! {
        #[test]
        fn schedule_keeps_to_every_runners_resources_and_every_pipelines_concurrency(
            builds in proptest::collection::vec((0usize..2, 1u32..4000, 0u64..10), 0..20),
            rooms in proptest::collection::vec(1u32..8000, 0..4),
            concurrency in 1u32..4,
        ) {
            let queue: Vec<_> = builds.iter().enumerate()
                .map(|(i, (pipeline, cpu, at))| queued(i as u64, ["a", "b"][*pipeline], *cpu, *at)).collect();
            let runners: Vec<_> = rooms.iter().enumerate().map(|(i, cpu)| runner(&format!("r{i}"), *cpu)).collect();
            let schedule = schedule(&queue, &runners, &usage(concurrency));
            prop_assert_eq!(schedule.assign.len() + schedule.waits.len(), queue.len());
            for runner in &runners {
                let used: u32 = schedule.assign.iter().filter(|(_, name)| *name == runner.runner)
                    .map(|(build, _)| queue[build.0 as usize].resources.cpu_millis).sum();
                prop_assert!(used <= runner.total.cpu_millis);
            }
            for pipeline in ["a", "b"] {
                let running = schedule.assign.iter().filter(|(build, _)| queue[build.0 as usize].pipeline.as_str() == pipeline).count();
                prop_assert!(running as u32 <= concurrency);
            }
        }
    }
}
