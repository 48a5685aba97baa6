//! Batches the reports of this server's agents into commands, and tells each session when its
//! reports are applied. A command is limited in count and bytes, and at most two commands are in
//! flight.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use futures::StreamExt as _;
use tokio::{
    sync::{Mutex, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore, mpsc},
    time::Instant,
};

use super::{
    outbox::{End, Outbox},
    routed::AwaitedRoutes,
    table::SessionTable,
    trim::trim_output,
};
use swell_artifacts::store::ContentStore;
use swell_records::{
    fleet::{
        FleetAction,
        observation::{InstanceWarning, Report, ReportOrigin, TargetReports},
    },
    rejection::Rejection,
};
use swell_values::{ids::DeploymentId, principal::Principal, units::Millis};
use swell_wire::{
    interfaces::{Proposal, ProposeError, Proposer},
    protocol::Refusal,
};

/// Minimum interval between two commands. Reports accumulate in between.
const BATCH_EVERY: Duration = Duration::from_millis(100);

/// Maximum number of reports in one command. Applying them takes about ten milliseconds, during
/// which an abort may have to wait.
const BATCH_REPORTS_MAX: usize = 1000;

/// Approximate maximum size of one command, in bytes.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Approximate maximum size of the reports that wait on this server, in bytes. Beyond it, sessions
/// stop reading.
pub(super) const WAITING_BYTES_MAX: usize = 64 << 20;

/// Minimum size that a message is charged against [`WAITING_BYTES_MAX`], in bytes.
const MESSAGE_BYTES_MIN: usize = 256;

/// Maximum number of commands in flight. The next command collects reports while the previous one
/// goes through consensus.
const COMMANDS_MAX: usize = 2;

/// Delay before a failed command is retried.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Tells a session the outcome of its message. If this is dropped without an outcome, the session
/// ends, and the agent repeats the message in its next session.
struct PendingAck {
    outbox: Arc<Outbox>,
    sequence: u64,
    is_given: bool,
}

impl PendingAck {
    /// Marks the message as applied. Returns the outbox to notify, and the message's sequence
    /// number.
    fn accept(mut self) -> (Arc<Outbox>, u64) {
        self.is_given = true;
        (Arc::clone(&self.outbox), self.sequence)
    }

    fn refuse(mut self, rejection: &Rejection) {
        self.is_given = true;
        let code = rejection.code().to_owned();
        let reason = rejection.to_string();
        self.outbox.end(End::Refused(Refusal::Rejected { code, reason }));
    }
}

impl Drop for PendingAck {
    fn drop(&mut self) {
        if !self.is_given {
            self.outbox.end(End::Busy { retry_after: Millis::from_secs(1) });
        }
    }
}

/// One message from an agent, with the credits that it holds. The credits are returned when the
/// message is answered.
pub(super) struct Message {
    target: u32,
    origin: ReportOrigin,
    reports: Vec<Report>,
    answer: PendingAck,
    _credits: [OwnedSemaphorePermit; 2],
}

/// The queue into which sessions put their agents' reports. Cheap to clone.
#[derive(Clone)]
pub(super) struct ReportsInbox {
    messages: mpsc::Sender<Message>,
    bytes: Arc<Semaphore>,
}

impl ReportsInbox {
    /// Returns a new inbox, and the receiving end for the task that drains it.
    pub fn new() -> (Self, Arc<Mutex<Waiting>>) {
        // The byte limit is acquired first and is stricter, so a message never waits for the
        // channel's capacity.
        let (messages, receiver) = mpsc::channel(WAITING_BYTES_MAX / MESSAGE_BYTES_MIN);
        (
            Self { messages, bytes: Arc::new(Semaphore::new(WAITING_BYTES_MAX)) },
            Arc::new(Mutex::new(Waiting::new(receiver))),
        )
    }

    /// Whether the backlog is so large that new agents should be turned away.
    pub fn is_overloaded(&self) -> bool {
        self.bytes.available_permits() < WAITING_BYTES_MAX / 4
    }

    /// Queues one message as soon as there is room for it. `credit` is the agent's own credit for
    /// the message. Returns false if the server is stopping.
    pub async fn send(
        &self,
        target: u32,
        origin: ReportOrigin,
        reports: Vec<Report>,
        outbox: &Arc<Outbox>,
        credit: OwnedSemaphorePermit,
    ) -> bool {
        let size =
            reports.iter().map(size_of).sum::<usize>().clamp(MESSAGE_BYTES_MIN, WAITING_BYTES_MAX)
                as u32;
        let Ok(bytes) = Arc::clone(&self.bytes).acquire_many_owned(size).await else {
            return false;
        };
        let answer =
            PendingAck { outbox: Arc::clone(outbox), sequence: origin.sequence, is_given: false };
        let message = Message { target, origin, reports, answer, _credits: [credit, bytes] };
        self.messages.send(message).await.is_ok()
    }
}

/// The size of a report in a command, roughly, in bytes.
fn size_of(report: &Report) -> usize {
    let failure = report.failure.as_ref().map_or(0, |failure| {
        let texts = [failure.exit.as_ref(), failure.probe.as_ref()]
            .into_iter()
            .flatten()
            .map(String::len)
            .sum::<usize>();
        failure.reason.len() + failure.hint.len() + failure.output.len() + texts
    });
    let instances = report.instances.iter().map(|instance| {
        128 + 64 * instance.ports.len() + InstanceWarning::PATH_BYTES_MAX * instance.warnings.len()
    });
    256 + instances.sum::<usize>() + failure
}

/// A message whose reports are in a batch.
struct Answered {
    target: u32,
    answer: PendingAck,
    _credits: [OwnedSemaphorePermit; 2],
}

/// Reports collected for the next proposal, with the messages that it answers.
#[derive(Default)]
struct Batch {
    reports: BTreeMap<(u32, DeploymentId), (ReportOrigin, Report)>,
    messages: Vec<Answered>,
    bytes: usize,
}

impl Batch {
    fn is_full(&self) -> bool {
        self.reports.len() >= BATCH_REPORTS_MAX || self.bytes >= BATCH_BYTES_MAX
    }

    fn add(&mut self, message: Message) {
        let Message { target, origin, reports, answer, _credits } = message;
        for report in reports {
            let key = (target, report.deployment_id());
            if self.reports.get(&key).is_some_and(|(known, _)| !origin.is_newer_than(known)) {
                continue;
            }
            self.bytes += size_of(&report);
            if let Some((_, before)) = self.reports.insert(key, (origin.clone(), report)) {
                self.bytes -= size_of(&before);
            }
        }
        self.messages.push(Answered { target, answer, _credits });
    }

    fn action(&self) -> FleetAction {
        let mut targets: Vec<TargetReports> = Vec::new();
        for ((target, _), (origin, report)) in &self.reports {
            match targets.last_mut().filter(|last| last.target == *target && last.origin == *origin)
            {
                Some(last) => last.reports.push(report.clone()),
                None => targets.push(TargetReports {
                    target: *target,
                    origin: origin.clone(),
                    reports: vec![report.clone()],
                }),
            }
        }
        FleetAction::RecordReports { targets }
    }

    /// Makes the action that proposes the reports of one target alone.
    fn of_target(&self, target: u32) -> FleetAction {
        let is_its = |((of, _), _): &(&(u32, DeploymentId), &(ReportOrigin, Report))| *of == target;
        let reports = self
            .reports
            .iter()
            .filter(is_its)
            .map(|(key, report)| (key.clone(), report.clone()))
            .collect();
        Batch { reports, ..Batch::default() }.action()
    }
}

/// The task that proposes what agents report.
pub(super) struct Reports {
    pub proposer: Arc<dyn Proposer>,
    pub content: Arc<dyn ContentStore>,
    pub inbox: Arc<Mutex<Waiting>>,
    pub sessions: Arc<SessionTable>,
    /// The sessions that wait for gateways once their reports are applied.
    pub awaited_routes: AwaitedRoutes,
}

impl Reports {
    /// Proposes batches until the server stops.
    pub async fn run(self) -> Result<(), Infallible> {
        let inbox = Arc::clone(&self.inbox).lock_owned().await;
        let content = Arc::clone(&self.content);
        let sessions = Arc::clone(&self.sessions);
        let gatherer = Gatherer { inbox, content, sessions, pause_until: Instant::now() };
        let batches = futures::stream::unfold(gatherer, Gatherer::next);

        // Results are handled in order, because an acknowledgement implies that all earlier
        // messages are applied too.
        let recorded = batches.map(|batch| self.record(batch)).buffered(COMMANDS_MAX);
        let mut recorded = std::pin::pin!(recorded);
        let mut applied = 0;
        while let Some(answered) = recorded.next().await {
            for (index, messages) in answered {
                applied = applied.max(index);
                self.awaited_routes
                    .applied(applied, messages.into_iter().map(|message| message.answer.accept()));
            }
        }
        Ok(())
    }

    /// Proposes the batch until it is applied or rejected. Returns messages that were applied, with
    /// the log index.
    async fn record(&self, batch: Batch) -> Vec<(u64, Vec<Answered>)> {
        loop {
            match self.propose(batch.action()).await {
                Ok(index) => return vec![(index, batch.messages)],
                Err(ProposeError::Rejected(rejection)) if !rejection.retryable() => {
                    tracing::warn!(%rejection, "batch of reports rejected, proposing each target's alone");
                    return self.record_each(batch).await;
                }
                Err(error) => {
                    tracing::warn!(%error, reports = batch.reports.len(), "failed to record reports, trying again");
                    tokio::time::sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Proposes each target's reports separately, so that one rejected report does not keep the
    /// others from being recorded.
    async fn record_each(&self, mut batch: Batch) -> Vec<(u64, Vec<Answered>)> {
        let mut applied = Vec::new();
        for message in std::mem::take(&mut batch.messages) {
            match self.propose(batch.of_target(message.target)).await {
                Ok(index) => applied.push((index, vec![message])),
                Err(ProposeError::Rejected(rejection)) if !rejection.retryable() => {
                    message.answer.refuse(&rejection)
                }
                // The message is dropped, which ends its session. The agent repeats it in the next
                // session.
                Err(error) => {
                    tracing::warn!(target = message.target, %error, "failed to record reports")
                }
            }
        }
        applied
    }

    /// Proposes `action`, and returns the log index at which it was applied.
    async fn propose(&self, action: FleetAction) -> Result<u64, ProposeError> {
        let proposal = Proposal::new(action, Principal::system("reports"));
        let proposed = self.proposer.propose(proposal).await;
        swell_system::crash::panic_point("fleet");
        proposed.map(|outcome| outcome.index)
    }
}

/// Gathers batches one after the other.
struct Gatherer {
    inbox: OwnedMutexGuard<Waiting>,
    content: Arc<dyn ContentStore>,
    sessions: Arc<SessionTable>,
    pause_until: Instant,
}

impl Gatherer {
    /// Returns the next batch and the gatherer itself, in the form that a stream needs.
    async fn next(mut self) -> Option<(Batch, Self)> {
        tokio::time::sleep_until(self.pause_until).await;
        self.sessions.changes_seen().await;
        let batch = self.gather().await?;
        // A full batch means that more messages are waiting, so do not pause.
        let pause = if batch.is_full() { Duration::ZERO } else { BATCH_EVERY };
        self.pause_until = Instant::now() + pause;
        Some((batch, self))
    }

    /// Waits for a message, and then takes all available messages up to the batch limits.
    async fn gather(&mut self) -> Option<Batch> {
        self.inbox.receive().await?;
        let mut batch = Batch::default();
        while !batch.is_full()
            && let Some(messages) = self.inbox.pop()
        {
            for mut message in messages {
                for report in &mut message.reports {
                    trim_output(report, &*self.content).await;
                }
                batch.add(message);
            }
        }
        Some(batch)
    }
}

/// Messages that are not in a batch yet. All messages of one target go into the same batch, so a
/// report that was superseded while it waited is never applied. The longer the queue is, the less
/// each target costs.
pub(super) struct Waiting {
    arriving: mpsc::Receiver<Message>,
    /// Targets in the order of their oldest messages.
    order: VecDeque<u32>,
    messages: HashMap<u32, Vec<Message>>,
}

impl Waiting {
    fn new(arriving: mpsc::Receiver<Message>) -> Self {
        Self { arriving, order: VecDeque::new(), messages: HashMap::new() }
    }

    /// Takes all messages that have arrived, and waits if there are none. Returns `None` if the
    /// server is stopping.
    async fn receive(&mut self) -> Option<()> {
        if self.order.is_empty() {
            // Free the empty collections, which keep megabytes of capacity after a wave of the
            // whole fleet.
            (self.order, self.messages) = Default::default();
            let first = self.arriving.recv().await?;
            self.push(first);
        }
        while let Ok(message) = self.arriving.try_recv() {
            self.push(message);
        }
        Some(())
    }

    fn push(&mut self, message: Message) {
        let messages = self.messages.entry(message.target).or_insert_with(|| {
            self.order.push_back(message.target);
            Vec::with_capacity(1)
        });
        messages.push(message);
    }

    fn pop(&mut self) -> Option<Vec<Message>> {
        self.messages.remove(&self.order.pop_front()?)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use futures::{FutureExt as _, future::BoxFuture};
    use tokio::sync::{oneshot, watch};

    use super::*;
    use swell_artifacts::store::{Embedded, EmbeddedOptions};
    use swell_records::{
        command::Outcome,
        fleet::observation::{Progress, TargetFailure},
    };
    use swell_values::{event_seq::EventSeq, ids::AgentId, subject::Subject};

    fn message(
        target: u32,
        sequence: u64,
        pipeline: &str,
        progress: Progress,
        outbox: &Arc<Outbox>,
    ) -> Message {
        let origin = ReportOrigin { agent: AgentId("a".to_owned()), incarnation: 1, sequence };
        let pipeline = pipeline.parse().unwrap();
        let report = Report {
            pipeline,
            environment: "production".parse().unwrap(),
            release: None,
            assigned_by: None,
            progress,
            serving: true,
            instances: Vec::new(),
            failure: None,
            switch: None,
        };

        let answer = PendingAck { outbox: Arc::clone(outbox), sequence, is_given: false };
        let permit = || Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        Message { target, origin, reports: vec![report], answer, _credits: [permit(), permit()] }
    }

    #[tokio::test]
    async fn batch_keeps_the_newest_report_of_each_pipeline_whatever_order_messages_come_in() {
        let outbox = Arc::new(Outbox::new(0));
        let mut batch = Batch::default();
        batch.add(message(1, 6, "shop", Progress::Healthy, &outbox));
        batch.add(message(1, 5, "shop", Progress::Failed, &outbox));
        batch.add(message(1, 4, "blog", Progress::Fetching, &outbox));

        let FleetAction::RecordReports { targets } = batch.action() else { panic!("not reports") };
        let said = targets
            .iter()
            .map(|said| (said.origin.sequence, said.reports[0].progress))
            .collect::<Vec<_>>();
        assert_eq!(said, [(4, Progress::Fetching), (6, Progress::Healthy)]);

        let (_applied_routes, no_gateway) = watch::channel(None);
        AwaitedRoutes::new(no_gateway)
            .applied(1, batch.messages.into_iter().map(|message| message.answer.accept()));
        let pending = outbox.take().await;
        assert_eq!(
            (pending.acknowledged, pending.routed),
            (Some(6), Some(6)),
            "one answer says both"
        );
    }

    #[tokio::test]
    async fn report_that_was_outdated_while_it_waited_is_in_no_batch() {
        let dir = tempfile::tempdir().unwrap();
        let content =
            Arc::new(Embedded::open(dir.path(), EmbeddedOptions::default()).await.unwrap());
        let outbox = Arc::new(Outbox::new(0));
        let targets = 2 * BATCH_REPORTS_MAX;
        let (sender, receiver) = mpsc::channel(2 * targets);
        for (sequence, progress) in [(1, Progress::Starting), (2, Progress::Healthy)] {
            (0..targets as u32).for_each(|target| {
                sender.try_send(message(target, sequence, "shop", progress, &outbox)).unwrap()
            });
        }

        drop(sender);
        let inbox = Arc::new(Mutex::new(Waiting::new(receiver))).lock_owned().await;
        let sessions = Arc::new(SessionTable::new());
        let gatherer = Gatherer { inbox, content, sessions, pause_until: Instant::now() };
        let batches: Vec<Batch> = futures::stream::unfold(gatherer, Gatherer::next).collect().await;
        let reports = batches
            .iter()
            .flat_map(|batch| &batch.reports)
            .map(|((target, _), (_, report))| (*target, report.progress));
        assert!(reports.eq((0..targets as u32).map(|target| (target, Progress::Healthy))));
        assert_eq!(
            batches.iter().map(|batch| batch.messages.len()).collect::<Vec<_>>(),
            [targets; 2]
        );
    }

    #[tokio::test]
    async fn session_ends_when_its_message_is_lost_before_it_was_answered() {
        let outbox = Arc::new(Outbox::new(0));
        drop(message(1, 1, "shop", Progress::Healthy, &outbox));
        assert!(matches!(outbox.take().await.end, Some(End::Busy { .. })));
    }

    /// Holds each command until the test says at which index it was applied.
    struct HeldCommands(mpsc::Sender<oneshot::Sender<u64>>);

    impl Proposer for HeldCommands {
        fn propose(&self, _: Proposal) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
            Box::pin(async move {
                let (answer, answered) = oneshot::channel();
                self.0.send(answer).await.unwrap();
                let index = answered.await.unwrap();
                let last_event = EventSeq::default();
                Ok(Outcome {
                    subject: Subject::Cluster,
                    created: Vec::new(),
                    index,
                    last_event,
                    replayed: false,
                })
            })
        }
    }

    #[tokio::test]
    async fn two_commands_are_in_flight_and_are_acknowledged_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let content: Arc<dyn ContentStore> =
            Arc::new(Embedded::open(dir.path(), EmbeddedOptions::default()).await.unwrap());
        let (sender, receiver) = mpsc::channel(8);
        let (held, mut commands) = mpsc::channel(8);
        let (_applied_routes, no_gateway) = watch::channel(None);
        let reports = Reports {
            proposer: Arc::new(HeldCommands(held)),
            content,
            inbox: Arc::new(Mutex::new(Waiting::new(receiver))),
            sessions: Arc::new(SessionTable::new()),
            awaited_routes: AwaitedRoutes::new(no_gateway),
        };

        let running = tokio::spawn(reports.run());
        let outbox = Arc::new(Outbox::new(0));
        let mut in_flight = Vec::new();
        for sequence in 1..=2 {
            sender.send(message(1, sequence, "shop", Progress::Healthy, &outbox)).await.unwrap();
            in_flight.push(commands.recv().await.unwrap());
        }

        sender.send(message(1, 3, "shop", Progress::Healthy, &outbox)).await.unwrap();
        in_flight.pop().unwrap().send(12).unwrap();
        tokio::task::yield_now().await;
        assert_eq!(outbox.take().now_or_never(), None, "the first command is not applied");
        assert!(commands.try_recv().is_err(), "no third command");

        in_flight.pop().unwrap().send(11).unwrap();
        let third = commands.recv().await.unwrap();
        assert_eq!(outbox.take().await.acknowledged, Some(2));
        third.send(13).unwrap();
        drop(sender);
        running.await.unwrap().unwrap();
        assert_eq!(outbox.take().await.acknowledged, Some(3));
    }

    #[tokio::test]
    async fn messages_wait_until_they_take_too_many_bytes() {
        let (inbox, receiver) = ReportsInbox::new();
        let outbox = Arc::new(Outbox::new(0));
        let send = async |sequence: u64, size: usize| {
            let Message { target, origin, mut reports, .. } =
                message(1, sequence, "shop", Progress::Healthy, &outbox);
            reports[0].failure = Some(TargetFailure {
                service: None,
                missing_data: None,
                reason: String::new(),
                hint: String::new(),
                exit: None,
                probe: None,
                output: "x".repeat(size),
                output_blob: None,
            });
            let credit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
            tokio::task::unconstrained(inbox.send(target, origin, reports, &outbox, credit))
                .now_or_never()
        };

        for sequence in 0..20_000 {
            assert_eq!(
                send(sequence, 0).await,
                Some(true),
                "a wave of a fleet waits here, not in its sessions"
            );
        }

        assert!(!inbox.is_overloaded());
        assert_eq!(send(20_000, WAITING_BYTES_MAX / 2).await, Some(true));
        assert_eq!(send(20_001, WAITING_BYTES_MAX / 2).await, None);
        assert_eq!(send(20_002, WAITING_BYTES_MAX / 4).await, Some(true));
        assert!(inbox.is_overloaded());
        drop(receiver);
    }
}
