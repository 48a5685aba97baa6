//! The runner on this server: runs the attempts that state assigns to it, stops those that state has given up, and says every few
//! seconds which it has. What an attempt does is `runner`'s; this only keeps the two in step.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::{runtime::Handle, sync::watch};
use tokio_util::task::AbortOnDropHandle;

use super::{runner_liveness::RunnerLiveness, supervise::beside};
use swell_model::{
    build::{Build, Resources},
    command::FleetAction,
    ids::{BuildId, RunnerName},
    interfaces::{Proposal, Proposer},
    pipeline::{Pipeline, Source},
    principal::{Principal, Role},
    tables::{ReadTables, TablesError, key},
};
use swell_projections::assigned_attempts::AssignedAttempts;
use swell_raft::{FeedItem, Node};
use swell_repositories::HostedRepositories;
use swell_runner::{AttemptJob, Attempts, GitSource};

/// How often it looks for work that it missed.
const TICK: Duration = Duration::from_secs(1);

type AttemptKey = (BuildId, u32);

/// What a server needs to be a runner, too.
#[derive(Clone)]
pub struct LocalRunner {
    pub name: RunnerName,
    /// What it offers to the scheduler.
    pub resources: Resources,
    /// Runs the attempts assigned to this runner.
    pub attempts: Attempts,
    /// The threads that run attempts. Those wait for the disk that builds keep busy, which must not hold up the actors.
    pub threads: Handle,
}

pub(super) struct RunnerActor;

pub(super) enum RunnerMessage {
    /// Compare what runs with what should.
    Reconcile,
    /// An attempt is over.
    Finished(AttemptKey),
    /// Nothing is left of an attempt.
    Discarded(AttemptKey),
}

pub(super) struct RunnerArguments {
    pub local: LocalRunner,
    pub node: Node,
    pub repositories: HostedRepositories,
    pub liveness: Arc<RunnerLiveness>,
}

pub(super) struct RunnerState {
    arguments: RunnerArguments,
    assigned: Arc<RwLock<AssignedAttempts>>,
    registered: bool,
    running: BTreeMap<AttemptKey, watch::Sender<bool>>,
    /// Being deleted, which takes as long as their folders are large.
    discarding: BTreeSet<AttemptKey>,
    /// Of these: were given up while this runner was away. It accepts no new work before they are gone.
    fenced: BTreeSet<AttemptKey>,
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl Actor for RunnerActor {
    type Msg = RunnerMessage;
    type State = RunnerState;
    type Arguments = RunnerArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<RunnerMessage>,
        arguments: RunnerArguments,
    ) -> Result<RunnerState, ActorProcessingErr> {
        let name = arguments.local.name.clone();
        let assigned = Arc::new(RwLock::new(AssignedAttempts::from_tables(&arguments.node.view(), &name)?));
        let follower = follow(arguments.node.clone(), name, Arc::clone(&assigned), myself.clone());
        let tasks = vec![beside(myself.clone(), follower), beside(myself.clone(), tick(myself.clone()))];
        let mut state = RunnerState {
            arguments,
            assigned,
            registered: false,
            running: BTreeMap::new(),
            discarding: BTreeSet::new(),
            fenced: BTreeSet::new(),
            tasks,
        };
        // First what was fenced while this runner was away is killed; then it accepts work.
        let assigned = state.assigned();
        let is_live = |(build, number): &AttemptKey| assigned.get(*build).is_some_and(|live| live.number == *number);
        state.fenced = state.arguments.local.attempts.on_disk().into_iter().filter(|attempt| !is_live(attempt)).collect();
        state.fenced.clone().into_iter().for_each(|attempt| state.discard(attempt, &myself));
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<RunnerMessage>,
        message: RunnerMessage,
        state: &mut RunnerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            RunnerMessage::Reconcile => {
                state.register().await;
                state.reconcile(&myself).await?;
                if !state.running.is_empty() {
                    swell_system::crash::panic_point("runner");
                }
            }
            RunnerMessage::Finished(attempt) => {
                state.running.remove(&attempt);
                if state.live_build(attempt)?.is_some() {
                    // It could not say how it ended, and is taken up again where it stood, before a heartbeat leaves it out.
                    state.reconcile(&myself).await?;
                } else {
                    state.discard(attempt, &myself);
                }
            }
            RunnerMessage::Discarded(attempt) => {
                state.discarding.remove(&attempt);
                state.fenced.remove(&attempt);
                state.reconcile(&myself).await?;
            }
        }
        state.heartbeat();
        Ok(())
    }
}

/// Keeps `assigned` up to date and tells the runner of changes to its builds.
async fn follow(node: Node, name: RunnerName, assigned: Arc<RwLock<AssignedAttempts>>, runner: ActorRef<RunnerMessage>) {
    let mut feed = node.changes();
    while let Some(item) = feed.next().await {
        let concerns = match item {
            FeedItem::StartOver(view) => match AssignedAttempts::from_tables(&view, &name) {
                Ok(now) => {
                    *assigned.write().unwrap_or_else(PoisonError::into_inner) = now;
                    true
                }
                Err(error) => {
                    runner.stop(Some(error.to_string()));
                    return;
                }
            },
            FeedItem::Applied(batch) => assigned.write().unwrap_or_else(PoisonError::into_inner).update(&batch),
        };
        if concerns && runner.send_message(RunnerMessage::Reconcile).is_err() {
            return;
        }
    }
}

async fn tick(runner: ActorRef<RunnerMessage>) {
    let mut interval = tokio::time::interval(TICK);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        if runner.send_message(RunnerMessage::Reconcile).is_err() {
            return;
        }
    }
}

impl RunnerState {
    async fn register(&mut self) {
        if self.registered {
            return;
        }
        let LocalRunner { name, resources, .. } = &self.arguments.local;
        let action = FleetAction::RegisterRunner { name: name.clone(), resources: *resources };
        let principal = Principal::new(Role::Runner, name.as_str());
        match self.arguments.node.propose(Proposal::new(action, principal)).await {
            Ok(_) => self.registered = true,
            Err(error) => tracing::warn!(%error, "the runner cannot register yet"),
        }
    }

    async fn reconcile(&mut self, myself: &ActorRef<RunnerMessage>) -> Result<(), ActorProcessingErr> {
        let assigned = self.assigned();
        for ((build, number), stop) in &self.running {
            let live = assigned.get(*build).filter(|live| live.number == *number);
            let unwanted = live.is_none_or(|live| live.cancel_requested);
            stop.send_if_modified(|stopped| unwanted && !std::mem::replace(stopped, true));
        }
        let on_disk = if self.fenced.is_empty() { Vec::new() } else { self.arguments.local.attempts.on_disk() };
        for attempt in assigned.iter().map(|(build, live)| (build, live.number)) {
            let may_start = self.fenced.is_empty() || on_disk.contains(&attempt);
            if may_start
                && !self.running.contains_key(&attempt)
                && !self.discarding.contains(&attempt)
                && let Some(build) = self.live_build(attempt)?
            {
                self.start(attempt, build, myself).await?;
            }
        }
        Ok(())
    }

    /// The live attempts that state assigns to this runner, as of the last change that was followed.
    fn assigned(&self) -> AssignedAttempts {
        self.assigned.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The build of an attempt, as it is now. None where the attempt has ended.
    fn live_build(&self, (build, number): AttemptKey) -> Result<Option<Build>, TablesError> {
        let build: Option<Build> = self.arguments.node.view().get(&key(build.0))?;
        Ok(build.filter(|build| build.live_attempt().is_some_and(|live| live.number == number)))
    }

    /// Kills what is left of an attempt and deletes it, while the others go on.
    fn discard(&mut self, attempt: AttemptKey, myself: &ActorRef<RunnerMessage>) {
        if !self.discarding.insert(attempt) {
            return;
        }
        let (attempts, myself) = (self.arguments.local.attempts.clone(), myself.clone());
        self.spawn(async move {
            // In a task of its own, so that a panic does not leave the attempt half deleted for ever.
            let discard = tokio::spawn(async move { attempts.discard(attempt.0, attempt.1).await });
            if let Err(error) = AbortOnDropHandle::new(discard).await {
                tracing::error!(build = %attempt.0, attempt = attempt.1, %error, "failed to delete an attempt");
            }
            if myself.send_message(RunnerMessage::Discarded(attempt)).is_err() {
                tracing::debug!(build = %attempt.0, "runner stopped before an attempt was deleted");
            }
        });
    }

    fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.retain(|task| !task.is_finished());
        self.tasks.push(AbortOnDropHandle::new(self.arguments.local.threads.spawn(task)));
    }

    async fn start(
        &mut self,
        attempt: AttemptKey,
        build: Build,
        myself: &ActorRef<RunnerMessage>,
    ) -> Result<(), ActorProcessingErr> {
        let pipeline: Option<Pipeline> = self.arguments.node.view().get(&key(build.pipeline.as_str()))?;
        let Some(pipeline) = pipeline else { return Ok(()) };
        let (stop, stopped) = watch::channel(build.cancel_requested);
        self.running.insert(attempt, stop);
        let attempts = self.arguments.local.attempts.clone();
        let repositories = self.arguments.repositories.clone();
        let myself = myself.clone();
        self.spawn(async move {
            let source = source(&repositories, &pipeline).await;
            let job = AttemptJob { build, attempt: attempt.1, file: pipeline.file, source };
            // In a task of its own, so that a panic ends this attempt and no other.
            let run = AbortOnDropHandle::new(tokio::spawn(async move { attempts.run(job, stopped).await }));
            if let Err(error) = run.await {
                tracing::error!(build = %attempt.0, attempt = attempt.1, %error, "an attempt failed within the runner");
            }
            if myself.send_message(RunnerMessage::Finished(attempt)).is_err() {
                tracing::debug!(build = %attempt.0, "runner stopped before its attempt was over");
            }
        });
        Ok(())
    }

    fn heartbeat(&self) {
        let attempts: BTreeSet<AttemptKey> = self.running.keys().copied().collect();
        self.arguments.liveness.heartbeat(&self.arguments.local.name, attempts, self.fenced.is_empty());
    }
}

/// Where the attempt's commit is fetched from. A repository that is hosted here is read from its cache.
async fn source(repositories: &HostedRepositories, pipeline: &Pipeline) -> Result<GitSource, String> {
    match &pipeline.source {
        Source::Remote(url) => Ok(GitSource { url: url.clone(), token: None }),
        Source::Hosted(name) => match repositories.refresh(name).await {
            Ok(path) => Ok(GitSource { url: path.to_string_lossy().into_owned(), token: None }),
            Err(error) => Err(error.to_string()),
        },
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
