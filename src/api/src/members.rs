//! The servers as people see them: how each is, and what to do about it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use swell_model::server::{
    Server, ServerState,
    health::{ServerProblem, Survey},
    majority::failure_tolerance,
};

/// Servers of the cluster, as the one that answers finds them.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MembersView {
    /// All members, by id.
    pub servers: Vec<MemberView>,
    /// Number of further voters that may fail; none while the healthy ones are no majority.
    pub failure_tolerance: Option<usize>,
    /// Level up to which features are in use. A program that lacks it cannot be a server.
    pub feature_level: u32,
    /// Next step for the cluster as a whole, if one is due.
    pub advice: Option<String>,
}

/// Server of the cluster.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MemberView {
    /// Number of the server, which no other one ever gets.
    pub id: u64,
    /// Name of the server.
    pub name: String,
    /// Role of the server in elections.
    pub state: ServerState,
    /// Address at which clients reach it.
    pub api_address: String,
    /// Address at which other servers reach it.
    pub peer_address: String,
    /// Version of its program.
    pub version: String,
    /// Highest feature level that its program supports.
    pub feature_level_max: u32,
    /// Last log index that it has applied, if it answers.
    pub applied: Option<u64>,
    /// Whether it answers, follows a leader and has caught up.
    pub healthy: bool,
    /// Reason for which it is not healthy.
    pub problem: Option<String>,
    /// Way out of that problem.
    pub hint: Option<String>,
    /// Its part of the content store, if it answers.
    pub content: Option<MemberContentView>,
}

/// Part of the content store on one server.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MemberContentView {
    /// `disks`, or the address of a bucket. All servers must have the same.
    pub store: String,
    /// Free space on its disk.
    pub free_bytes: u64,
    /// `normal`, `low-water` or `high-water`.
    pub level: String,
    /// Number of its objects that lack a copy elsewhere, once they are counted.
    pub missing_replicas: Option<u64>,
}

impl MembersView {
    /// Puts `survey` into words.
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
        state: server.state,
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

fn explain(id: u64, address: &str, problem: ServerProblem, has_majority: bool) -> (String, String) {
    match problem {
        ServerProblem::Diverged => (
            "has other events than the rest, so its state cannot be trusted".into(),
            format!(
                "run `swell cluster remove {id}`, keep its folder for a report of this defect, and join it with an empty one"
            ),
        ),
        ServerProblem::OutOfSpace => (
            "stepped aside: its disk is full".into(),
            "free space there; it returns by itself".into(),
        ),
        ServerProblem::Unreachable(cause) => {
            let removal = if has_majority {
                format!("; if it is gone for good, run `swell cluster remove {id}`")
            } else {
                String::new()
            };
            (
                format!("does not answer: {cause}"),
                format!("start it, or open the way to {address}{removal}"),
            )
        }
        ServerProblem::Stopping => {
            ("is stopping".into(), "start it again before you stop another".into())
        }
        ServerProblem::NoLeader => {
            ("knows no leader".into(), "it needs to reach a majority of the voters".into())
        }
        ServerProblem::Behind(entries) => {
            (format!("is {entries} log entries behind"), "wait until it has caught up".into())
        }
    }
}

fn advice(survey: &Survey, tolerance: Option<usize>) -> Option<String> {
    let voters = survey.servers.in_state(ServerState::Voter);
    let answering =
        voters.iter().filter(|voter| survey.reports.get(voter).is_some_and(Result::is_ok)).count();
    let (all, needed) = (voters.len(), voters.len() / 2 + 1);
    let level =
        survey.servers.members.values().map(|server| server.info.feature_levels.max).min()?;
    Some(match tolerance {
        None if answering < needed => format!(
            "This server reaches {answering} of {all} voters, and changes need {needed}; services keep running. Bring the others back. \
             If the cluster was recovered or restored without this server, empty its data folder and join again. \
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
