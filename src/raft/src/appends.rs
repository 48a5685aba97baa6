//! Tracks the appends in one replication stream to a follower. Decides when the follower is sent a
//! new commit index, and which of its answers are passed to openraft.

use std::{collections::VecDeque, time::Duration};

use openraft::{EntryPayload, LogIdOptionExt as _, raft::AppendEntriesRequest};
use tokio::time::Instant;

use crate::types::{Entry, LogId, Types};

/// Minimum interval between commit updates to a follower, unless a server waits for a commit. The
/// follower then applies many entries in one batch, and needs no second message for each entry.
/// Heartbeats, and therefore linearizable reads, always carry the commit.
const COMMIT_EVERY: Duration = Duration::from_millis(10);

/// The record of the appends that were sent to one follower.
#[derive(Default)]
pub struct Appends {
    /// The entry at which each unanswered append ends, oldest first.
    unanswered: VecDeque<Option<LogId>>,
    /// The entry at which the newest append ends.
    last: Option<LogId>,
    /// The newest entry whose commit another server may be waiting for.
    awaited: Option<LogId>,
    /// The newest commit that was sent, and when.
    committed: Option<(LogId, Instant)>,
}

impl Appends {
    /// How many appends the follower has not answered.
    pub fn in_flight(&self) -> usize {
        self.unanswered.len()
    }

    /// The index after the last entry that was sent.
    pub fn end(&self) -> u64 {
        self.last.next_index()
    }

    /// The time until which commits are withheld, or `None` if the next commit may be sent at once.
    pub fn withheld_until(&self, now: Instant) -> Option<Instant> {
        let (committed, at) = self.committed?;
        Some(at + COMMIT_EVERY).filter(|until| now < *until && self.awaited <= Some(committed))
    }

    /// Records that `request` is being sent, and returns the commit to send with it.
    pub fn send(&mut self, request: &AppendEntriesRequest<Types>, now: Instant) -> Option<LogId> {
        self.awaited = request
            .entries
            .iter()
            .rfind(|entry| is_awaited(entry))
            .map(|entry| entry.log_id)
            .or(self.awaited);
        self.last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        self.unanswered.push_back(self.last);

        // openraft offers each commit only once. A commit is therefore withheld only while a sent
        // entry is uncommitted, since a later commit is then certain to follow.
        let is_withheld = self.withheld_until(now).is_some() && request.leader_commit < self.last;
        let is_new = |commit: &LogId| self.committed.is_none_or(|(sent, _)| sent < *commit);
        if let Some(commit) = request.leader_commit.filter(|commit| !is_withheld && is_new(commit))
        {
            self.committed = Some((commit, now));
        }
        self.committed.map(|(commit, _)| commit)
    }

    /// Records that the oldest append was answered, and returns whether a success may be passed on
    /// to openraft.
    ///
    /// openraft treats a success as the answer to every append that ends at the same entry,
    /// including a later append without entries. A long-delayed answer could thus confirm, for a
    /// linearizable read, a leadership that has since ended.
    pub fn answer(&mut self) -> bool {
        self.unanswered.pop_front() != self.unanswered.front().copied()
    }
}

/// Whether another server may wait for the commit of `entry`. A server that proposes an entry takes
/// the answers from its own state machine, so it needs the commit. Only the leader waits for the
/// leader's own commands.
fn is_awaited(entry: &Entry) -> bool {
    !matches!(&entry.payload, EntryPayload::Normal(group) if !group.is_forwarded())
}

#[cfg(test)]
mod tests {
    use swell_records::{
        cluster::clock::MonotonicTime, command::Command, fleet::EnvironmentAction,
    };
    use swell_values::{principal::Principal, units::Timestamp};

    use super::*;
    use crate::types::{Commands, Ticket, Vote};

    const LEADER: u64 = 1;
    const FOLLOWER: u64 = 2;

    fn id(index: u64) -> Option<LogId> {
        Some(LogId::new_term_index(1, index))
    }

    /// An append that follows the entry `previous`. It carries one entry if `proposer` is set.
    fn request(
        previous: u64,
        proposer: Option<u64>,
        committed: u64,
    ) -> AppendEntriesRequest<Types> {
        let entry = |run| {
            let command = Command {
                action: EnvironmentAction::Unfreeze { name: "production".parse().unwrap() }.into(),
                principal: Principal::system("test"),
                at: Timestamp(0),
                monotonic: MonotonicTime { run: LEADER, ..MonotonicTime::default() },
                idempotency_key: None,
                fingerprint: None,
                epoch: None,
                if_revision: None,
            };
            let group = Commands {
                ticket: Ticket { run, number: previous },
                commands: vec![command].into(),
            };
            Entry {
                log_id: LogId::new_term_index(1, previous + 1),
                payload: EntryPayload::Normal(group),
            }
        };

        let vote = Vote::new_committed(1, LEADER);
        let entries = proposer.map(entry).into_iter().collect();
        AppendEntriesRequest {
            vote,
            prev_log_id: id(previous),
            entries,
            leader_commit: id(committed),
        }
    }

    #[test]
    fn commits_of_the_leader_s_own_commands_go_together() {
        let mut appends = Appends::default();
        let start = Instant::now();
        assert_eq!(appends.send(&request(5, Some(LEADER), 5), start), id(5));
        assert_eq!(appends.send(&request(6, Some(LEADER), 6), start), id(5));
        assert_eq!(appends.withheld_until(start), Some(start + COMMIT_EVERY));
        assert_eq!(appends.end(), 8);
        assert_eq!(appends.send(&request(7, None, 7), start + COMMIT_EVERY), id(7));

        let later = start + 9 * COMMIT_EVERY;
        appends.send(&request(7, Some(LEADER), 7), later);
        assert_eq!(
            appends.send(&request(8, None, 8), later),
            id(8),
            "after a quiet time the first goes at once"
        );
    }

    #[test]
    fn commit_of_a_forwarded_entry_goes_at_once() {
        let mut appends = Appends::default();
        let now = Instant::now();
        appends.send(&request(5, Some(FOLLOWER), 4), now);
        assert_eq!(appends.send(&request(6, Some(LEADER), 5), now), id(5));
        assert_eq!(appends.withheld_until(now), None);
        assert_eq!(appends.send(&request(7, None, 6), now), id(6));
        assert_eq!(appends.send(&request(7, Some(LEADER), 7), now), id(6));
    }

    #[test]
    fn last_commit_is_not_withheld_from_a_follower_that_lags() {
        let mut appends = Appends::default();
        let now = Instant::now();
        appends.send(&request(5, Some(LEADER), 5), now);
        assert_eq!(appends.send(&request(6, Some(LEADER), 7), now), id(7));
    }

    #[test]
    fn answer_does_not_count_for_an_append_that_was_sent_later() {
        let mut appends = Appends::default();
        let now = Instant::now();
        for (previous, proposer) in
            [(5, Some(LEADER)), (6, Some(LEADER)), (7, None), (7, None), (7, Some(LEADER))]
        {
            appends.send(&request(previous, proposer, 5), now);
        }
        assert_eq!([(); 5].map(|()| appends.answer()), [true, false, false, true, true]);
        assert_eq!(appends.in_flight(), 0);
    }
}
