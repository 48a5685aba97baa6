//! Assesses the health of servers from the reports that they give on request. The results are not
//! stored.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swell_records::server::{ServerState, Servers};
use swell_values::digest::Digest;

/// Maximum number of log entries by which a server may trail the most advanced server and still
/// count as caught up. Under full load, this is a fraction of a second.
const LAG_ENTRIES_MAX: u64 = 1000;

/// A server's response to a request for its health.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerReport {
    /// The last log index that the server has applied. None until it has applied its own join.
    pub applied: Option<u64>,
    /// Whether the server is a leader in contact with a majority, or hears from a leader.
    pub is_in_touch: bool,
    pub is_stopping: bool,
    /// Whether the server lacks events that another server may have. False once all other servers
    /// have reported that they lack those events too. An older version does not send this field,
    /// which then counts as false.
    #[serde(default)]
    pub is_fetching_events: bool,
}

/// Reason for which the cluster cannot count on a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerProblem {
    Diverged,
    OutOfSpace,
    /// The server did not answer, for this reason.
    Unreachable(String),
    Stopping,
    NoLeader,
    /// The server has yet to apply this many log entries.
    Behind(u64),
}

/// The members, each with its report or the reason why it gave none.
#[derive(Debug, Clone)]
pub struct Survey {
    pub servers: Servers,
    pub reports: BTreeMap<u64, Result<ServerReport, String>>,
}

impl Survey {
    /// The most serious problem of `server`. None if it is healthy.
    pub fn problem(&self, server: u64) -> Option<ServerProblem> {
        let foremost = self
            .reports
            .values()
            .flatten()
            .filter_map(|report| report.applied)
            .max()
            .unwrap_or_default();
        match (self.servers.members.get(&server)?, self.reports.get(&server)?) {
            (member, _) if member.has_diverged => Some(ServerProblem::Diverged),
            (member, _) if member.is_out_of_space => Some(ServerProblem::OutOfSpace),
            (_, Err(cause)) => Some(ServerProblem::Unreachable(cause.clone())),
            (_, Ok(report)) if report.is_stopping => Some(ServerProblem::Stopping),
            (_, Ok(report)) if !report.is_in_touch => Some(ServerProblem::NoLeader),
            (_, Ok(report)) => {
                let lag = foremost - report.applied.unwrap_or_default();
                (report.applied.is_none() || lag > LAG_ENTRIES_MAX)
                    .then_some(ServerProblem::Behind(lag))
            }
        }
    }

    /// The members without a problem.
    pub fn healthy(&self) -> BTreeSet<u64> {
        self.reports.keys().copied().filter(|server| self.problem(*server).is_none()).collect()
    }

    /// Whether `server` may have the only copy of some events. That is the case if other healthy
    /// servers remain in the cluster, but all of them are still fetching events.
    pub fn may_have_last_events(&self, server: u64) -> bool {
        let staying = &self.healthy() - &self.servers.in_state(ServerState::Leaving);
        let others =
            self.reports.iter().filter(|(other, _)| **other != server && staying.contains(*other));
        let mut reports = others.filter_map(|(_, report)| report.as_ref().ok()).peekable();
        reports.peek().is_some() && reports.all(|report| report.is_fetching_events)
    }

    /// The members that are not known to have applied the log up to `index`.
    pub fn behind(&self, index: u64) -> BTreeSet<u64> {
        let applied = |server: &u64| self.reports.get(server)?.as_ref().ok()?.applied;
        self.servers
            .members
            .keys()
            .copied()
            .filter(|server| applied(server) < Some(index))
            .collect()
    }
}

/// Returns the servers whose event-chain hash differs from the most common hash. All `heads` must
/// be taken at the same event. In a tie, the hash of `leader` wins.
///
/// No server is reported as long as the `members` that did not answer could change which hash is
/// most common.
pub fn diverged(heads: &BTreeMap<u64, Digest>, members: usize, leader: u64) -> Vec<u64> {
    let holders = |head: &Digest| heads.values().filter(|other| *other == head).count();
    let common = heads
        .iter()
        .max_by_key(|(server, head)| (holders(head), **server == leader))
        .map(|(_, head)| head);
    let Some(common) = common.filter(|head| holders(head) > members / 2 || heads.len() == members)
    else {
        return Vec::new();
    };
    heads.iter().filter(|(_, head)| *head != common).map(|(server, _)| *server).collect()
}
