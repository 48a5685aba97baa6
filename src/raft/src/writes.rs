//! Gets a group of commands into the log exactly once, whichever server leads.
//!
//! Each attempt has a ticket and is valid for one term. The leader of that term appends each ticket
//! at most once. The next attempt begins only when this server's own log shows that the term ended
//! without the entry.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use openraft::{alias::WriteResponderOf, errors::ClientWriteError};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use swell_peers::{Channel, Method};
use swell_records::{
    command::{Action, ClusterAction, Command, Outcome},
    rejection::Rejection,
};
use swell_storage::PlantedBug;
use swell_values::ids::Epoch;
use swell_wire::interfaces::ProposeError;

use crate::{
    clocks::Clocks,
    consensus::{Consensus, retry},
    messages::COMMANDS_BYTES_MAX,
    progress::Fate,
    types::{Commands, LogId, Ticket, Types},
};

/// Maximum number of other servers' runs whose tickets a leader remembers. The least recently
/// active run is evicted.
const RUNS_MAX: usize = 64;
/// Number of tickets that a leader remembers for each run. It refuses older tickets.
const TICKETS_MAX: u64 = 1024;

/// Forwards an entry to the leader. The answer says whether this request appended the entry.
pub const FORWARD: Method<Attempt, bool> =
    Method::new("raft/forward", Channel::Consensus).bytes_max(COMMANDS_BYTES_MAX);

/// The answer to one command.
pub type WriteResult = Result<Outcome, ProposeError>;

/// An entry that only the leader of `term` may append.
#[derive(Clone, Serialize, Deserialize)]
pub struct Attempt {
    pub term: u64,
    pub entry: Commands,
}

/// Writes commands to the log, and returns their answers.
pub struct Writer {
    consensus: Arc<Consensus>,
    clocks: Arc<Clocks>,
    next_ticket: AtomicU64,
    taken: Mutex<TakenTickets>,
}

impl Writer {
    /// Begins to accept the entries that other servers forward.
    pub fn start(consensus: &Arc<Consensus>, clocks: Arc<Clocks>) -> Arc<Self> {
        let next_ticket = AtomicU64::new(0);
        let taken = Mutex::default();
        let writer =
            Arc::new(Self { consensus: Arc::clone(consensus), clocks, next_ticket, taken });
        // A separate task, so that the ticket of a refused entry is freed even if the connection
        // breaks.
        consensus.answer(&FORWARD, &writer, |writer, _, attempt| async move {
            tokio::spawn(writer.append_forwarded(attempt)).await.unwrap_or(false)
        });
        writer
    }

    /// Writes the commands, and returns their answers in order once this server has applied them.
    /// The caller must set a timeout.
    pub async fn write(&self, commands: Vec<Command>) -> Vec<WriteResult> {
        // A request to the leader that gets no answer may still have put its entry into the log. To
        // send the commands to the next leader as well could then apply them twice. So each round
        // of this loop is tied to one term, and the next round begins only when this server has
        // applied an entry of a later term without having seen ours. Terms never decrease along the
        // log, so ours can no longer appear.
        //
        // The proof fails if this server installed a snapshot meanwhile, because our entry may be
        // hidden in it. We then give up.
        let mut fenced = vec![None; commands.len()];
        let mut commands = Arc::new(commands);
        let mut ended_term = 0;
        let answers = loop {
            let (term, leader) = self.consensus.leader_after(ended_term).await;
            fence(Arc::make_mut(&mut commands), &mut fenced, Epoch(term));
            if commands.is_empty() {
                break Vec::new();
            }

            // Stamps the commands while they are not shared yet, which avoids a copy. If another
            // server leads, it stamps them again.
            self.stamp(&mut commands);
            let ticket = Ticket {
                run: self.clocks.run,
                number: self.next_ticket.fetch_add(1, Ordering::Relaxed),
            };
            let entry = Commands { ticket, commands: Arc::clone(&commands) };
            match self.attempt(leader, Attempt { term, entry }).await {
                Fate::Applied(answers) => break answers,
                Fate::Dropped if PlantedBug::ForwardOnce.is_on() => break Vec::new(),
                Fate::Dropped => ended_term = term,
                Fate::Unknown => break Vec::new(),
            }
        };

        // `answers` lacks the commands that were fenced, so the two lists are merged back into the
        // caller's order. If we gave up, there are no answers. The caller is then told of a
        // timeout, which means that the command may have been applied.
        let mut answers = answers.into_iter();
        let answer = |fenced: Option<Rejection>| {
            if let Some(rejection) = fenced {
                return Err(ProposeError::from(rejection));
            }
            match answers.next() {
                Some(answer) => answer.map_err(ProposeError::from),
                None => Err(ProposeError::TimedOut),
            }
        };
        fenced.into_iter().map(answer).collect()
    }

    async fn attempt(&self, leader: u64, attempt: Attempt) -> Fate {
        // The outcome comes from this server's own state machine, and never from the leader's
        // reply. Every server computes the same answers, so a lost reply or a leader that dies
        // after the commit costs nothing. We must expect the ticket before we send it, or the entry
        // could be applied while nobody waits for it.
        //
        // Sending is repeated until the leader confirms that it has appended the entry. That is
        // safe, because a leader takes each ticket once. For the same reason the confirmation may
        // never come: if the first reply was lost, all repetitions are refused. So we wait for the
        // fate all the while, and stop sending as soon as it is known.
        let mut fate = self.consensus.progress.expect(attempt.entry.ticket, attempt.term);
        let send = || async { self.send(leader, attempt.clone()).await.then_some(()) };
        let fate = tokio::select! {
            biased;
            fate = &mut fate => fate,
            () = retry(send) => fate.await,
        };
        fate.unwrap_or(Fate::Unknown)
    }

    /// Sends the attempt to `leader`. Returns whether the leader is known to have appended the
    /// entry.
    async fn send(&self, leader: u64, attempt: Attempt) -> bool {
        if leader == self.consensus.options.node_id {
            return self.append(attempt).await;
        }
        // The call runs in its own task, so that it is never dropped. The entry is often applied
        // here before the leader's answer arrives. Dropping the request would reset its stream, and
        // HTTP/2 treats many resets as an attack.
        let consensus = Arc::clone(&self.consensus);
        let call = tokio::spawn(async move { consensus.call(leader, &FORWARD, &attempt).await });
        matches!(call.await, Ok(Some(true)))
    }

    fn stamp(&self, commands: &mut Arc<Vec<Command>>) {
        let now = self.clocks.now();
        for command in Arc::make_mut(commands).iter_mut() {
            (command.at, command.monotonic) = now;
        }
    }

    /// Appends the entry as the leader. Returns false only if the entry is certainly not in the
    /// log.
    async fn append(&self, Attempt { term, entry }: Attempt) -> bool {
        let (responder, written) = WriteResponderOf::<Types>::complete_only();
        let leader = LogId::new_term_index(term, 0).leader_id;
        if self.consensus.raft.write(entry).with_leader(leader).responder(responder).await.is_err()
        {
            return false;
        }
        !matches!(written.await, Ok(Err(ClientWriteError::ForwardToLeader(_))))
    }

    async fn append_forwarded(self: Arc<Self>, mut attempt: Attempt) -> bool {
        let ticket = attempt.entry.ticket;
        if !self.taken().take(ticket) {
            return false;
        }
        self.stamp(&mut attempt.entry.commands);
        let is_appended = self.append(attempt).await;
        if !is_appended {
            self.taken().free(ticket);
        }
        is_appended
    }

    fn taken(&self) -> MutexGuard<'_, TakenTickets> {
        self.taken.lock()
    }
}

/// Removes the commands of an earlier leader's actors, and puts their rejections into `fenced`. The
/// rules would accept these commands until the new leader has begun its epoch. `fenced` has an
/// empty slot for each of `commands`.
fn fence(commands: &mut Vec<Command>, fenced: &mut [Option<Rejection>], now: Epoch) {
    // `write` calls this once for each term, with the commands that are left. Their places in
    // `fenced` are those that are still empty, in the same order.
    let mut places = fenced.iter_mut().filter(|place| place.is_none());
    commands.retain(|command| {
        let epoch = match &command.action {
            Action::Cluster(ClusterAction::BeginEpoch { epoch, .. }) => Some(*epoch),
            _ => command.epoch,
        };
        let stale = epoch.filter(|sent| *sent < now);
        if let Some(place) = places.next() {
            *place = stale.map(|sent| Rejection::StaleEpoch { sent, now });
        }
        stale.is_none()
    });
}

/// The numbers of the newest appended tickets for each run, with the most recently active run
/// first. They need not be persisted, because a restart ends the leader's term.
#[derive(Default)]
struct TakenTickets(VecDeque<TicketsOfRun>);

#[derive(Default)]
struct TicketsOfRun {
    run: u64,
    /// The lowest ticket number that is still remembered.
    first: u64,
    numbers: BTreeSet<u64>,
}

impl TakenTickets {
    /// Marks the ticket as taken. Returns false if it may have been taken before.
    fn take(&mut self, Ticket { run, number }: Ticket) -> bool {
        let known = self
            .0
            .iter()
            .position(|tickets| tickets.run == run)
            .and_then(|place| self.0.remove(place));
        let mut tickets = known.unwrap_or_else(|| TicketsOfRun { run, ..TicketsOfRun::default() });
        tickets.first = tickets.first.max(number.saturating_sub(TICKETS_MAX));
        while tickets.numbers.first().is_some_and(|oldest| *oldest < tickets.first) {
            tickets.numbers.pop_first();
        }

        let is_new = number >= tickets.first && tickets.numbers.insert(number);
        self.0.push_front(tickets);
        self.0.truncate(RUNS_MAX);
        is_new
    }

    fn free(&mut self, ticket: Ticket) {
        if let Some(tickets) = self.0.iter_mut().find(|tickets| tickets.run == ticket.run) {
            tickets.numbers.remove(&ticket.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticket_is_taken_once_also_after_it_was_forgotten() {
        let mut taken = TakenTickets::default();
        let ticket = |number| Ticket { run: 1, number };
        assert!(taken.take(ticket(1)) && taken.take(ticket(0)) && !taken.take(ticket(1)));
        assert!(taken.take(Ticket { run: 2, number: 1 }));
        taken.free(ticket(1));
        assert!((1..3 * TICKETS_MAX).all(|number| taken.take(ticket(number))));
        assert!((0..3 * TICKETS_MAX).all(|number| !taken.take(ticket(number))));
        assert!(taken.0[0].numbers.len() as u64 <= TICKETS_MAX + 1);
    }
}
