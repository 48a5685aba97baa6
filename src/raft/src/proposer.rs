//! Groups waiting proposals into log entries, so that commands share a disk sync, and answers each
//! proposal separately. If no other proposal is waiting, a proposal goes to consensus directly from
//! its own task, which saves the handoff to another task.
//!
//! Only one group is in flight at a time. An entry costs about as much as ten commands, and two
//! concurrent groups would each carry fewer commands (docs/adr/0037-fewer-entries-and-commits.md).

use std::{io, sync::Arc, time::Duration};

use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::{
    clocks::Clocks,
    consensus::Consensus,
    writes::{WriteResult, Writer},
};
use swell_records::{cluster::clock::MonotonicTime, command::Command};
use swell_values::units::Timestamp;
use swell_wire::interfaces::{Proposal, ProposeError};

/// The longest time that a group waits for a proposal that went directly to consensus. That
/// proposal's task may be running on busy threads.
const LONE_WAIT_MAX: Duration = Duration::from_millis(5);

struct Waiting {
    command: Command,
    bytes: usize,
    answer: oneshot::Sender<WriteResult>,
}

/// The queue of proposals. Its task ends when it is dropped.
pub struct Queue {
    queue: mpsc::Sender<Waiting>,
    writer: Arc<Writer>,
    /// A semaphore whose single permit is available while no entry is in flight.
    idle: Arc<Semaphore>,
    consensus: Arc<Consensus>,
}

impl Queue {
    pub fn new(consensus: &Arc<Consensus>, clocks: Arc<Clocks>) -> Self {
        let options = &consensus.options;
        let (queue, waiting) = mpsc::channel(options.waiting_max);
        let writer = Writer::start(consensus, clocks);
        let idle = Arc::new(Semaphore::new(1));
        let commands_max = options.group_commands_max;
        let bytes_max = options.group_bytes_max;
        let grouper = Grouper {
            writer: Arc::clone(&writer),
            idle: Arc::clone(&idle),
            commands_max,
            bytes_max,
        };
        tokio::spawn(grouper.run(waiting));
        Self { queue, writer, idle, consensus: Arc::clone(consensus) }
    }

    pub async fn propose(&self, proposal: Proposal) -> WriteResult {
        let Proposal { action, principal, idempotency_key, fingerprint, epoch, if_revision } =
            proposal;
        // The leader sets both.
        let at = Timestamp(0);
        let monotonic = MonotonicTime::default();
        let command = Command {
            action,
            principal,
            at,
            monotonic,
            idempotency_key,
            fingerprint,
            epoch,
            if_revision,
        };
        self.consensus.bounded(self.answer(command)).await?
    }

    async fn answer(&self, command: Command) -> WriteResult {
        // Only a lone proposal goes directly. Behind an entry in flight it would have to wait
        // anyway, and would then use a whole sync for itself.
        let is_alone = self.queue.capacity() == self.queue.max_capacity();
        if is_alone && let Ok(_busy) = self.idle.try_acquire() {
            let mut answers = Box::pin(self.writer.write(vec![command])).await;
            return answers.pop().unwrap_or_else(|| Err(self.stopped()));
        }

        let bytes = size_of(&command);
        let (answer, answered) = oneshot::channel();
        self.queue.try_send(Waiting { command, bytes, answer }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ProposeError::Busy,
            mpsc::error::TrySendError::Closed(_) => self.stopped(),
        })?;
        answered.await.unwrap_or_else(|_| Err(self.stopped()))
    }

    fn stopped(&self) -> ProposeError {
        ProposeError::Stopped(
            self.consensus.stop_signal.stopped().unwrap_or_else(|| "it was shut down".to_owned()),
        )
    }
}

/// How many bytes the command takes in an entry.
fn size_of(command: &Command) -> usize {
    struct Count(usize);
    impl io::Write for Count {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    let mut count = Count(0);
    // A command that cannot be encoded is refused later, when the entry is written.
    rmp_serde::encode::write_named(&mut count, command).ok();
    count.0
}

struct Grouper {
    writer: Arc<Writer>,
    idle: Arc<Semaphore>,
    commands_max: usize,
    bytes_max: usize,
}

impl Grouper {
    async fn run(self, mut waiting: mpsc::Receiver<Waiting>) {
        let mut held_over = None;
        loop {
            let first = if held_over.is_some() { held_over.take() } else { waiting.recv().await };
            let Some(first) = first else { return };
            let _busy = tokio::time::timeout(LONE_WAIT_MAX, self.idle.acquire()).await;
            self.write(self.gather(first, &mut waiting, &mut held_over)).await;
        }
    }

    /// Collects `first` and as many waiting proposals as fit into one entry. The first proposal
    /// that does not fit is held over to begin the next entry.
    fn gather(
        &self,
        first: Waiting,
        waiting: &mut mpsc::Receiver<Waiting>,
        held_over: &mut Option<Waiting>,
    ) -> Vec<Waiting> {
        let mut bytes = first.bytes;
        let mut group = vec![first];
        while group.len() < self.commands_max
            && let Ok(next) = waiting.try_recv()
        {
            if bytes + next.bytes > self.bytes_max {
                *held_over = Some(next);
                break;
            }
            bytes += next.bytes;
            group.push(next);
        }
        group
    }

    /// Proposes the group as one entry, and answers each of its proposals.
    async fn write(&self, group: Vec<Waiting>) {
        // Leaves out proposals whose callers have stopped waiting. For these callers the outcome is
        // unknown anyway.
        let group = group.into_iter().filter(|waiting| !waiting.answer.is_closed());
        let (commands, mut waiting): (Vec<_>, Vec<_>) =
            group.map(|waiting| (waiting.command, waiting.answer)).unzip();
        if commands.is_empty() {
            return;
        }

        let abandoned = async {
            for answer in &mut waiting {
                answer.closed().await;
            }
        };
        let answers = tokio::select! {
            biased;
            answers = self.writer.write(commands) => answers,
            () = abandoned => return,
        };
        for (waiting, answer) in waiting.into_iter().zip(answers) {
            // A caller that has stopped waiting proposes again with the same idempotency key.
            waiting.send(answer).ok();
        }
    }
}
