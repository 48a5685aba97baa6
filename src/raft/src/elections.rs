//! Sends heartbeats, decides when a leader counts as gone, and answers candidates.
//!
//! On its own, openraft would wait for the leader's lease to expire and then for its election
//! timeout. This module ends the lease early. That is safe, because no read relies on a lease
//! (docs/adr/0021-raft-between-servers.md).

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use openraft::raft::{TransferLeaderRequest, VoteRequest};
use parking_lot::Mutex;
use tokio::net::TcpStream;

use crate::{
    consensus::Consensus,
    format::{id_of, id_record, vote_record},
    messages::{Ballot, Candidacy, TRANSFER, Transfer, VOTE},
    types::Vote,
};

/// This server's part in elections.
pub struct Elections {
    consensus: Arc<Consensus>,
    may_campaign: AtomicBool,
    /// The earliest time at which this server may campaign. Until then it leaves time for an
    /// earlier campaign: its own, or one that it voted for.
    next_campaign: Mutex<Instant>,
    /// Time at which this server's last campaign began.
    campaigned: Mutex<Option<Instant>>,
}

impl Elections {
    /// Begins to watch the leader and to answer candidates.
    pub fn start(consensus: &Arc<Consensus>) -> Arc<Self> {
        let may_campaign = AtomicBool::new(!consensus.options.awaits_conversion);
        let next_campaign = Mutex::new(Instant::now());
        let elections = Arc::new(Self {
            consensus: Arc::clone(consensus),
            may_campaign,
            next_campaign,
            campaigned: Mutex::default(),
        });
        consensus.answer(&VOTE, &elections, Self::vote);
        consensus.answer(&TRANSFER, &elections, Self::transfer);
        consensus.spawn(Arc::clone(&elections).watch());
        consensus.spawn(Arc::clone(&elections).beat());
        elections
    }

    /// From now on this server only votes for others.
    pub fn stop_campaigning(&self) {
        self.may_campaign.store(false, Ordering::Relaxed);
        self.consensus.raft.runtime_config().elect(false);
    }

    async fn beat(self: Arc<Self>) {
        loop {
            tokio::time::sleep(self.consensus.options.heartbeat).await;
            self.consensus.until_others().await;
            if self.consensus.leadership.borrow().is_leader {
                self.consensus.raft.trigger().heartbeat().await.ok();
            }
        }
    }

    async fn watch(self: Arc<Self>) {
        let Consensus { options, raft, in_touch, .. } = &*self.consensus;
        loop {
            // The delay is random, so that two followers seldom campaign at once.
            tokio::time::sleep(options.heartbeat.mul_f64(0.1 + 0.4 * fastrand::f64())).await;
            self.consensus.until_others().await;
            self.consensus.check_contact();
            if self.is_due()
                && self.is_leader_gone().await
                && self.end_lease().await
                && self.is_due()
            {
                self.hold_back(if *in_touch.borrow() {
                    options.heartbeat
                } else {
                    options.election_timeout_min
                });
                *self.campaigned.lock() = Some(Instant::now());
                raft.trigger().elect(true).await.ok();
            }
        }
    }

    fn is_due(&self) -> bool {
        self.may_campaign.load(Ordering::Relaxed) && *self.next_campaign.lock() <= Instant::now()
    }

    fn is_campaigning(&self) -> bool {
        let began = *self.campaigned.lock();
        began.is_some_and(|began| began.elapsed() < self.consensus.options.heartbeat)
    }

    fn hold_back(&self, time: Duration) {
        *self.next_campaign.lock() = Instant::now() + time;
    }

    /// Whether no leader is known, or the known leader is gone.
    async fn is_leader_gone(&self) -> bool {
        let Some(leader) = self.consensus.leadership.borrow().leader else { return true };
        self.is_gone(leader).await
    }

    /// Whether `leader` is gone. That is so if no leader was heard from for an election timeout, or
    /// if a heartbeat is late and the address of `leader` refuses connections.
    async fn is_gone(&self, leader: u64) -> bool {
        let Consensus { options, peers, .. } = &*self.consensus;
        let silence = self.consensus.silence();
        if silence >= options.election_timeout_min {
            return true;
        }
        if silence < options.heartbeat * 3 / 2 || leader == options.node_id {
            return false;
        }

        let Some(address) =
            peers.as_ref().and_then(|peers| peers.addresses().borrow().get(&leader).cloned())
        else {
            return false;
        };
        let connected =
            tokio::time::timeout(options.heartbeat / 3, TcpStream::connect(address)).await;
        matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Ends the lease of the leader that this server follows, if that leader is gone. Returns false
    /// if this server follows no leader, since openraft itself repeats a failed election.
    async fn end_lease(&self) -> bool {
        let Consensus { raft, options, .. } = &*self.consensus;
        // This call waits while a vote is being saved, so it may return a leader that the caller
        // did not know yet.
        let Ok(vote) = raft.with_raft_state(|state| *state.vote_ref()).await else { return false };
        let leader = vote.leader_id.voted_for;

        // openraft ends a lease only when it is told of a leadership transfer. A transfer from the
        // leader to itself has no other effect.
        vote.committed
            && leader != options.node_id
            && self.is_gone(leader).await
            && raft
                .handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None))
                .await
                .is_ok()
    }

    async fn vote(self: Arc<Self>, candidate: u64, candidacy: Candidacy) -> Option<Ballot> {
        let Consensus { raft, stop_signal, options, .. } = &*self.consensus;
        // Every voter once had log entries. A voter with an empty log has lost them, and must
        // abstain: it could otherwise elect a server that lacks them too.
        if stop_signal.stopped().is_some()
            || self.consensus.metrics(|metrics| metrics.last_log_index.is_none())
        {
            return None;
        }

        let vote = Vote::new(candidacy.term, candidate);
        let last_log_id = candidacy.last.map(id_of);
        let request = VoteRequest { vote, last_log_id, leadership_transfer: candidacy.is_transfer };
        let response = if !candidacy.is_pre_vote {
            raft.vote(request).await.ok()?
        } else if self.is_leader_gone().await {
            self.end_lease().await;
            let response = raft.pre_vote(request).await.ok()?;
            // If two servers with equal logs campaign at once, only the one with the lower id
            // continues. Otherwise each would vote for itself.
            if response.last_log_id == last_log_id
                && options.node_id < candidate
                && self.is_campaigning()
            {
                return None;
            }
            response
        } else {
            return None;
        };

        if response.vote_granted {
            self.hold_back(options.heartbeat);
        }
        Some(Ballot {
            granted: response.vote_granted,
            vote: vote_record(&response.vote),
            last: response.last_log_id.map(id_record),
        })
    }

    async fn transfer(self: Arc<Self>, leader: u64, Transfer { term, to, last }: Transfer) {
        if to == self.consensus.options.node_id && !self.may_campaign.load(Ordering::Relaxed) {
            return;
        }
        let request =
            TransferLeaderRequest::new(Vote::new_committed(term, leader), to, last.map(id_of));
        if let Ok(Err(error)) = self.consensus.raft.handle_transfer_leader(request).await {
            tracing::warn!(leader, %error, "failed to take over the leadership");
        }
    }
}
