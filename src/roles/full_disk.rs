//! Handles a server's disk becoming nearly full. The server steps aside if the other servers can do
//! without it, and returns when there is space again.
//!
//! To wait, the server re-executes its program in the same process. That ends every session and
//! closes every database, including one that a failed write has stopped.

use std::{
    env,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use swell_peers::{Channel, Method};
use swell_records::server::ServerAction;
use swell_system::disk_space;
use swell_values::principal::Principal;
use swell_wire::interfaces::{Proposal, Proposer as _};
use tokio::time::sleep;

use super::member::Member;

/// Environment variable that tells the re-executed program to wait for disk space.
const WAITING_VARIABLE: &str = "SWELL_WAITS_FOR_SPACE";
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Asks another server to let this one step aside. The argument says whether consensus has already
/// stopped here. The other server makes the proposal, because this one may no longer be able to.
const STEP_ASIDE: Method<bool, bool> = Method::new("servers/step-aside", Channel::Calls);

/// The error with which a server stops when it must [`restart`].
#[derive(Debug, thiserror::Error)]
#[error("this server has stopped: its disk is full")]
pub struct DiskFull;

/// Whether half of the disk's reserve is used up. The content store stops writing at the reserve,
/// so only databases and other programs can fill the disk this far.
pub fn is_nearly_full(data: &Path) -> bool {
    disk_space::of(data).is_ok_and(|space| space.free < disk_space::reserve(space.capacity) / 2)
}

/// Handles other servers' requests to step aside, by proposing the change on their behalf.
pub fn answer_others(member: &Member) {
    let node = member.node.clone();
    member.peers.answer(&STEP_ASIDE, move |server, has_stopped| {
        let node = node.clone();
        async move {
            let Ok(survey) = node.survey().await else { return false };
            let action = ServerAction::StepAside { server, healthy: survey.healthy(), has_stopped };
            node.propose(Proposal::new(action, Principal::system("server"))).await.is_ok()
        }
    });
}

/// Fails if this server must step aside.
pub async fn check(member: &Member, data: &Path, has_stopped: bool) -> Result<(), DiskFull> {
    if member.is_sole_voter() || !is_nearly_full(data) {
        return Ok(());
    }
    for other in member.peers.others() {
        if member.peers.call(other, &STEP_ASIDE, &has_stopped).await.unwrap_or(false) {
            return Err(DiskFull);
        }
    }
    if has_stopped { Err(DiskFull) } else { Ok(()) }
}

/// Re-executes this program. Returns only if that fails.
pub fn restart() -> anyhow::Error {
    // After an upgrade, the running program's path no longer exists.
    let exec = |program: PathBuf| {
        let program = if program.exists() { program } else { "/proc/self/exe".into() };
        Command::new(program).args(env::args_os().skip(1)).env(WAITING_VARIABLE, "1").exec()
    };
    anyhow::Error::new(env::current_exe().map_or_else(|error| error, exec))
        .context("failed to restart")
        .context(DiskFull)
}

/// After a [`restart`], waits until the whole reserve is free.
pub async fn wait_for_space(data: &Path) {
    if env::var_os(WAITING_VARIABLE).is_none() {
        return;
    }
    tracing::error!(data = %data.display(), hint = "free space there; this server returns by itself", "disk is full, stepping aside");
    while disk_space::of(data).is_ok_and(|space| space.available == 0) {
        sleep(CHECK_EVERY).await;
    }
    tracing::info!("disk has space, returning to the cluster");
}
