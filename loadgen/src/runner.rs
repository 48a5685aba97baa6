//! The session of a simulated runner with room for a thousand builds. The caller handles the
//! assigned attempts.

use swell_records::build::Resources;
use swell_session::{Client, Credential, Session};
use swell_values::units::ByteSize;
use swell_wire::{
    build::{
        assignment::Assignment,
        messages::{RUNNER_HEARTBEAT_EVERY, RunnerStatus, RunnerToServer, ServerToRunner},
    },
    protocol::PROTOCOL_VERSION,
};
use tokio::{sync::mpsc, time::timeout};

use crate::{Error, api::Api, connect::open_session};

/// Sends each new assignment to `assigned` once, and claims the attempt in heartbeats until the
/// server withdraws it.
///
/// # Errors
/// When the session ends. Closing `assigned` is not an error.
pub async fn run(api: &Api, assigned: mpsc::Sender<Assignment>) -> Result<(), Error> {
    let mut session: Session<ServerToRunner, RunnerToServer> =
        open_session(&Client::RUNNER, api.server, 0, &Credential::Token(api.token.clone())).await?;
    let resources = Resources { cpu_millis: 1_000_000, memory: ByteSize(1 << 40) };
    session
        .send(&RunnerToServer::Hello { version: PROTOCOL_VERSION, info: resources.into() })
        .await?;

    let mut status = RunnerStatus { accepts_work: true, ..RunnerStatus::default() };
    loop {
        if let Ok(frame) = timeout(RUNNER_HEARTBEAT_EVERY.as_duration(), session.receive()).await {
            let ServerToRunner::Assignments(all) = session.decode(&frame?)? else { continue };
            let known =
                std::mem::replace(&mut status.attempts, all.iter().map(Assignment::key).collect());
            for new in all.into_iter().filter(|assignment| !known.contains(&assignment.key())) {
                if assigned.send(new).await.is_err() {
                    return Ok(());
                }
            }
        }
        session.send(&RunnerToServer::Heartbeat(status.clone())).await?;
    }
}
