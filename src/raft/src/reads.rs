//! Linearizable reads on any server. The leader returns a read index once a majority has confirmed
//! its leadership, and the reader waits until its own server has applied that index. All readers
//! that arrive while one request is in flight share the next request.

use std::sync::Arc;

use openraft::ReadPolicy;
use swell_peers::{Channel, Method};
use tokio::sync::watch;

use crate::consensus::{Consensus, retry};

/// Asks for the read index. A server that cannot confirm its leadership answers with `None`.
const READ_INDEX: Method<(), Option<u64>> = Method::new("raft/read-index", Channel::Consensus);

/// The readers of one server.
pub struct Reads {
    consensus: Arc<Consensus>,
    /// The number of the newest reader. Readers are numbered as they arrive.
    asked: watch::Sender<u64>,
    answered: watch::Sender<Answered>,
}

/// The answer to the last request for a read index.
#[derive(Default)]
struct Answered {
    /// The newest reader that arrived before the request.
    last_reader: u64,
    index: u64,
}

impl Reads {
    /// Begins to request read indexes for local readers, and to answer the requests of other
    /// servers.
    pub fn start(consensus: &Arc<Consensus>) -> Arc<Self> {
        let (asked, answered) = Default::default();
        let reads = Arc::new(Self { consensus: Arc::clone(consensus), asked, answered });
        consensus.answer(&READ_INDEX, &reads, |reads, _, ()| async move { reads.confirm().await });
        consensus.spawn(Arc::clone(&reads).keep_asking());
        reads
    }

    /// Waits until views include everything that was acknowledged before the call. The caller must
    /// set a timeout.
    pub async fn catch_up(&self) {
        if self.is_alone() {
            return;
        }
        let mut number = 0;
        self.asked.send_modify(|last| {
            *last += 1;
            number = *last;
        });

        let index = self
            .answered
            .subscribe()
            .wait_for(|answer| answer.last_reader >= number)
            .await
            .map_or(u64::MAX, |answer| answer.index);
        self.consensus.progress.reached(index).await;
    }

    /// Whether a read needs no read index: no other server can have acknowledged anything, and this
    /// server has applied everything that it acknowledged before its start.
    fn is_alone(&self) -> bool {
        self.consensus.metrics(|metrics| {
            metrics.state.is_leader()
                && metrics.membership_config.nodes().map(|(id, _)| *id).eq([metrics.id])
                && metrics.last_applied >= *metrics.membership_config.log_id()
                && metrics
                    .last_applied
                    .is_some_and(|last| last.leader_id.term == metrics.current_term)
        })
    }

    async fn keep_asking(self: Arc<Self>) {
        let mut asked = self.asked.subscribe();
        let mut served = 0;
        loop {
            let Ok(last) = asked.wait_for(|last| *last > served).await.map(|last| *last) else {
                return;
            };
            let (term, leader) = self.consensus.leader_after(0).await;
            tokio::select! {
                index = retry(|| self.ask(leader)) => {
                    served = last;
                    self.answered.send_replace(Answered { last_reader: last, index });
                }
                _ = self.consensus.leader_after(term) => {}
            }
        }
    }

    async fn ask(&self, leader: u64) -> Option<u64> {
        if leader == self.consensus.options.node_id {
            return self.confirm().await;
        }
        self.consensus.call(leader, &READ_INDEX, &()).await?
    }

    async fn confirm(&self) -> Option<u64> {
        Some(
            self.consensus
                .raft
                .get_read_linearizer(ReadPolicy::ReadIndex)
                .await
                .ok()?
                .read_log_id()
                .index(),
        )
    }
}
