//! Indexes of open and queued builds, and of the load on pipelines and runners. They are updated
//! whenever a build is written, so that no rule has to scan all open builds.

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{BuildId, PipelineName, RunnerName},
    units::Timestamp,
};

use super::{Attempt, AttemptEnd, Build, BuildState, LossReason, Resources};
use crate::tables::{Key, Record, Table, Tables, TablesError, key};

/// A build that has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenBuild {
    pub build: BuildId,
    pub pipeline: PipelineName,
}

impl Record for OpenBuild {
    const TABLE: Table = Table::OpenBuilds;

    fn key(&self) -> Key {
        key(self.build.0)
    }
}

/// A build that waits for a runner. Sorted by the time at which it entered the queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedBuild {
    pub build: BuildId,
    pub pipeline: PipelineName,
    pub git_ref: String,
    /// Free resources that a runner needs to take the build.
    pub resources: Resources,
    /// Time at which the build last entered the queue.
    pub queued_at: Timestamp,
    pub is_of_default_branch: bool,
    /// The runner that gets the build only as a last resort. For a verification build, this is the
    /// runner that built the original artifact. Otherwise it is the runner that lost the last
    /// attempt.
    pub avoided: Option<RunnerName>,
    /// The runner of each lost attempt, oldest first. An attempt that ended only because it needed
    /// more resources does not count.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_by: Vec<RunnerName>,
    /// Whether the build is a scheduled or verification build, and so not urgent. Such a build is
    /// never a hotfix, and waits for a busy runner rather than using the avoided one.
    pub is_repetition: bool,
}

impl QueuedBuild {
    /// The queue entry of `build`. None unless the build is waiting for a runner.
    pub fn of(build: &Build) -> Option<Self> {
        if build.state != BuildState::Queued || build.live_attempt().is_some() {
            return None;
        }
        let is_lost = |attempt: &&Attempt| {
            !matches!(attempt.end, Some(AttemptEnd::Lost(LossReason::NeedsMore(_))))
        };
        let lost_by =
            build.attempts.iter().filter(is_lost).map(|attempt| attempt.runner.clone()).collect();
        let lost = build.attempts.last().filter(is_lost);
        let avoided = build
            .verification()
            .and_then(|first| first.runner.as_ref())
            .or(lost.map(|last| &last.runner))
            .cloned();
        let Build {
            id, pipeline, git_ref, resources, queued_at, is_of_default_branch, cause, ..
        } = build;
        let build = *id;
        let pipeline = pipeline.clone();
        let git_ref = git_ref.clone();

        Some(Self {
            build,
            pipeline,
            git_ref,
            resources: *resources,
            queued_at: *queued_at,
            is_of_default_branch: *is_of_default_branch,
            avoided,
            lost_by,
            is_repetition: cause.is_repetition(),
        })
    }
}

impl Record for QueuedBuild {
    const TABLE: Table = Table::QueuedBuilds;

    fn key(&self) -> Key {
        key(self.queued_at.0).then(self.build.0)
    }
}

/// Index of queued builds by ref.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedByRef {
    pub pipeline: PipelineName,
    pub git_ref: String,
    pub build: BuildId,
}

impl Record for QueuedByRef {
    const TABLE: Table = Table::QueuedByRef;

    fn key(&self) -> Key {
        queued_by_ref_prefix(&self.pipeline, &self.git_ref).then(self.build.0)
    }
}

/// The prefix of the keys of one ref's queued builds.
pub fn queued_by_ref_prefix(pipeline: &PipelineName, git_ref: &str) -> Key {
    key(pipeline.as_str()).then(git_ref)
}

/// Index of builds by pipeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildByPipeline {
    pub pipeline: PipelineName,
    pub build: BuildId,
    pub state: BuildState,
}

impl BuildByPipeline {
    fn of(build: &Build) -> Self {
        Self { pipeline: build.pipeline.clone(), build: build.id, state: build.state }
    }
}

impl Record for BuildByPipeline {
    const TABLE: Table = Table::BuildsByPipeline;

    fn key(&self) -> Key {
        key(self.pipeline.as_str()).then(self.build.0)
    }
}

/// Number of builds in one non-terminal state. There is no record when the count is zero.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildCount {
    pub state: BuildState,
    pub count: u64,
}

impl Record for BuildCount {
    const TABLE: Table = Table::BuildCounts;

    fn key(&self) -> Key {
        key(self.state.name())
    }
}

/// Number of open builds of a pipeline. There is no record when the count is zero.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PipelineLoad {
    pub pipeline: PipelineName,
    /// Builds that have not ended.
    pub open: u32,
    /// Builds with a live attempt; never more than the pipeline's concurrency.
    pub running: u32,
}

impl Record for PipelineLoad {
    const TABLE: Table = Table::PipelineLoads;

    fn key(&self) -> Key {
        key(self.pipeline.as_str())
    }
}

/// Index of live attempts by runner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveAttempt {
    pub runner: RunnerName,
    pub build: BuildId,
    /// The attempt's number, from 1.
    pub attempt: u32,
    /// Resources that the attempt reserves on the runner.
    pub resources: Resources,
}

impl LiveAttempt {
    fn of(build: &Build) -> Option<Self> {
        let attempt = build.live_attempt()?;
        Some(Self {
            runner: attempt.runner.clone(),
            build: build.id,
            attempt: attempt.number,
            resources: build.resources,
        })
    }
}

impl Record for LiveAttempt {
    const TABLE: Table = Table::LiveAttempts;

    fn key(&self) -> Key {
        key(self.runner.as_str()).then(self.build.0)
    }
}

/// Resources reserved by the live attempts of a runner. There is no record for a runner without
/// live attempts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunnerLoad {
    pub runner: RunnerName,
    /// Number of live attempts.
    pub attempts: u32,
    /// Sum over the live attempts.
    pub resources: Resources,
}

impl Record for RunnerLoad {
    const TABLE: Table = Table::RunnerLoads;

    fn key(&self) -> Key {
        key(self.runner.as_str())
    }
}

/// Updates the indexes for a build that changed from `before` to `after`. None means that the build
/// is not in state.
pub fn update<T: Tables>(
    tables: &mut T,
    before: Option<&Build>,
    after: Option<&Build>,
) -> Result<(), TablesError> {
    if let Some(before) = before {
        super::cache::state::follow_build(tables, before, after)?;
    }
    let listed_before = before.map(BuildByPipeline::of);
    let listed = after.map(BuildByPipeline::of);
    match (&listed_before, &listed) {
        (Some(before), None) => tables.delete::<BuildByPipeline>(&before.key())?,
        (before, Some(after)) if before.as_ref() != Some(after) => tables.put(after)?,
        _ => {}
    }

    let open_state =
        |build: Option<&Build>| build.map(|build| build.state).filter(|state| !state.is_end());
    let state_before = open_state(before);
    let state = open_state(after);
    if state_before != state {
        if let Some(state) = state_before {
            change_count(tables, state, |count| count.saturating_sub(1))?;
        }
        if let Some(state) = state {
            change_count(tables, state, |count| count + 1)?;
        }
    }

    update_queue(tables, before, after)?;

    update_live_attempt(tables, before, after)?;

    let is_open = |build: &&Build| !build.state.is_end();
    let open_of = |build: &Build| OpenBuild { build: build.id, pipeline: build.pipeline.clone() };
    let open_before = before.filter(is_open).map(open_of);
    let open = after.filter(is_open).map(open_of);
    if open_before != open {
        replace(tables, open_before.as_ref(), open.as_ref())?;
    }

    update_pipeline_load(tables, before, after)
}

fn update_queue<T: Tables>(
    tables: &mut T,
    before: Option<&Build>,
    after: Option<&Build>,
) -> Result<(), TablesError> {
    let queued_before = before.and_then(QueuedBuild::of);
    let queued = after.and_then(QueuedBuild::of);
    if queued_before != queued {
        if let Some(QueuedBuild { pipeline, git_ref, build, .. }) = &queued_before {
            tables.delete::<QueuedByRef>(&queued_by_ref_prefix(pipeline, git_ref).then(build.0))?;
        }
        if let Some(QueuedBuild { pipeline, git_ref, build, .. }) = &queued {
            tables.put(&QueuedByRef {
                pipeline: pipeline.clone(),
                git_ref: git_ref.clone(),
                build: *build,
            })?;
        }
        replace(tables, queued_before.as_ref(), queued.as_ref())?;
    }
    Ok(())
}

fn update_live_attempt<T: Tables>(
    tables: &mut T,
    before: Option<&Build>,
    after: Option<&Build>,
) -> Result<(), TablesError> {
    let live_before = before.and_then(LiveAttempt::of);
    let live = after.and_then(LiveAttempt::of);
    if live_before != live {
        replace(tables, live_before.as_ref(), live.as_ref())?;
        if let Some(gone) = &live_before {
            change_runner_load(tables, &gone.runner, |load| {
                load.attempts -= 1;
                load.resources = load.resources.less(gone.resources);
            })?;
        }
        if let Some(new) = &live {
            change_runner_load(tables, &new.runner, |load| {
                load.attempts += 1;
                load.resources = load.resources.plus(new.resources);
            })?;
        }
    }
    Ok(())
}

fn update_pipeline_load<T: Tables>(
    tables: &mut T,
    before: Option<&Build>,
    after: Option<&Build>,
) -> Result<(), TablesError> {
    let Some(pipeline) = before.or(after).map(|build| &build.pipeline) else { return Ok(()) };
    let open = |build: Option<&Build>| u32::from(build.is_some_and(|build| !build.state.is_end()));
    let running = |build: Option<&Build>| u32::from(build.and_then(LiveAttempt::of).is_some());
    if open(before) == open(after) && running(before) == running(after) {
        return Ok(());
    }

    let kept = tables.get(&key(pipeline.as_str()))?;
    let mut load =
        kept.unwrap_or_else(|| PipelineLoad { pipeline: pipeline.clone(), open: 0, running: 0 });
    load.open = load.open + open(after) - open(before);
    load.running = load.running + running(after) - running(before);
    if load.open == 0 { tables.delete::<PipelineLoad>(&load.key()) } else { tables.put(&load) }
}

fn change_count<T: Tables>(
    tables: &mut T,
    state: BuildState,
    change: impl FnOnce(u64) -> u64,
) -> Result<(), TablesError> {
    let kept: Option<BuildCount> = tables.get(&key(state.name()))?;
    let count = BuildCount { state, count: change(kept.map_or(0, |kept| kept.count)) };
    if count.count == 0 { tables.delete::<BuildCount>(&count.key()) } else { tables.put(&count) }
}

fn replace<T: Tables, R: Record>(
    tables: &mut T,
    before: Option<&R>,
    after: Option<&R>,
) -> Result<(), TablesError> {
    if let Some(before) = before {
        tables.delete::<R>(&before.key())?;
    }
    match after {
        Some(after) => tables.put(after),
        None => Ok(()),
    }
}

fn change_runner_load<T: Tables>(
    tables: &mut T,
    runner: &RunnerName,
    change: impl FnOnce(&mut RunnerLoad),
) -> Result<(), TablesError> {
    let kept = tables.get(&key(runner.as_str()))?;
    let mut load = kept.unwrap_or_else(|| RunnerLoad {
        runner: runner.clone(),
        attempts: 0,
        resources: Resources::NONE,
    });
    change(&mut load);
    if load.attempts == 0 { tables.delete::<RunnerLoad>(&load.key()) } else { tables.put(&load) }
}
