//! Receives a leader's entries and snapshots, unless this server has lost entries that it had
//! acknowledged.

use std::{future::ready, io, path::PathBuf, sync::Arc, time::Duration};

use futures::StreamExt as _;
use openraft::raft::{AppendEntriesRequest, StreamAppendError};
use swell_peers::{ByteStream, no_bytes};
use swell_storage::{PlantedBug, checkpoint::SnapshotStore, log::FlushedLog};
use tokio::{sync::Semaphore, task::spawn_blocking};

use crate::{
    consensus::Consensus,
    folder,
    format::{VoteRecord, entry_of, id_of, id_record, vote_record},
    machine::describe,
    messages::{APPEND, Append, Appended, Replication, SNAPSHOT, SnapshotOffer, frame, frames},
    snapshot_files,
    types::{Entry, Types, Vote},
};

struct Replica {
    consensus: Arc<Consensus>,
    flushed: FlushedLog,
    snapshots: Arc<SnapshotStore>,
    /// One snapshot is received at a time.
    receiving: Semaphore,
}

/// Registers the handlers for entries and snapshots from other servers.
pub fn serve(consensus: &Arc<Consensus>, flushed: FlushedLog, snapshots: Arc<SnapshotStore>) {
    let Some(peers) = &consensus.peers else { return };
    let replica = Arc::new(Replica {
        consensus: Arc::clone(consensus),
        flushed,
        snapshots,
        receiving: Semaphore::new(1),
    });
    let appending = Arc::clone(&replica);
    peers.answer_stream(&APPEND, move |leader, replication, bytes| {
        Arc::clone(&appending).append(leader, replication, bytes)
    });
    peers.answer_stream(&SNAPSHOT, move |leader, offer, bytes| {
        // A separate task, so that it cleans up even if the leader cancels the request.
        let received = tokio::spawn(Arc::clone(&replica).receive(leader, offer, bytes));
        async move { (received.await.unwrap_or_else(|error| Err(error.to_string())), no_bytes()) }
    });
}

impl Replica {
    /// Stops this server permanently if its log lacks entries that the leader knows it has
    /// acknowledged. Such a server has lost its votes too.
    async fn check(&self, Replication { term, acknowledged }: Replication) -> Result<(), String> {
        let Consensus { raft, stop_signal, progress, options, .. } = &*self.consensus;
        let held = self.flushed.last().max(progress.last().map(|last| last.index));
        // The check applies only to a current leader, since the leader of a later term may have
        // truncated entries that an earlier leader sent.
        if held < acknowledged
            && !PlantedBug::AcknowledgeBeforeSync.is_on()
            && stop_signal.stopped().is_none()
            && raft
                .with_raft_state(move |state| state.vote_ref().leader_id.term <= term)
                .await
                .unwrap_or(false)
        {
            stop_signal.stop(&folder::mark_outdated(options));
        }
        stop_signal.stopped().map_or(Ok(()), Err)
    }

    async fn append(
        self: Arc<Self>,
        leader: u64,
        replication: Replication,
        bytes: ByteStream,
    ) -> (Result<(), String>, ByteStream) {
        if let Err(why) = self.check(replication).await {
            return (Err(why), no_bytes());
        }
        let raft = self.consensus.raft.clone();
        let vote = Vote::new_committed(replication.term, leader);
        let requests = frames::<Append<'static>>(bytes).scan((), move |_, append| {
            let request = append.and_then(|append| self.request(vote, append));
            ready(
                request
                    .inspect_err(
                        |error| tracing::debug!(leader, %error, "entries of a leader ended"),
                    )
                    .ok(),
            )
        });

        let answers = raft.stream_append(requests.boxed()).map(|answer| {
            frame(&match answer.map_err(io::Error::other)? {
                Ok(last) => Appended::Matched(last.map(id_record)),
                Err(StreamAppendError::Conflict(missing)) => Appended::Conflict(id_record(missing)),
                Err(StreamAppendError::HigherVote(vote)) => {
                    Appended::HigherVote(vote_record(&vote))
                }
            })
        });
        (Ok(()), answers.boxed())
    }

    fn request(&self, vote: Vote, append: Append<'_>) -> io::Result<AppendEntriesRequest<Types>> {
        let entries: Vec<Entry> =
            append.entries.into_iter().map(entry_of).collect::<io::Result<_>>()?;
        if append.has_majority && vote.leader_id.term >= self.consensus.leadership.borrow().term {
            self.consensus.record_leader_contact(Duration::ZERO);
        }
        Ok(AppendEntriesRequest {
            vote,
            prev_log_id: append.previous.map(id_of),
            entries,
            leader_commit: append.committed.map(id_of),
        })
    }

    async fn receive(
        self: Arc<Self>,
        leader: u64,
        offer: SnapshotOffer,
        bytes: ByteStream,
    ) -> Result<VoteRecord, String> {
        self.check(offer.replication).await?;
        let _only = self
            .receiving
            .try_acquire()
            .map_err(|_| "the follower is already receiving another snapshot".to_owned())?;
        let folder = self.snapshots.unfinished();
        let index = offer.manifest.applied;
        let installed = self.install(folder.clone(), leader, offer, bytes).await;

        // The directory is already gone if the snapshot was installed. If this removal fails, the
        // next start removes the directory.
        tokio::fs::remove_dir_all(folder).await.ok();
        match &installed {
            Ok(_) => tracing::info!(leader, index, "snapshot received"),
            Err(error) => tracing::warn!(leader, index, %error, "failed to receive a snapshot"),
        }
        installed.map(|vote| vote_record(&vote)).map_err(|error| error.to_string())
    }

    async fn install(
        &self,
        folder: PathBuf,
        leader: u64,
        offer: SnapshotOffer,
        bytes: ByteStream,
    ) -> io::Result<Vote> {
        let files = snapshot_files::write(folder, offer.manifest, bytes).await?;
        let snapshot = spawn_blocking(move || describe(files)).await??;
        let vote = Vote::new_committed(offer.replication.term, leader);
        Ok(self
            .consensus
            .raft
            .install_full_snapshot(vote, snapshot)
            .await
            .map_err(io::Error::other)?
            .vote)
    }
}
