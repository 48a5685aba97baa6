//! Assigns queued builds to runners: by priority class, then fairly between pipelines, then by age.
//! Also gives the reason why each remaining build waits.

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use swell_records::{
    build::{QueuedBuild, Resources, Runner},
    cluster::actor_failure::ActorFailure,
    pipeline::{Pipeline, scheduling::Priority},
};
use swell_values::{
    ids::{BuildId, PipelineName, RunnerName},
    units::{Millis, Timestamp},
};

/// Time in the queue after which a build is overdue. An overdue build is raised from background to
/// normal priority, goes before builds of its pipeline's default branch, and has resources reserved
/// for it. It never goes before a hotfix.
const OVERDUE_AFTER: Millis = Millis::from_secs(600);

/// Number of lost attempts after which a build waits for a runner that has not lost it yet. A
/// broken runner is always free, so it would otherwise get all of the build's attempts.
const LOSSES_BEFORE_WAITING: usize = 2;

/// Input of the scheduler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchedulerInput {
    /// Builds that wait for a runner, in any order.
    pub queue: Vec<QueuedBuild>,
    /// Each pipeline with a queued build.
    pub usage: BTreeMap<PipelineName, PipelineUsage>,
    /// Connected runners that are not drained.
    pub runners: Vec<RunnerCapacity>,
    /// The current time, according to the state's clock.
    pub at: Timestamp,
}

/// A runner, with the resources that it has left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunnerCapacity {
    pub runner: Arc<Runner>,
    /// Resources that no build is using.
    pub left: Resources,
}

impl RunnerCapacity {
    /// The capacity of a runner that has `left` resources unused. A runner that takes no further
    /// builds is given no free resources, so it counts as busy.
    pub fn new(runner: Arc<Runner>, left: Resources) -> Self {
        Self { left: if runner.takes_builds() { left } else { Resources::NONE }, runner }
    }
}

/// A pipeline, with the number of its running builds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PipelineUsage {
    pub pipeline: Arc<Pipeline>,
    pub running: u32,
}

/// Reason why a build waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BuildWait {
    /// No runner is connected, or all connected runners are drained.
    NoRunner,
    /// No connected, undrained runner has the labels that the pipeline asks for.
    Labels { asked: BTreeMap<String, String> },
    /// Only the runner that the build avoids is free.
    OtherRunner { avoided: RunnerName },
    /// Every free runner has already lost an attempt of this build. The build waits for a busy
    /// runner that has not.
    UntriedRunner { lost_by: BTreeSet<RunnerName> },
    /// The content store is at its high water mark.
    ContentFull,
    /// No runner is large enough for the build, even when idle.
    TooLarge {
        asked: Resources,
        /// The highest CPU and the highest memory among the runners. The two values may come from
        /// different runners.
        largest: Resources,
    },
    /// Every runner that is large enough is busy.
    Busy {
        /// Number of builds ahead of this one that are also waiting for a free runner.
        ahead: usize,
    },
    /// The pipeline runs as many builds as its concurrency allows.
    Concurrency { running: u32 },
    /// The scheduler is about to assign the build to this runner.
    Assignment { runner: RunnerName },
    /// The runner has not acknowledged the attempt yet.
    Acknowledgement { runner: RunnerName },
    /// The runner is stopping the canceled attempt.
    Stopping { runner: RunnerName },
    /// Every attempt was lost to an infrastructure failure. A person must retry the build.
    Person,
    /// The actor of the build, or the scheduler, keeps failing.
    ActorFailing { failure: ActorFailure },
}

impl BuildWait {
    /// The stable code.
    pub const fn code(&self) -> &'static str {
        match self {
            BuildWait::NoRunner => "no-runner",
            BuildWait::Labels { .. } => "no-matching-runner",
            BuildWait::OtherRunner { .. } => "other-runner",
            BuildWait::UntriedRunner { .. } => "untried-runner",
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
    /// Pipeline and resources of each build that would start now if there were more runners.
    pub demand: Vec<(PipelineName, Resources)>,
}

impl SchedulerInput {
    /// Decides which builds are assigned now, and what the others wait for.
    ///
    /// Takes O(n log n + r m) time for r runners and n queued builds. Here m counts the builds that
    /// need a search of the runners: those that are assigned, reserve resources, avoid a runner,
    /// suit no runner, or are the first to wait with their labels and size.
    pub fn schedule(&self) -> Schedule {
        // Each pipeline has its own queue, and the queues are ordered by whose turn it is. The loop
        // takes one build from the first queue, and then sorts that queue in again. An assignment
        // changes the pipeline's turn, so one sorted list of all builds would not do: a pipeline
        // that queued a hundred builds would take every runner.
        //
        // A build that has to wait does not stop the loop. A smaller one behind it may fit, and
        // every build needs its reason for waiting.
        let mut free = self.runners.clone();
        let mut schedule = Schedule::default();
        let mut ahead = 0;
        let mut queues: BTreeMap<Turn, PipelineQueue<'_>> = self
            .queues()
            .into_values()
            .filter_map(|waiting| Some((waiting.turn()?, waiting)))
            .collect();

        // Combinations of labels and size for which no runner has capacity. Free resources only
        // shrink during this loop, so the same holds for later builds.
        let mut without_capacity = BTreeSet::new();
        let mut largest_by_labels = BTreeMap::new();
        while let Some((_, mut waiting)) = queues.pop_first() {
            let Some((priority, queued)) = waiting.builds.pop_front() else { continue };
            let pipeline = waiting.pipeline;
            let running = waiting.running;

            // Letting smaller builds pass has a price: they could take all resources as these
            // become free, and starve a large build. So a hotfix or an overdue build claims what is
            // free on its best runner, although that is not enough yet. Each pipeline gets one such
            // claim, or its backlog would keep all runners idle.
            let reserves =
                !waiting.has_reserved && (priority == Priority::Hotfix || self.is_overdue(queued));
            let labels = &pipeline.scheduling.runner_labels;
            let largest = *largest_by_labels
                .entry(labels)
                .or_insert_with(|| largest_selected(&free, pipeline));
            let needed = fitted(queued.resources, largest);
            let asked = (labels, needed.cpu_millis, needed.memory);
            let is_plain = !reserves && queued.avoided.is_none();

            // Most builds in a long queue wait for their pipeline's concurrency or for capacity.
            // Skip the search for a runner in those cases.
            let placed = if running >= pipeline.concurrency {
                Err(BuildWait::Concurrency { running })
            } else if is_plain && without_capacity.contains(&asked) {
                Err(BuildWait::Busy { ahead })
            } else {
                place(&mut free, pipeline, queued, needed, reserves, ahead)
            };

            if is_plain && matches!(placed, Err(BuildWait::Busy { .. })) {
                without_capacity.insert(asked);
            }
            match placed {
                Ok(runner) => {
                    waiting.running += 1;
                    schedule.assign.push((queued.build, runner));
                }
                Err(wait) => {
                    if matches!(
                        wait,
                        BuildWait::Busy { .. }
                            | BuildWait::OtherRunner { .. }
                            | BuildWait::UntriedRunner { .. }
                    ) {
                        waiting.has_reserved |= reserves;
                        ahead += 1;
                    }

                    // The demand tells a pool how many runners to start. More runners would not
                    // help a build that its pipeline's concurrency holds back. Later builds of the
                    // pipeline may still be assigned, so the demand is cut once more at the end of
                    // its queue.
                    if running + (waiting.demand.len() as u32) < pipeline.concurrency {
                        waiting.demand.push((pipeline.name.clone(), needed));
                    }
                    schedule.waits.insert(queued.build, wait);
                }
            }

            if let Some(turn) = waiting.turn() {
                queues.insert(turn, waiting);
            } else {
                waiting
                    .demand
                    .truncate(pipeline.concurrency.saturating_sub(waiting.running) as usize);
                schedule.demand.extend(waiting.demand);
            }
        }
        schedule
    }

    fn is_overdue(&self, queued: &QueuedBuild) -> bool {
        queued.queued_at.plus(OVERDUE_AFTER) <= self.at
    }

    fn queues(&self) -> BTreeMap<&PipelineName, PipelineQueue<'_>> {
        let mut queues: BTreeMap<_, _> =
            self.usage.iter().map(|(name, usage)| (name, PipelineQueue::new(usage))).collect();
        for (pipeline, at) in self.runners.iter().flat_map(|capacity| &capacity.runner.recent) {
            queues
                .entry(pipeline)
                .and_modify(|waiting| waiting.served_at = waiting.served_at.max(*at));
        }
        for queued in &self.queue {
            let Some(waiting) = queues.get_mut(&queued.pipeline) else { continue };
            let highest = if queued.is_repetition { Priority::Normal } else { Priority::Hotfix };
            let lowest =
                if self.is_overdue(queued) { Priority::Normal } else { Priority::Background };
            waiting.builds.push_back((
                waiting.pipeline.scheduling.priority(&queued.git_ref).clamp(highest, lowest),
                queued,
            ));
        }

        for waiting in queues.values_mut() {
            waiting.builds.make_contiguous().sort_by_key(|(priority, queued)| {
                (
                    *priority,
                    !self.is_overdue(queued),
                    !queued.is_of_default_branch,
                    queued.queued_at,
                    queued.build,
                )
            });
        }
        queues
    }
}

/// How well a runner suits a build. Higher is better, and fields are compared in declaration order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The build fits now, and is not a scheduled or verification build, which would rather wait
    /// for a better runner.
    fits_in_a_hurry: bool,
    is_not_avoided: bool,
    has_not_lost_it: bool,
    fits: bool,
    /// When the runner last built this pipeline. A recent build means that it has the pipeline's
    /// mirror and caches. Also None if the build does not fit.
    last_built: Option<Timestamp>,
    free_cpu_millis: u32,
}

/// Subtracts a build's resources from the runner with the highest [`Rank`]. If `reserves` is set,
/// the build claims that runner's free resources even when they are not enough yet.
fn place(
    free: &mut [RunnerCapacity],
    pipeline: &Pipeline,
    queued: &QueuedBuild,
    asked: Resources,
    reserves: bool,
    ahead: usize,
) -> Result<RunnerName, BuildWait> {
    let suits = |runner: &Runner| {
        runner.resources.holds(asked) && pipeline.scheduling.selects(&runner.labels)
    };

    // A runner that lost this build may be broken, or the build may have brought it down. At first
    // such a runner only ranks lower. After repeated losses the build waits for a runner that it
    // has not tried, so that one bad runner cannot use up all of its attempts. If no other runner
    // suits, it tries the same ones again instead of waiting forever.
    let has_lost = |runner: &Runner| queued.lost_by.contains(&runner.name);
    let needs_untried = queued.lost_by.len() >= LOSSES_BEFORE_WAITING
        && free.iter().any(|capacity| suits(&capacity.runner) && !has_lost(&capacity.runner));
    let is_candidate = |runner: &Runner| suits(runner) && !(needs_untried && has_lost(runner));

    let best =
        free.iter_mut().filter(|capacity| is_candidate(&capacity.runner)).max_by_key(|capacity| {
            let fits = capacity.left.holds(asked);
            Rank {
                fits_in_a_hurry: fits && !queued.is_repetition,
                is_not_avoided: queued.avoided.as_ref() != Some(&capacity.runner.name),
                has_not_lost_it: !has_lost(&capacity.runner),
                fits,
                last_built: if fits {
                    capacity.runner.recent.get(&pipeline.name).copied()
                } else {
                    None
                },
                free_cpu_millis: capacity.left.cpu_millis,
            }
        });

    // The best runner need not have room now. A scheduled or verification build prefers a busy
    // runner to one that it should avoid, and a reservation is made on a runner without room. A
    // runner for a single build has nothing left once it has that build, however large it is.
    let Some(best) = best else { return Err(why_none_suits(free, pipeline, queued.resources)) };
    let fits = best.left.holds(asked);
    if fits || reserves {
        best.left = if fits && best.runner.once.is_some() {
            Resources::NONE
        } else {
            best.left.less(asked)
        };
    }

    if fits {
        return Ok(best.runner.name.clone());
    }

    // The build waits. If a suitable runner has room all the same, "the runners are busy" would be
    // a lie, so the reason says why that runner was passed over.
    let idle = free.iter().filter(|capacity| suits(&capacity.runner) && capacity.left.holds(asked));
    Err(match idle.max_by_key(|capacity| is_candidate(&capacity.runner)) {
        None => BuildWait::Busy { ahead },
        Some(idle) if is_candidate(&idle.runner) => {
            BuildWait::OtherRunner { avoided: idle.runner.name.clone() }
        }
        Some(_) => BuildWait::UntriedRunner { lost_by: queued.lost_by.iter().cloned().collect() },
    })
}

/// What a build needs where no runner is larger than `largest`. A build that asks for at most the
/// default memory runs with less, because it would otherwise never start on a small machine.
fn fitted(asked: Resources, largest: Option<Resources>) -> Resources {
    let Some(largest) = largest else { return asked };
    if asked.memory > swell_pipeline_file::Build::default().memory {
        return asked;
    }
    Resources { memory: asked.memory.min(largest.memory), ..asked }
}

/// The highest CPU and the highest memory among the runners that have the pipeline's labels.
fn largest_selected(runners: &[RunnerCapacity], pipeline: &Pipeline) -> Option<Resources> {
    let selected =
        runners.iter().filter(|capacity| pipeline.scheduling.selects(&capacity.runner.labels));
    selected.map(|capacity| capacity.runner.resources).reduce(|one, other| Resources {
        cpu_millis: one.cpu_millis.max(other.cpu_millis),
        memory: one.memory.max(other.memory),
    })
}

fn why_none_suits(runners: &[RunnerCapacity], pipeline: &Pipeline, asked: Resources) -> BuildWait {
    match largest_selected(runners, pipeline) {
        Some(largest) => BuildWait::TooLarge { asked, largest },
        None if pipeline.scheduling.runner_labels.is_empty() => BuildWait::NoRunner,
        None => BuildWait::Labels { asked: pipeline.scheduling.runner_labels.clone() },
    }
}

/// The sort key that orders pipelines, lowest first. It consists of the priority class of the
/// pipeline's first build, the number of its running builds, the time since which it has waited
/// without an assignment, and the first build's id.
type Turn = (Priority, u32, Timestamp, BuildId);

/// The queued builds of one pipeline, in the order in which they are served.
struct PipelineQueue<'a> {
    pipeline: &'a Pipeline,
    running: u32,
    /// Time of the pipeline's last assignment, according to the runners' records.
    served_at: Timestamp,
    /// The pipeline's part of [`Schedule::demand`]. It is truncated if later assignments use up the
    /// pipeline's concurrency.
    demand: Vec<(PipelineName, Resources)>,
    /// Whether resources are reserved for one of the pipeline's builds. Only one build per pipeline
    /// may delay other builds in this way.
    has_reserved: bool,
    builds: VecDeque<(Priority, &'a QueuedBuild)>,
}

impl<'a> PipelineQueue<'a> {
    fn new(PipelineUsage { pipeline, running }: &'a PipelineUsage) -> Self {
        Self {
            pipeline,
            running: *running,
            served_at: Timestamp(0),
            demand: Vec::new(),
            has_reserved: false,
            builds: VecDeque::new(),
        }
    }

    fn turn(&self) -> Option<Turn> {
        let (priority, first) = self.builds.front()?;
        Some((*priority, self.running, first.queued_at.max(self.served_at), first.build))
    }
}
