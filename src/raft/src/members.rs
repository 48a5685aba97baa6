//! Reads the Raft membership, changes it by one server at a time, and transfers the leadership. Any
//! server can be asked, and the leader does the work. The caller decides whether a change is wise.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use openraft::{BasicNode, ChangeMembers, EntryPayload, Instant as _, Precondition};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use swell_peers::{Channel, Method};
use swell_wire::interfaces::ProposeError;

use crate::{
    consensus::{Consensus, retry, since_majority},
    types::Metrics,
};

/// Maximum number of entries by which a server may lag and still take over the leadership. Nothing
/// is written until that server has caught up.
const TRANSFER_LAG_MAX: u64 = 256;

// A server answers each of these methods with `None` if it does not lead, or cannot do the work
// yet.
const MEMBERS: Method<(), Option<Members>> = Method::new("raft/members", Channel::Calls);
const CHANGE: Method<(u64, MembersChange), Option<Result<u64, MembersError>>> =
    Method::new("raft/change-members", Channel::Calls);
const HAND_OVER: Method<u64, Option<Result<(), MembersError>>> =
    Method::new("raft/hand-over", Channel::Calls);

/// The members of the Raft cluster, as one server sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// Index of the log entry that created this membership. A change passes it as a precondition.
    pub version: u64,
    pub term: u64,
    pub leader: Option<u64>,
    /// Index of the last log entry on the server that gives this view.
    pub last_index: u64,
    pub servers: BTreeMap<u64, Member>,
}

/// One member of the Raft cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// HOST:PORT of its peer port.
    pub address: String,
    /// False for a learner, which receives the log but does not count toward the majority.
    pub is_voter: bool,
    /// Index up to which the member has the log on disk. Only the leader knows it, and only once
    /// the member has answered.
    pub matched: Option<u64>,
    /// Time since the leader sent the last message that the member answered. Zero for the leader
    /// itself. Only the leader knows this time.
    pub last_contact: Option<Duration>,
}

/// A change of the membership that affects one server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembersChange {
    AddLearner {
        server: u64,
        address: String,
    },
    /// Makes a learner a voter.
    Promote(u64),
    /// Removes a voter or learner. A leader that is removed hands the leadership over.
    Remove(u64),
    SetAddress {
        server: u64,
        address: String,
    },
}

/// Why a change of the membership or the leadership failed.
#[derive(Debug, Clone, thiserror::Error, Serialize, Deserialize)]
pub enum MembersError {
    /// The membership has changed since the caller read it.
    #[error("the cluster's membership changed during the request; try again")]
    Changed,
    /// The change is not possible with the current servers.
    #[error("{0}")]
    Invalid(String),
    /// No leader answered in time. The change may still have been made.
    #[error(transparent)]
    #[serde(skip)]
    Unavailable(#[from] ProposeError),
}

impl Members {
    pub(crate) fn of(metrics: &Metrics) -> Self {
        let membership = &metrics.membership_config;
        let member = |id: u64, node: &BasicNode| Member {
            address: node.addr.clone(),
            is_voter: membership.voter_ids().any(|voter| voter == id),
            matched: metrics
                .replication
                .as_ref()
                .and_then(|all| *all.get(&id)?)
                .map(|last| last.index),
            last_contact: metrics.heartbeat.as_ref().and_then(|all| match id == metrics.id {
                true => Some(Duration::ZERO),
                false => all.get(&id)?.map(|sent| sent.into_inner().elapsed()),
            }),
        };

        Self {
            version: membership.log_id().map_or(0, |id| id.index),
            term: metrics.current_term,
            leader: metrics.current_leader,
            last_index: metrics.last_log_index.unwrap_or(0),
            servers: membership.nodes().map(|(id, node)| (*id, member(*id, node))).collect(),
        }
    }

    /// The servers after `change`. They are unchanged if the change was already made.
    fn after(&self, change: &MembersChange) -> Result<BTreeMap<u64, Member>, MembersError> {
        let mut servers = self.servers.clone();
        let unknown = |server: &u64| invalid(*server, "is not a member");
        match change {
            MembersChange::AddLearner { server, address } => {
                let learner = Member {
                    address: address.clone(),
                    is_voter: false,
                    matched: None,
                    last_contact: None,
                };
                if servers.entry(*server).or_insert(learner).address != *address {
                    return Err(invalid(*server, "is a member with another address"));
                }
            }
            MembersChange::Promote(server) => {
                let member = servers.get_mut(server).ok_or_else(|| unknown(server))?;
                if !member.is_voter && member.matched.is_none() {
                    return Err(invalid(*server, "has not received the log yet"));
                }
                member.is_voter = true;
            }
            MembersChange::Remove(server) => {
                servers.remove(server);
                if !servers.values().any(|member| member.is_voter) {
                    return Err(invalid(*server, "is the only voter"));
                }
            }
            MembersChange::SetAddress { server, address } => {
                servers.get_mut(server).ok_or_else(|| unknown(server))?.address.clone_from(address);
            }
        }
        Ok(servers)
    }
}

fn invalid(server: u64, why: &str) -> MembersError {
    MembersError::Invalid(format!("server {server} {why}"))
}

/// Answers the other servers while this one leads.
pub fn serve(consensus: &Arc<Consensus>) {
    consensus.answer(&MEMBERS, consensus, |consensus, _, ()| read_here(consensus, ()));
    consensus.answer(&CHANGE, consensus, |consensus, _, request| change_here(consensus, request));
    consensus.answer(&HAND_OVER, consensus, |consensus, _, to| hand_over_here(consensus, to));
}

/// The members as the leader sees them. Waits no longer than an election takes.
pub async fn read(consensus: &Arc<Consensus>) -> Result<Members, MembersError> {
    let asked = consensus.bounded(ask_leader(consensus, &MEMBERS, (), read_here));
    Ok(tokio::time::timeout(consensus.options.silence_max(), asked)
        .await
        .unwrap_or(Err(ProposeError::NoLeader))?)
}

/// Asks the leader to make `change`. Then waits until this server has applied the change, unless
/// the change removes this server.
pub async fn change(
    consensus: &Arc<Consensus>,
    version: u64,
    change: MembersChange,
) -> Result<(), MembersError> {
    let stays = change != MembersChange::Remove(consensus.options.node_id);
    let index =
        consensus.bounded(ask_leader(consensus, &CHANGE, (version, change), change_here)).await??;
    if stays {
        consensus.bounded(consensus.progress.reached(index)).await?;
    }
    Ok(())
}

/// Transfers the leadership to `to`, and waits until this server sees `to` as the leader.
pub async fn transfer(consensus: &Arc<Consensus>, to: u64) -> Result<(), MembersError> {
    consensus.bounded(ask_leader(consensus, &HAND_OVER, to, hand_over_here)).await??;
    let mut leadership = consensus.leadership.clone();
    Ok(consensus
        .bounded(async { drop(leadership.wait_for(|now| now.leader == Some(to)).await) })
        .await?)
}

/// Asks every server until one answers as the leader. This server may not know the leader, because
/// no leader can reach it after its address has changed.
async fn ask_leader<Q, A, F>(
    consensus: &Arc<Consensus>,
    method: &Method<Q, Option<A>>,
    request: Q,
    here: fn(Arc<Consensus>, Q) -> F,
) -> A
where
    Q: Serialize + Clone,
    A: DeserializeOwned,
    F: Future<Output = Option<A>>,
{
    let request = &request;
    let others = consensus.peers.as_ref().map(|peers| peers.others()).unwrap_or_default();
    let ask = move |server: u64| {
        retry(move || async move { consensus.call(server, method, request).await.flatten() })
    };
    let mut asked: FuturesUnordered<_> = others.into_iter().map(ask).collect();
    tokio::select! {
        biased;
        answer = retry(|| here(Arc::clone(consensus), request.clone())) => answer,
        Some(answer) = asked.next() => answer,
    }
}

/// The members, if this server leads and a majority has answered it recently.
fn as_leader(consensus: &Consensus, metrics: &Metrics) -> Option<Members> {
    (since_majority(metrics)? < consensus.options.election_timeout_min)
        .then(|| Members::of(metrics))
}

async fn read_here(consensus: Arc<Consensus>, (): ()) -> Option<Members> {
    consensus.metrics(|metrics| as_leader(&consensus, metrics))
}

/// Makes the change on this server as the leader. Returns the version of the membership that
/// includes the change.
async fn change_here(
    consensus: Arc<Consensus>,
    (version, change): (u64, MembersChange),
) -> Option<Result<u64, MembersError>> {
    let (members, last_membership_log_id) = consensus.metrics(|metrics| {
        let id = *metrics.membership_config.log_id();
        (id == *metrics.committed_membership_config.log_id())
            .then_some((as_leader(&consensus, metrics)?, id))
    })?;
    let servers = match members.after(&change) {
        // The caller has seen a newer membership, so this leader was deposed and does not know it
        // yet.
        _ if members.version < version => return None,
        Ok(servers) if servers == members.servers => return Some(Ok(members.version)),
        _ if members.version != version => return Some(Err(MembersError::Changed)),
        Ok(servers) => servers,
        Err(error) => return Some(Err(error)),
    };

    let voters: BTreeSet<u64> =
        servers.iter().filter(|(_, member)| member.is_voter).map(|(id, _)| *id).collect();
    let nodes: BTreeMap<u64, BasicNode> =
        servers.into_iter().map(|(id, member)| (id, BasicNode { addr: member.address })).collect();
    let unchanged = [Precondition::LastMembershipLogId { last_membership_log_id }];
    let written = if matches!(change, MembersChange::SetAddress { .. }) {
        consensus.raft.change_membership_if(ChangeMembers::SetNodes(nodes), true, unchanged).await
    } else {
        // A single entry is safe for a change of one server, and a leader cannot die halfway
        // through it.
        let membership = openraft::Membership::new(vec![voters], nodes).ok()?;
        consensus.raft.append_membership(membership, EntryPayload::Blank, unchanged).await
    };

    let written = written
        .inspect_err(|error| tracing::debug!(%error, "failed to change the members"))
        .ok()?;
    Some(Ok(written.log_id.index))
}

async fn hand_over_here(consensus: Arc<Consensus>, to: u64) -> Option<Result<(), MembersError>> {
    let members = consensus.metrics(|metrics| as_leader(&consensus, metrics))?;
    if to == consensus.options.node_id {
        return Some(Ok(()));
    }
    if !members.servers.get(&to).is_some_and(|member| member.is_voter) {
        return Some(Err(invalid(to, "is not a voter")));
    }

    // openraft cannot cancel a transfer, so a failed transfer costs an election.
    let max_wait = consensus.options.election_timeout_min;
    let is_ready = || {
        let member = consensus.metrics(Members::of).servers.remove(&to)?;
        (member.last_contact? < max_wait
            && member.matched? + TRANSFER_LAG_MAX >= members.last_index)
            .then_some(())
    };

    if tokio::time::timeout(2 * max_wait, retry(|| std::future::ready(is_ready()))).await.is_err() {
        return Some(Err(invalid(to, "does not answer the leader, or is far behind it")));
    }
    consensus.raft.trigger().transfer_leader(to).await.ok()?;

    let (_, leader) = consensus.leader_after(members.term).await;
    Some(if leader == to {
        Ok(())
    } else {
        Err(invalid(to, &format!("did not take over; server {leader} leads")))
    })
}
