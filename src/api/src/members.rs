//! The API's view of the cluster's servers: the health of each, and advice on fixing problems.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::open::Open;
use swell_model::{
    ids::ServerName,
    server::{
        Server, ServerState,
        health::{ServerProblem, Survey},
        majority::failure_tolerance,
    },
};

/// Servers of the cluster, as seen by the server that answered.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MembersView {
    /// All members, by id.
    pub servers: Vec<MemberView>,
    /// Number of additional voters that can fail without losing the majority. Null if the healthy
    /// voters are already no majority.
    pub failure_tolerance: Option<usize>,
    /// Feature level that the cluster uses. A server's program must support this level.
    pub feature_level: u32,
    /// Recommended next step for the cluster as a whole, if there is one.
    pub advice: Option<String>,
}

/// Server of the cluster.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MemberView {
    /// Id of the server. Ids are never reused.
    pub id: u64,
    /// Name of the server.
    pub name: String,
    /// Role of the server in elections.
    #[schema(value_type = ServerState)]
    pub state: Open<ServerState>,
    /// Address at which clients reach the server.
    pub api_address: String,
    /// Address at which other servers reach this server.
    pub peer_address: String,
    /// Version of the server's program.
    pub version: String,
    /// Highest feature level that the server's program supports.
    pub feature_level_max: u32,
    /// Last log index that the server has applied. Null if it does not answer.
    pub applied: Option<u64>,
    /// Whether the server answers, follows a leader and has caught up.
    pub healthy: bool,
    /// Why the server is not healthy.
    pub problem: Option<String>,
    /// Advice on fixing `problem`.
    pub hint: Option<String>,
    /// The server's part of the content store. Null if the server does not answer.
    pub content: Option<MemberContentView>,
}

/// Part of the content store on one server.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MemberContentView {
    /// `disks`, or the address of a bucket. It must be the same on all servers.
    pub store: String,
    /// Free space on the server's disk.
    pub free_bytes: u64,
    /// How full the disk is: `normal`, `low-water` or `high-water`.
    pub level: String,
    /// Number of this server's objects that lack a replica on another server. Null until they have
    /// been counted.
    pub missing_replicas: Option<u64>,
}

impl MembersView {
    /// Builds the view from `survey`, with a description of each problem.
    pub fn of(survey: &Survey, mut content: BTreeMap<u64, MemberContentView>) -> Self {
        let tolerance =
            failure_tolerance(&survey.servers.in_state(ServerState::Voter), &survey.healthy());
        let view = |(id, server): (&u64, &Server)| {
            member(survey, *id, server, content.remove(id), tolerance.is_some())
        };
        Self {
            servers: survey.servers.members.iter().map(view).collect(),
            failure_tolerance: tolerance,
            feature_level: survey.servers.feature_level,
            advice: advice(survey, tolerance),
        }
    }
}

fn member(
    survey: &Survey,
    id: u64,
    server: &Server,
    content: Option<MemberContentView>,
    has_majority: bool,
) -> MemberView {
    let info = server.info.clone();
    let (problem, hint) = survey
        .problem(id)
        .map(|problem| explain(id, &info.peer_address, problem, has_majority))
        .unzip();
    MemberView {
        id,
        name: info.name.to_string(),
        state: Open::Known(server.state),
        api_address: info.api_address,
        peer_address: info.peer_address,
        version: info.version,
        feature_level_max: info.feature_levels.max,
        applied: survey.reports.get(&id).and_then(|report| report.as_ref().ok()?.applied),
        healthy: problem.is_none(),
        problem,
        hint,
        content,
    }
}

/// The problem of a server as a phrase, and its remedy.
pub(crate) fn explain(
    id: u64,
    address: &str,
    problem: ServerProblem,
    has_majority: bool,
) -> (String, String) {
    match problem {
        ServerProblem::Diverged => (
            "has a different event history from the other servers, so its state cannot be trusted"
                .into(),
            format!(
                "run `swell cluster remove {id}`, keep its directory for a report of this defect, and join it with an empty one"
            ),
        ),
        ServerProblem::OutOfSpace => (
            "stepped aside: its disk is full".into(),
            "free space there; it returns by itself. If the others need it for a majority before \
             that, restart it"
                .into(),
        ),
        ServerProblem::Unreachable(cause) => {
            let removal = if has_majority {
                format!("; if it is gone for good, run `swell cluster remove {id}`")
            } else {
                String::new()
            };
            (
                format!("does not answer: {cause}"),
                format!("start it, or allow connections to {address}{removal}"),
            )
        }
        ServerProblem::Stopping => {
            ("is stopping".into(), "start it again before you stop another".into())
        }
        ServerProblem::NoLeader => {
            ("knows no leader".into(), "it needs to reach a majority of the voters".into())
        }
        ServerProblem::Behind(entries) => (
            format!("is {entries} log entries behind"),
            "wait until it has caught up; if it does not, pause builds and deploys, or give it a \
             faster link"
                .into(),
        ),
    }
}

fn advice(survey: &Survey, tolerance: Option<usize>) -> Option<String> {
    let voters = survey.servers.in_state(ServerState::Voter);
    let answering =
        voters.iter().filter(|voter| survey.reports.get(voter).is_some_and(Result::is_ok)).count();
    let all = voters.len();
    let needed = voters.len() / 2 + 1;
    let level =
        survey.servers.members.values().map(|server| server.info.feature_levels.max).min()?;
    Some(match tolerance {
        None if answering < needed => format!(
            "This server reaches {answering} of {all} voters, and changes need {needed}; services keep running. Bring the others back. \
             If the cluster was recovered or restored without this server, empty its data directory and join again. \
             Only if all others are lost for good, stop this server and run `swell cluster recover` on its machine."
        ),
        None => {
            "Enough voters answer, but too few are healthy. An election takes seconds; if this lasts, read their logs.".into()
        }
        Some(0) if all == 2 => "With two voters, each is needed. Join a third: `swell cluster token --role server`.".into(),
        Some(0) if all > 2 => "Each healthy voter is needed now: stop none of them.".into(),
        _ if level > survey.servers.feature_level => {
            format!("Once you will not go back to the former version, run `swell cluster raise-feature-level {level}`.")
        }
        _ => return None,
    })
}

/// Conditions of a server's removal.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ServerRemovalQuery {
    /// Removes the server even if the remaining ones would have no majority, or would lack content
    /// or events that only it has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// Progress of a server's removal.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ServerRemovalView {
    /// Whether the server is already removed. If not, the leader continues the removal.
    pub removed: bool,
}

/// Request to transfer leadership.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// Name or id of the new leader. Default: any other healthy voter.
    #[schema(value_type = Option<String>)]
    pub to: Option<ServerName>,
}

/// Result of a transfer of leadership.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TransferView {
    /// Id of the server that leads now.
    pub leader: u64,
}

/// Feature level of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FeatureLevel {
    /// Feature level that the binaries of all servers support.
    pub level: u32,
}
