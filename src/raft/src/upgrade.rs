//! Brings a server from the state of version 0.2.0 to the converted state, before it serves. One
//! server converts, and the others receive its snapshot (docs/adr/0051-the-upgrade-from-0-1-0.md).
//! `rules::control_plane::upgrade` chooses that server, and knows what the conversion changes.

use std::{
    collections::BTreeMap,
    fs,
    future::ready,
    io,
    path::PathBuf,
    time::{Duration, Instant},
};

use futures::{executor::block_on, future::join_all};
use openraft::{BasicNode, EntryPayload};
use serde::{Deserialize, Serialize};
use tokio::{task::spawn_blocking, time::sleep};

use super::{
    error::Error,
    format::encode_vote,
    machine::{last_event, position},
    node::Node,
    offline::OfflineFolder,
    options::Options,
    types::Vote,
};
use swell_peers::{Channel, Method, Peers};
use swell_records::server::{STATE_FORMAT, Servers};
use swell_rules::control_plane::upgrade::election::{Decision, Standing, decide};
use swell_system::files::{Survives, replace};
use swell_values::event_seq::EventSeq;

const ASK_EVERY: Duration = Duration::from_millis(100);

/// Interval at which a waiting server logs what it waits for.
const LOG_EVERY: Duration = Duration::from_secs(5);

const PROGRESS: Method<(), Progress> =
    Method::new("upgrade/progress", Channel::Calls).timeout(Duration::from_secs(2));

/// How far a server is with the upgrade.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Progress {
    Unconverted(Standing),
    /// It has the state that was converted after this event.
    Converted(EventSeq),
}

/// The open data directory of a server of version 0.2.0.
pub struct Upgrade {
    options: Options,
    folder: OfflineFolder,
    /// The newest membership in the log.
    members: openraft::Membership<u64, BasicNode>,
    standing: Standing,
}

impl Upgrade {
    /// Opens a data directory that a node has refused with [`Error::Unconverted`].
    pub async fn open(options: Options) -> io::Result<Self> {
        spawn_blocking(move || Self::read(options)).await?
    }

    fn read(options: Options) -> io::Result<Self> {
        let folder = OfflineFolder::open(&options.data_dir).map_err(io::Error::other)?;
        let applied = position(&folder.state().current())?;

        let mut members = applied.membership.membership().clone();
        let mut last = applied.last;
        while let Some(entries) = folder.entries_after(last)? {
            for entry in entries {
                last = Some(entry.log_id);
                if let EntryPayload::Membership(newer) = entry.payload {
                    members = newer;
                }
            }
        }

        let backs = match fs::read_to_string(backs_file(&folder)) {
            Ok(text) => Some(text.parse::<u64>().map_err(io::Error::other)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let standing = Standing {
            last: last.map_or((0, 0), |last| (last.leader_id.term, last.index)),
            applied: folder.state().view().applied(),
            term: folder.known_term()?,
            is_voter: members.voter_ids().any(|voter| voter == options.node_id),
            backs,
        };
        Ok(Self { options, folder, members, standing })
    }

    /// The record of the servers, by which the caller recognizes them.
    pub fn servers(&self) -> io::Result<Servers> {
        Servers::load(&self.folder.state().view()).map_err(io::Error::other)
    }

    /// Runs until the directory has the converted state, which needs a majority of the servers. If
    /// another server has converted, returns the node that received the state. The caller closes
    /// the port of `peers`, and shuts that node down.
    ///
    /// # Errors
    /// When the directory cannot be read or written. The upgrade may then be repeated.
    pub async fn run(mut self, peers: &Peers) -> io::Result<Option<Node>> {
        let addresses = self.members.nodes().map(|(id, node)| (*id, node.addr.clone()));
        peers.set_addresses(addresses.collect());

        let mut logged = Instant::now();
        loop {
            let standing = self.standing;
            peers.answer(&PROGRESS, move |_, ()| ready(Progress::Unconverted(standing)));

            let mut standings = BTreeMap::from([(peers.id(), standing)]);
            let mut missing = Vec::new();
            let ask =
                |server: u64| async move { (server, peers.call(server, &PROGRESS, &()).await) };
            let asked: Vec<_> = peers.others().into_iter().map(ask).collect();
            for (server, answer) in join_all(asked).await {
                match answer {
                    Ok(Progress::Converted(after)) => {
                        return self.receive(after, peers).await.map(Some);
                    }
                    Ok(Progress::Unconverted(other)) => standings.extend([(server, other)]),
                    Err(error) => missing.push(error.to_string()),
                }
            }

            match decide(peers.id(), &standings, self.members.get_joint_config()) {
                Decision::Wait => sleep(ASK_EVERY).await,
                Decision::Back(server) => self.back(server).await?,
                Decision::Convert { after_term } => {
                    spawn_blocking(move || self.convert(after_term + 1)).await??;
                    return Ok(None);
                }
            }

            if logged.elapsed() >= LOG_EVERY {
                logged = Instant::now();
                tracing::warn!(?missing, "waiting for the other servers to convert the state");
            }
        }
    }

    async fn back(&mut self, server: u64) -> io::Result<()> {
        let file = backs_file(&self.folder);
        let text = server.to_string();
        spawn_blocking(move || replace(&file, text.as_bytes(), Survives::PowerCuts)).await??;

        self.standing.backs = Some(server);
        tracing::info!(server, "leaving the conversion to another server");
        Ok(())
    }

    fn convert(self, term: u64) -> io::Result<()> {
        let vote = encode_vote(&Vote::new(term, self.options.node_id))?;
        block_on(self.folder.0.log.save_vote(vote))?;

        self.folder.convert(term)?;
        tracing::info!("converted the state of version 0.2.0");
        Ok(())
    }

    /// Follows the leader until its snapshot has replaced the state. The node applies no entry
    /// before that, because the leader's log begins after the conversion.
    async fn receive(self, after: EventSeq, peers: &Peers) -> io::Result<Node> {
        let Self { options, folder, .. } = self;
        // Later events may differ from those of the converted state, so they are fetched again.
        let discard = move || -> io::Result<()> {
            folder.events().discard_after(after.min(last_event(folder.state())?))?;
            Ok(folder.events().sync()?)
        };
        spawn_blocking(discard).await??;

        tracing::info!("waiting for the converted state from the leader");
        let options = Options { awaits_conversion: true, ..options };
        let node =
            Node::start_with_peers(options, peers.clone()).await.map_err(io::Error::other)?;
        while converted_after(&node)?.is_none() {
            if let Ok(why) = tokio::time::timeout(ASK_EVERY, node.stopped()).await {
                return Err(io::Error::other(Error::Stopped(why)));
            }
        }

        tracing::info!("received the converted state");
        Ok(node)
    }
}

/// Tells the servers that still have the state of version 0.2.0 that `node` has the converted one.
pub fn announce(node: &Node) -> io::Result<()> {
    if let Some((peers, after)) = node.peers().zip(converted_after(node)?) {
        peers.answer(&PROGRESS, move |_, ()| ready(Progress::Converted(after)));
    }
    Ok(())
}

/// The last event before the conversion to the current format. The state of the previous release
/// may remember a conversion of its own, which does not count.
fn converted_after(node: &Node) -> io::Result<Option<EventSeq>> {
    let servers = Servers::load(&node.view()).map_err(io::Error::other)?;
    Ok(if servers.format == STATE_FORMAT { servers.converted_after } else { None })
}

/// The file beside the log that has the id of the server that this one backs. Each conversion has
/// its own, because the choice in an earlier one does not bind.
fn backs_file(folder: &OfflineFolder) -> PathBuf {
    folder.0.log.path().join(format!("BACKS-{STATE_FORMAT}"))
}
