//! Changes the data directory of a stopped node, for a restore or a recovery. It can apply the
//! entries in the log, and make one server the only voter without asking any other server. All
//! calls block.

use std::{collections::BTreeMap, fs, io, path::Path, sync::Arc};

use futures::executor::block_on;
use openraft::BasicNode;

use super::{
    error::Error,
    folder::{OUTDATED, Opened, is_unconverted, open_parts},
    format::{Position, decode_entry, decode_vote, encode_id, encode_position, encode_vote},
    machine::{apply_entry, last_event, position},
    types::{Entry, LogId, Membership, Vote},
};
use swell_records::{change::AppliedBatch, cluster::Cluster};
use swell_rules::control_plane::upgrade;
use swell_storage::{EventStore, StateStore, state::Applied};
use swell_system::crash;

/// Bytes of log entries in one transaction.
const BATCH_BYTES: usize = 4 << 20;

/// The open databases of a data directory. No node can start on that directory while they are open.
pub struct OfflineFolder(pub(crate) Opened);

impl OfflineFolder {
    /// Opens the databases as a node does, and creates those that are missing.
    ///
    /// # Errors
    /// When a node runs on them, or they are damaged.
    pub fn open(data_dir: &Path) -> Result<Self, Error> {
        open_parts(data_dir).map(Self)
    }

    /// Returns the database of state.
    pub fn state(&self) -> &StateStore {
        &self.0.state
    }

    /// Returns the event log.
    pub fn events(&self) -> &EventStore {
        &self.0.events
    }

    /// Index of the newest entry that the log or state holds.
    pub fn last_index(&self) -> u64 {
        self.0.log.bounds().0.end.saturating_sub(1).max(self.0.state.view().applied())
    }

    /// Term of the newest entry that the log or state holds.
    pub fn last_term(&self) -> io::Result<u64> {
        let mut last = position(&self.0.state.current())?.last;
        for bytes in self.0.log.read(self.last_index()..u64::MAX, BATCH_BYTES)? {
            last = last.max(Some(decode_entry(&bytes)?.log_id));
        }
        Ok(last.map_or(0, |last| last.leader_id.term))
    }

    /// The latest term in which this server has voted or received an entry.
    pub(crate) fn known_term(&self) -> io::Result<u64> {
        let vote = self.0.log.vote().as_deref().map(decode_vote).transpose()?;
        Ok(self.last_term()?.max(vote.map_or(0, |vote| vote.leader_id.term)))
    }

    /// The next entries after `last`, or `None` at the end of the log.
    pub(crate) fn entries_after(&self, last: Option<LogId>) -> io::Result<Option<Vec<Entry>>> {
        let first = last.map_or(0, |last| last.index + 1);
        let mut entries = Vec::new();
        for bytes in self.0.log.read(first..u64::MAX, BATCH_BYTES)? {
            let entry = decode_entry(&bytes)?;
            // This entry is from an earlier term than a snapshot that was installed over it, so no
            // majority had the entry.
            if Some(entry.log_id) <= last {
                break;
            }
            entries.push(entry);
        }
        Ok((!entries.is_empty()).then_some(entries))
    }

    /// Applies the rest of the log, committed or not, because a lost leader may have acknowledged
    /// any of these entries. The state of version 0.2.0 is converted first. Afterward the directory
    /// must never rejoin its former cluster.
    pub fn apply_log(&self) -> io::Result<()> {
        let Opened { log, state, events, .. } = &self.0;
        if is_unconverted(log, &state.view()).map_err(io::Error::other)? {
            return self.convert(self.known_term()? + 1);
        }

        let db = state.current();
        let mut position = position(&db)?;
        while let Some(entries) = self.entries_after(position.last)? {
            let mut tx = db.transaction();
            let mut batch = AppliedBatch::default();
            for entry in entries {
                apply_entry(&mut tx, &mut position, &mut batch, entry)?;
            }
            events.append(batch.events.iter().map(Arc::as_ref))?;
            tx.commit(&applied(&position)?)?;
        }
        Ok(())
    }

    /// Converts the state of version 0.2.0 and applies the rest of the log, in one transaction. The
    /// result counts as a further entry, in `term`. No log has that entry, so other servers can
    /// reach it only through a snapshot.
    pub(crate) fn convert(&self, term: u64) -> io::Result<()> {
        let Opened { state, events, .. } = &self.0;
        let after = last_event(state)?;
        events.discard_after(after)?;

        let db = state.current();
        let mut tx = db.transaction();
        upgrade::convert(&mut tx).map_err(io::Error::other)?;

        // The current rules decide the commands that this server has not applied. They may decide
        // otherwise than another server did before it stopped. That cannot split the cluster,
        // because every other server discards its state for this one. A command that they reject
        // changes nothing, but may have been confirmed, so the operator is told.
        let mut position = position(&db)?;
        while let Some(entries) = self.entries_after(position.last)? {
            let mut batch = AppliedBatch::default();
            for entry in entries {
                let index = entry.log_id.index;
                let answered = apply_entry(&mut tx, &mut position, &mut batch, entry)?;
                let answers = answered.into_iter().flat_map(|(_, answers)| answers);
                for rejection in answers.filter_map(Result::err) {
                    tracing::warn!(index, %rejection, "rejected a command from before the upgrade");
                }
            }
            events.append(batch.events.iter().map(Arc::as_ref))?;
        }
        upgrade::finish(&mut tx, after).map_err(io::Error::other)?;

        let id = LogId::new_term_index(term, self.last_index() + 1);
        position.last = Some(id);
        events.sync()?;
        crash::point("upgrade::before_commit");
        tx.commit(&applied(&position)?)?;
        db.sync()?;

        // After a crash here, the next start finds state ahead of the log, and does the rest.
        crash::point("upgrade::after_commit");
        self.restart_log(id)
    }

    /// Replaces the log up to `id`, which state has reached, with a snapshot.
    fn restart_log(&self, id: LogId) -> io::Result<()> {
        let Opened { log, state, snapshots, .. } = &self.0;
        snapshots.finish(&snapshots.begin(&state.current())?)?;
        Ok(block_on(log.purge(id.index, encode_id(id)?))?)
    }

    /// Makes `node` the only voter, with an entry after the index `after` and in a later term than
    /// any known one. The log restarts after a new snapshot, which joining servers receive. The
    /// call may be repeated after a crash.
    pub fn make_sole_voter(self, node: u64, peer_address: &str, after: u64) -> io::Result<()> {
        let Opened { log, state, events, .. } = &self.0;
        let db = state.current();
        let cluster = Cluster::load(&state.view()).map_err(io::Error::other)?;
        let term = self.known_term()?.max(cluster.epoch.0);
        let index = after.max(self.last_index());
        if term.max(index) > u64::MAX / 2 {
            return Err(io::Error::other("the Raft term or log index is too large to be valid"));
        }

        let id = LogId::new_term_index(term + 1, index + 1);
        let membership = Membership::new(
            Some(id),
            BTreeMap::from([(node, BasicNode::new(peer_address))]).into(),
        );
        events.discard_after(cluster.last_event)?;
        events.sync()?;
        block_on(log.save_vote(encode_vote(&Vote::new(term + 1, node))?))?;
        db.transaction().commit(&applied(&Position { last: Some(id), membership })?)?;
        db.sync()?;
        self.restart_log(id)?;
        let outdated = log.path().join(OUTDATED);
        if outdated.exists() { fs::remove_file(outdated) } else { Ok(()) }
    }
}

fn applied(position: &Position) -> io::Result<Applied> {
    Ok(Applied {
        index: position.last.map_or(0, |last| last.index),
        log_flushed: None,
        details: encode_position(position)?,
    })
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::{Node, Options, format::encode_entry, types::Commands};
    use swell_records::{
        command::{ClusterAction, Command},
        event::follow_chain,
        server::{Server, ServerState, Servers},
        tables::Tables as _,
    };
    use swell_values::{event_seq::EventSeq, principal::Principal};

    /// Starts a node on a state that has `format`, and returns why it refuses.
    async fn refusal(format: u32) -> String {
        let dir = tempfile::tempdir().unwrap();
        let folder = OfflineFolder::open(dir.path()).unwrap();
        let server = Server {
            info: swell_rules::testing::server_info(1),
            state: ServerState::Voter,
            has_diverged: false,
            key: None,
            is_out_of_space: false,
        };
        let db = folder.state().current();
        let mut tx = db.transaction();
        tx.put(&Servers { members: [(1, server)].into(), format, ..Servers::default() }).unwrap();
        tx.commit(&applied(&Position::default()).unwrap()).unwrap();
        db.sync().unwrap();
        drop(db);
        drop(folder);

        Node::start(Options::new(dir.path(), 1)).await.err().unwrap().to_string()
    }

    #[tokio::test]
    async fn state_of_another_version_is_refused_with_the_version_to_use() {
        assert!(refusal(1).await.contains("with version 0.2.0 first"));
        assert!(refusal(2).await.contains("`swell server` converts it"));
        assert!(refusal(4).await.contains("a later version"));
    }

    #[tokio::test]
    async fn sole_voter_keeps_entries_that_it_did_not_know_to_be_committed() {
        let dir = tempfile::tempdir().unwrap();
        let command = Command {
            action: ClusterAction::BeginBackup.into(),
            principal: Principal::system("test"),
            at: Default::default(),
            monotonic: Default::default(),
            idempotency_key: None,
            fingerprint: None,
            epoch: None,
            if_revision: None,
        };
        let three: BTreeMap<u64, BasicNode> =
            (1..=3).map(|id| (id, BasicNode::default())).collect();
        let normal = || {
            EntryPayload::Normal(Commands {
                ticket: Default::default(),
                commands: Arc::new(vec![command.clone()]),
            })
        };
        let encoded = |(index, payload)| {
            (
                index,
                encode_entry(&Entry { log_id: LogId::new_term_index(7, index), payload }).unwrap(),
            )
        };
        let entries = (0..)
            .zip([EntryPayload::Membership(three.into()), normal(), normal()])
            .map(encoded)
            .collect();
        let folder = OfflineFolder::open(dir.path()).unwrap();
        folder.0.log.append_here(entries, Box::new(|written| written.unwrap())).await.unwrap();
        assert_eq!((folder.last_term().unwrap(), folder.last_index()), (7, 2));
        folder.apply_log().unwrap();
        // An event of an entry that reached neither the log nor state.
        folder.events().show_up_to(EventSeq { index: 2, ordinal: 0 });
        let mut orphan = folder.events().range(EventSeq::default(), 1).unwrap();
        orphan[0].seq.index = 3;
        folder.events().append(&orphan).unwrap();
        folder.make_sole_voter(4, "127.0.0.1:1", 0).unwrap();

        let node = Node::start(Options::new(dir.path(), 4)).await.unwrap();
        assert!(node.leadership().wait_for(|now| now.is_leader).await.unwrap().term > 7);
        let events = node.events().range(EventSeq::default(), 9).unwrap();
        let cluster = Cluster::load(&node.view()).unwrap();
        assert_eq!(
            (events.len(), follow_chain(Default::default(), &events)),
            (2, Ok(cluster.event_head))
        );
        assert_eq!(node.events().last_written().unwrap(), cluster.last_event);
        node.shutdown().await.unwrap();
    }
}
