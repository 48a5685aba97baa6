//! Builds the view of the servers, with their problems and advice.

use std::collections::BTreeMap;

use swell_api::{
    cluster::members::{MemberContentView, MemberView, MembersView},
    open::Open,
};
use swell_records::server::{Server, ServerState};
use swell_rules::control_plane::server::{
    health::{ServerProblem, Survey},
    majority::failure_tolerance,
};

/// Builds the view from `survey`, with a description of each problem.
pub fn members_view(survey: &Survey, mut content: BTreeMap<u64, MemberContentView>) -> MembersView {
    let tolerance =
        failure_tolerance(&survey.servers.in_state(ServerState::Voter), &survey.healthy());
    let view = |(id, server): (&u64, &Server)| {
        member(survey, *id, server, content.remove(id), tolerance.is_some())
    };
    MembersView {
        servers: survey.servers.members.iter().map(view).collect(),
        failure_tolerance: tolerance,
        advice: advice(survey, tolerance),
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
        _ => return None,
    })
}
