//! Checks that changes of the voters and the leader leave a working majority. The caller supplies
//! the servers' health.

use std::collections::BTreeSet;

use swell_records::server::{ServerRejection, ServerState, Servers};

/// How many more of `voters` may fail before the majority is lost. None if the healthy voters are
/// already not a majority.
pub fn failure_tolerance(voters: &BTreeSet<u64>, healthy: &BTreeSet<u64>) -> Option<usize> {
    voters.intersection(healthy).count().checked_sub(voters.len() / 2 + 1)
}

/// Checks that the cluster works without `server`.
pub(super) fn check_removal(
    servers: &Servers,
    server: u64,
    healthy: &BTreeSet<u64>,
    force: bool,
) -> Result<(), ServerRejection> {
    let mut voters = servers.in_state(ServerState::Voter);
    if !voters.remove(&server) {
        return Ok(());
    }
    if voters.is_empty() {
        return Err(ServerRejection::LastVoter(server));
    }
    if failure_tolerance(&voters, healthy).is_none() && !force {
        return Err(ServerRejection::MajorityAtRisk {
            server,
            voters: voters.len(),
            unhealthy: &voters - healthy,
        });
    }
    Ok(())
}

/// Checks that the cluster keeps a majority while `server` is out of service. Disks fill at the
/// same pace, so other servers may have run out of space since they were found `healthy`.
pub(super) fn check_absence(
    servers: &Servers,
    server: u64,
    healthy: &BTreeSet<u64>,
) -> Result<(), ServerRejection> {
    let stays = |id: &u64| {
        *id != server && servers.members.get(id).is_some_and(|member| !member.is_out_of_space)
    };
    let voters = servers.in_state(ServerState::Voter);
    let staying: BTreeSet<u64> = healthy.iter().copied().filter(stays).collect();
    match failure_tolerance(&voters, &staying) {
        Some(_) => Ok(()),
        None => Err(ServerRejection::MajorityAtRisk {
            server,
            voters: voters.len(),
            unhealthy: &voters - &staying,
        }),
    }
}

/// Chooses the server that takes over from `leader`. This is `wanted` if given, and otherwise any
/// other healthy voter.
///
/// # Errors
/// When `wanted` is not a healthy voter, or no other healthy voter exists.
pub fn successor(
    servers: &Servers,
    leader: u64,
    wanted: Option<u64>,
    healthy: &BTreeSet<u64>,
) -> Result<u64, ServerRejection> {
    let able = &servers.in_state(ServerState::Voter) & healthy;
    let Some(server) = wanted else {
        return able.into_iter().find(|id| *id != leader).ok_or(ServerRejection::NoSuccessor);
    };
    match servers.members.get(&server).map(|member| member.state) {
        None => Err(ServerRejection::Unknown(server.to_string())),
        Some(ServerState::Voter) if able.contains(&server) => Ok(server),
        Some(ServerState::Voter) => Err(ServerRejection::CannotLead(server)),
        Some(state) => {
            Err(ServerRejection::WrongState { server, state, needed: ServerState::Voter })
        }
    }
}
