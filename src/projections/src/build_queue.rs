//! The build queue, and the running attempts of each runner and pipeline. This gives the scheduler
//! its input without reading ended builds.

use std::{collections::BTreeMap, sync::Arc};

use swell_records::{
    build::{Build, OpenBuild, QueuedBuild, Resources, Runner},
    change::{AppliedBatch, Change},
    pipeline::Pipeline,
    tables::{KeyPart, ReadTables, Scan, Table, TablesError, key},
};
use swell_rules::build::schedule::{PipelineUsage, RunnerCapacity, SchedulerInput};
use swell_values::{
    ids::{BuildId, PipelineName, RunnerName},
    units::{ByteSize, Timestamp},
};

/// A running attempt.
#[derive(Debug, Clone, PartialEq)]
struct Running {
    pipeline: PipelineName,
    runner: RunnerName,
    attempt: u32,
    resources: Resources,
}

/// The total resources that the attempts on one runner have requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Reserved {
    attempts: u32,
    cpu_millis: u64,
    memory_bytes: u64,
}

/// Open builds, runners and pipelines.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct BuildQueue {
    queue: BTreeMap<BuildId, QueuedBuild>,
    running: BTreeMap<BuildId, Running>,
    pipelines: BTreeMap<PipelineName, Arc<Pipeline>>,
    runners: BTreeMap<RunnerName, Arc<Runner>>,
    reserved: BTreeMap<RunnerName, Reserved>,
    running_by_pipeline: BTreeMap<PipelineName, u32>,
}

impl BuildQueue {
    /// Computes the queue from state.
    pub fn from_tables<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        let mut all = Self::default();
        tables.for_each(Scan::all(), |pipeline: Pipeline| {
            all.pipelines.insert(pipeline.name.clone(), Arc::new(pipeline));
        })?;
        tables.for_each(Scan::all(), |runner: Runner| {
            all.runners.insert(runner.name.clone(), Arc::new(runner));
        })?;

        let mut open = Vec::new();
        tables.for_each(Scan::all(), |build: OpenBuild| open.push(build.build))?;
        for id in open {
            if let Some(build) = tables.get::<Build>(&key(id.0))? {
                all.put(&build);
            }
        }
        Ok(all)
    }

    /// Applies a batch. Returns whether a queued build may have become assignable.
    pub fn update(&mut self, batch: &AppliedBatch) -> bool {
        let mut is_other = false;
        for change in &batch.changes {
            match change {
                Change::Build(build) => is_other |= self.put(build),
                Change::Pipeline(pipeline) => {
                    self.pipelines.insert(pipeline.name.clone(), Arc::clone(pipeline));
                    is_other = true;
                }
                Change::Runner(runner) => {
                    self.runners.insert(runner.name.clone(), Arc::clone(runner));
                    is_other = true;
                }
                Change::Removed(table, key) => self.remove(*table, key.0.as_slice()),
                _ => {}
            }
        }
        is_other && !self.queue.is_empty()
    }

    /// Whether no build waits for a runner.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns the scheduler's input. Only the registered runners that `is_connected` accepts are
    /// included.
    pub fn scheduler_input(
        &self,
        at: Timestamp,
        is_connected: impl Fn(&RunnerName) -> bool,
    ) -> SchedulerInput {
        let usage = |queued: &QueuedBuild| {
            let running = self.running_by_pipeline.get(&queued.pipeline).copied().unwrap_or(0);
            Some((
                queued.pipeline.clone(),
                PipelineUsage {
                    pipeline: Arc::clone(self.pipelines.get(&queued.pipeline)?),
                    running,
                },
            ))
        };

        let capacity = |runner: &Arc<Runner>| {
            let left = self
                .reserved
                .get(&runner.name)
                .copied()
                .unwrap_or_default()
                .left_of(runner.resources);
            RunnerCapacity::new(Arc::clone(runner), left)
        };

        SchedulerInput {
            queue: self.queue.values().cloned().collect(),
            usage: self.queue.values().filter_map(usage).collect(),
            runners: self
                .runners
                .values()
                .filter(|runner| !runner.is_drained && is_connected(&runner.name))
                .map(capacity)
                .collect(),
            at,
        }
    }

    /// The registered runners that belong to pools, or take only one build.
    pub fn pooled_runners(&self) -> impl Iterator<Item = &RunnerName> {
        self.runners
            .values()
            .filter(|runner| runner.is_pooled || runner.once.is_some())
            .map(|runner| &runner.name)
    }

    /// Applies one build's record. Returns whether the queue or the running attempts changed.
    fn put(&mut self, build: &Build) -> bool {
        let was_queued = self.queue.remove(&build.id);
        let was_running = self.running.remove(&build.id);
        if let Some(running) = &was_running {
            self.count(running, false);
        }
        if build.state.is_end() {
            return was_queued.is_some() || was_running.is_some();
        }

        if let Some(attempt) = build.live_attempt() {
            let pipeline = build.pipeline.clone();
            let runner = attempt.runner.clone();
            let running =
                Running { pipeline, runner, attempt: attempt.number, resources: build.resources };
            self.count(&running, true);
            let is_same = was_running.as_ref() == Some(&running);
            self.running.insert(build.id, running);
            return !is_same;
        }

        let Some(queued) = QueuedBuild::of(build) else {
            return was_queued.is_some() || was_running.is_some();
        };
        let is_same = was_queued.as_ref() == Some(&queued);
        self.queue.insert(build.id, queued);
        !is_same
    }

    fn remove(&mut self, table: Table, key: &[KeyPart]) {
        match (table, key) {
            (Table::Builds, [KeyPart::Number(id)]) => {
                self.queue.remove(&BuildId(*id));
                if let Some(running) = self.running.remove(&BuildId(*id)) {
                    self.count(&running, false);
                }
            }
            (Table::Pipelines, [KeyPart::Text(name)]) => {
                name.parse().ok().and_then(|name: PipelineName| self.pipelines.remove(&name));
            }
            (Table::Runners, [KeyPart::Text(name)]) => {
                name.parse().ok().and_then(|name: RunnerName| self.runners.remove(&name));
            }
            _ => {}
        }
    }

    fn count(&mut self, running: &Running, is_more: bool) {
        let reserved = self.reserved.entry(running.runner.clone()).or_default();
        let of_pipeline = self.running_by_pipeline.entry(running.pipeline.clone()).or_default();
        let Resources { cpu_millis, memory } = running.resources;
        if is_more {
            *of_pipeline += 1;
            reserved.attempts += 1;
            reserved.cpu_millis += u64::from(cpu_millis);
            reserved.memory_bytes += memory.0;
            return;
        }

        *of_pipeline -= 1;
        reserved.attempts -= 1;
        reserved.cpu_millis -= u64::from(cpu_millis);
        reserved.memory_bytes -= memory.0;
        if reserved.attempts == 0 {
            self.reserved.remove(&running.runner);
        }
        if *of_pipeline == 0 {
            self.running_by_pipeline.remove(&running.pipeline);
        }
    }
}

impl Reserved {
    fn left_of(self, total: Resources) -> Resources {
        let cpu_millis = u32::try_from(self.cpu_millis).unwrap_or(u32::MAX);
        total.less(Resources { cpu_millis, memory: ByteSize(self.memory_bytes) })
    }
}
