//! The leader's part of the supervision tree: one actor for the build queue, and one for each
//! pipeline, open build and open rollout.
//!
//! Actors are spawned and woken by the changes that affect their subjects. All of state is compared
//! with the actors only when an epoch begins, and every [`COMPARE_EVERY`]. All actors end as soon
//! as this server is no longer the leader.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use ractor::{Actor, ActorId, ActorProcessingErr, ActorRef, SupervisionEvent};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    cluster::fleet_check,
    controller::Controller,
    reconcile::{
        leader_context::{LeaderArguments, LeaderContext},
        leader_projections::{Affected, LeaderProjections},
        reconciler::Waker,
    },
    supervision::supervise::{FORGIVEN_AFTER, Failures, beside, blocking},
};
use swell_raft::{FeedItem, View};
use swell_records::{
    build::OpenBuild,
    change::AppliedBatch,
    cluster::actor_failure::{self, ActorFailure},
    command::ClusterAction,
    pipeline::Pipeline,
    rejection::Rejection,
    rollout::OpenRollout,
    tables::{ReadTables, Scan, TablesError},
    trigger::Trigger,
};
use swell_values::principal::Principal;
use swell_wire::interfaces::{Proposal, ProposeError, Proposer};

/// Interval at which all of state is compared with the actors, so that a change that woke no actor
/// is not missed forever.
const COMPARE_EVERY: Duration = Duration::from_secs(30);

/// Number of groups in which the actors are woken during that interval, so that they do not all
/// read state at once.
const COMPARE_PARTS: u64 = 30;

/// Failures that are recorded at once; the proposer groups them into one log entry.
const RECORD_AT_ONCE: usize = 256;

pub(crate) struct Leader;

pub(crate) enum LeaderMessage {
    /// Changes have affected some actors, which are listed in the [`Inbox`].
    Wake,
    /// Compare all of state with the actors, because changes may have been missed.
    CompareAll,
    /// Compare one of the [`COMPARE_PARTS`] groups of actors with state.
    Compare { part: u64 },
    /// A failed child is due for a restart, or has not failed for a while.
    Restart,
}

impl ractor::Message for LeaderMessage {}

/// The actors affected by changes that the leader has not handled yet. While this is not empty, one
/// message to the leader is in flight.
#[derive(Default)]
struct Inbox(Mutex<BTreeMap<Controller, bool>>);

impl Inbox {
    /// Adds the affected actors. Returns true if the leader must be sent a message.
    fn add(&self, affected: Affected) -> bool {
        let Affected {
            scheduler,
            cleanup,
            instances,
            servers,
            pipelines,
            crons,
            triggers,
            builds,
            rollouts,
            ..
        } = affected;

        let mut waiting = self.0.lock();
        let was_empty = waiting.is_empty();
        waiting.extend(scheduler.then_some((Controller::Scheduler, true)));
        waiting.extend(cleanup.then_some((Controller::Cleanup, true)));
        waiting.extend(instances.then_some((Controller::Instances, true)));
        waiting.extend(servers.then_some((Controller::Membership, true)));
        waiting.extend(pipelines.into_iter().map(|name| (Controller::Pipeline(name), true)));
        waiting.extend(crons.into_iter().map(|name| (Controller::Cron(name), true)));
        waiting.extend(
            triggers
                .into_iter()
                .flat_map(Controller::of_trigger)
                .map(|controller| (controller, true)),
        );

        waiting.extend(builds.into_iter().map(|(id, is_open)| (Controller::Build(id), is_open)));
        waiting
            .extend(rollouts.into_iter().map(|(id, is_open)| (Controller::Rollout(id), is_open)));
        was_empty && !waiting.is_empty()
    }

    /// Takes the actors to wake, each with whether to spawn it if it is missing.
    fn take(&self) -> BTreeMap<Controller, bool> {
        std::mem::take(&mut *self.0.lock())
    }
}

pub(crate) struct LeaderState {
    context: Arc<LeaderContext>,
    inbox: Arc<Inbox>,
    children: BTreeMap<Controller, Waker>,
    controllers: HashMap<ActorId, Controller>,
    failures: BTreeMap<Controller, Failed>,
    /// Failed children, each with the earliest time at which it may restart.
    restart_at: BTreeMap<Controller, Instant>,
    _tasks: [AbortOnDropHandle<()>; 3],
}

/// The recent failures of a child.
#[derive(Default)]
struct Failed {
    failures: Failures,
    why: String,
}

impl Actor for Leader {
    type Msg = LeaderMessage;
    type State = LeaderState;
    type Arguments = LeaderArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<LeaderMessage>,
        arguments: LeaderArguments,
    ) -> Result<LeaderState, ActorProcessingErr> {
        let epoch = arguments.epoch;
        let server = arguments.server;
        let sessions = arguments.sessions.clone();
        let context = Arc::new(LeaderContext::start(arguments)?);
        begin_epoch(&context, server).await?;

        // Agents that were connected before this server restarted may be gone. Update their
        // presence before any rollout relies on it.
        sessions.record_presence(server).await?;
        swell_system::crash::panic_point("leader");

        let inbox = Arc::new(Inbox::default());
        let follower = follow(Arc::clone(&context), Arc::clone(&inbox), myself.clone());
        let mut state = LeaderState {
            context: Arc::clone(&context),
            inbox,
            children: BTreeMap::new(),
            controllers: HashMap::new(),
            failures: BTreeMap::new(),
            restart_at: BTreeMap::new(),
            _tasks: [
                beside(myself.clone(), follower),
                beside(myself.clone(), compare(myself.clone())),
                beside(myself.clone(), fleet_check::run(Arc::clone(&context), server, sessions)),
            ],
        };

        // Children read the projections.
        context.wait_until_applied(1).await;
        state.spawn_missing(&myself).await?;
        state.record_failures().await?;
        tracing::info!(epoch = epoch.0, children = state.children.len(), "leadership began");
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<LeaderMessage>,
        message: LeaderMessage,
        state: &mut LeaderState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            LeaderMessage::Wake => {
                swell_system::crash::panic_point("leader");
                for (controller, is_open) in state.inbox.take() {
                    match state.children.get(&controller) {
                        Some(child) => child.wake(),
                        None if is_open => state.spawn(controller, &myself).await?,
                        None => {}
                    }
                }
            }
            LeaderMessage::CompareAll => {
                state.spawn_missing(&myself).await?;
                state.children.values().for_each(Waker::wake);
            }
            LeaderMessage::Compare { part } => {
                if part == 0 {
                    state.spawn_missing(&myself).await?;
                }
                let of_part =
                    state.children.iter().filter(|(controller, _)| part_of(controller) == part);
                for (_, child) in of_part {
                    child.wake();
                }
                if state.context.task_failures.take_changed() || part == 0 {
                    state.record_failures().await?;
                }
            }
            LeaderMessage::Restart => {
                state.spawn_missing(&myself).await?;
                state.record_failures().await?;
            }
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<LeaderMessage>,
        event: SupervisionEvent,
        state: &mut LeaderState,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorTerminated(cell, _, _) => {
                if let Some(controller) = state.controllers.remove(&cell.get_id()) {
                    state.children.remove(&controller);
                    if state.failures.remove(&controller).is_some() {
                        state.record_failures().await?;
                    }
                }
            }
            SupervisionEvent::ActorFailed(cell, error) => {
                let Some(controller) = state.controllers.remove(&cell.get_id()) else {
                    return Ok(());
                };
                state.children.remove(&controller);
                let failed = state.failures.entry(controller.clone()).or_default();
                let delay = failed.failures.count(Instant::now());
                failed.why = error.to_string();
                tracing::error!(?controller, %error, retry_in_ms = delay.as_millis() as u64, "actor failed, restarting it");
                state.restart_at.insert(controller, Instant::now() + delay);
                for delay in [delay, FORGIVEN_AFTER + delay] {
                    remind(myself.clone(), delay);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn remind(leader: ActorRef<LeaderMessage>, delay: Duration) {
    tokio::spawn(async move {
        tokio::time::sleep(delay).await;
        if leader.send_message(LeaderMessage::Restart).is_err() {
            tracing::debug!("leader stopped before a child could be restarted");
        }
    });
}

/// Commits the beginning of this leadership's epoch. This leader's proposals are only valid after
/// that.
async fn begin_epoch(context: &LeaderContext, server: u64) -> Result<(), ActorProcessingErr> {
    let action = ClusterAction::BeginEpoch { epoch: context.epoch, server };
    let proposal = Proposal::new(action, Principal::system("leader"));
    match context.node.propose(proposal).await {
        Ok(_) => Ok(()),
        // This server still leads in the same term, and its actors are merely being restarted.
        Err(ProposeError::Rejected(Rejection::StaleEpoch { now, .. })) if now == context.epoch => {
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}

/// Keeps the leader's projections up to date, and tells the leader which actors each change
/// affects.
async fn follow(context: Arc<LeaderContext>, inbox: Arc<Inbox>, leader: ActorRef<LeaderMessage>) {
    let mut feed = context.node.changes();
    while let Some(item) = feed.next().await {
        let sent = match item {
            FeedItem::StartOver(view) => match start_over(&context, view).await {
                Ok(()) => leader.send_message(LeaderMessage::CompareAll),
                Err(error) => {
                    tracing::error!(%error, "failed to read state, stopping the leader's actors");
                    leader.stop(Some(error.to_string()));
                    return;
                }
            },
            FeedItem::Applied(batch) => {
                let is_first = inbox.add(update(&context, &batch));
                if is_first { leader.send_message(LeaderMessage::Wake) } else { Ok(()) }
            }
        };
        if sent.is_err() {
            return;
        }
    }
}

async fn start_over(context: &LeaderContext, view: View) -> Result<(), TablesError> {
    let index = view.applied();
    let Some(built) = blocking(move || LeaderProjections::from_tables(&view)).await else {
        return Ok(());
    };
    let built = built?;
    context.absence_clock.update(built.presence.connected().clone());
    *context.projections_mut() = built;
    context.set_applied(index);
    Ok(())
}

fn update(context: &LeaderContext, batch: &AppliedBatch) -> Affected {
    let mut projections = context.projections_mut();
    let affected = projections.update(batch);
    if !affected.presence.is_empty() {
        context.absence_clock.update(projections.presence.connected().clone());
    }
    drop(projections);
    context.set_applied(batch.index);
    affected
}

async fn compare(leader: ActorRef<LeaderMessage>) {
    for part in (0..COMPARE_PARTS).cycle() {
        tokio::time::sleep(COMPARE_EVERY / COMPARE_PARTS as u32).await;
        if leader.send_message(LeaderMessage::Compare { part }).is_err() {
            return;
        }
    }
}

/// The group in which a controller is compared with state. It is always the same for a given
/// controller.
fn part_of(controller: &Controller) -> u64 {
    let mut hasher = DefaultHasher::new();
    controller.hash(&mut hasher);
    hasher.finish() % COMPARE_PARTS
}

impl LeaderState {
    /// Starts an actor for everything that needs one and has none.
    async fn spawn_missing(
        &mut self,
        myself: &ActorRef<LeaderMessage>,
    ) -> Result<(), ActorProcessingErr> {
        let view = self.context.node.view();
        let Some(controllers) = blocking(move || controllers_in(&view)).await else {
            return Ok(());
        };
        let notifiers = (0..self.context.receivers.len()).map(Controller::Notifier);
        for controller in notifiers.chain(controllers?) {
            if !self.children.contains_key(&controller) {
                self.spawn(controller, myself).await?;
            }
        }
        Ok(())
    }

    /// Starts an actor, unless it has failed and its restart delay has not passed.
    async fn spawn(
        &mut self,
        controller: Controller,
        myself: &ActorRef<LeaderMessage>,
    ) -> Result<(), ActorProcessingErr> {
        if self.restart_at.get(&controller).is_some_and(|until| Instant::now() < *until) {
            return Ok(());
        }
        self.restart_at.remove(&controller);
        let waker = controller.spawn(Arc::clone(&self.context), myself.get_cell()).await?;
        self.controllers.insert(waker.id(), controller.clone());
        self.children.insert(controller, waker);
        Ok(())
    }

    /// Records which subjects have actors that keep failing, and which have recovered.
    async fn record_failures(&self) -> Result<(), ActorProcessingErr> {
        let now = Instant::now();
        let is_failing = |failed: &Failed| failed.failures.is_failing(now);
        let failing = self.failures.iter().filter(|(_, failed)| is_failing(failed));
        let failing =
            failing.map(|(controller, failed)| (controller.subject(), failed.why.clone()));
        let failing = failing.chain(self.context.task_failures.failing()).collect();
        let mut recorded = Vec::new();
        self.context
            .node
            .view()
            .for_each(Scan::all(), |failure: ActorFailure| recorded.push(failure))?;

        let context = &*self.context;
        let record = |(subject, why)| async move {
            // The next comparison of all actors with state tries again.
            if let Err(error) =
                context.propose("leader", ClusterAction::RecordActorFailure { subject, why }).await
            {
                tracing::warn!(%error, "failed to record which actors fail");
            }
        };

        stream::iter(actor_failure::changes(&recorded, &failing))
            .for_each_concurrent(RECORD_AT_ONCE, record)
            .await;
        Ok(())
    }
}

/// Returns the controllers of everything in state that needs an actor. Blocking.
fn controllers_in(view: &View) -> Result<Vec<Controller>, TablesError> {
    let mut controllers = vec![
        Controller::Scheduler,
        Controller::Membership,
        Controller::Chains,
        Controller::Archiver,
        Controller::Retention,
        Controller::WaterMarks,
        Controller::Cleanup,
        Controller::Sweep,
        Controller::Bundles,
        Controller::FailingRequests,
        Controller::Watch,
        Controller::Instances,
        Controller::NewErrors,
        Controller::Calendar,
        Controller::Attachments,
        Controller::Certificates,
        Controller::Conditions,
    ];

    view.for_each(Scan::all(), |pipeline: Pipeline| {
        if pipeline.cron.is_some() {
            controllers.push(Controller::Cron(pipeline.name.clone()));
        }
        controllers.push(Controller::Pipeline(pipeline.name));
    })?;
    view.for_each(Scan::all(), |trigger: Trigger| {
        controllers.extend(Controller::of_trigger(trigger.pipeline))
    })?;
    view.for_each(Scan::all(), |open: OpenBuild| controllers.push(Controller::Build(open.build)))?;
    view.for_each(Scan::all(), |open: OpenRollout| {
        controllers.push(Controller::Rollout(open.rollout))
    })?;
    Ok(controllers)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::{
        housekeeping::sweep::SweepTask,
        reconcile::{leader_context::tests::arguments, periodic::PeriodicTask as _},
    };
    use swell_values::{ids::BuildId, subject::Subject};

    #[test]
    fn comparison_is_spread_over_all_of_its_parts() {
        let mut parts = vec![0_usize; COMPARE_PARTS as usize];
        (0..5000)
            .for_each(|number| parts[part_of(&Controller::Build(BuildId(number))) as usize] += 1);
        assert_eq!(parts.iter().sum::<usize>(), 5000);
        assert!(parts.iter().all(|actors| (100..=250).contains(actors)), "{parts:?}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn sweep_that_keeps_failing_is_recorded_until_it_works_again() {
        let dir = tempfile::tempdir().unwrap();
        let context = Arc::new(LeaderContext::start(arguments(dir.path()).await).unwrap());
        begin_epoch(&context, 1).await.unwrap();
        let state = LeaderState {
            context: Arc::clone(&context),
            inbox: Arc::default(),
            children: BTreeMap::new(),
            controllers: HashMap::new(),
            failures: BTreeMap::new(),
            restart_at: BTreeMap::new(),
            _tasks: [(); 3].map(|()| AbortOnDropHandle::new(tokio::spawn(async {}))),
        };

        let objects = dir.path().join("content/objects");
        let aside = dir.path().join("aside");
        let mut sweep = SweepTask::default();
        let mut recorded = Vec::new();
        std::fs::rename(&objects, &aside).unwrap();
        for run in 1..=4 {
            if run == 4 {
                std::fs::rename(&aside, &objects).unwrap();
            }
            sweep.run(&context).await.unwrap();
            state.record_failures().await.unwrap();
            let failures: Vec<ActorFailure> = context.node.view().scan(&Scan::all(), 9).unwrap();
            recorded.push(failures.first().map(|failure| failure.subject.clone()));
        }
        assert_eq!(recorded, [None, None, Some(Subject::Archive), None]);
        context.node.shutdown().await.unwrap();
    }
}
