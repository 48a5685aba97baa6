//! Assembles a whole runner from its attempts, its convergence loop and its session.

use std::{sync::Arc, time::Duration};

use tokio::sync::watch;
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};

use super::{
    attempts::{AttemptError, Attempts},
    client::ApiClient,
    converge::converge,
    job::AttemptsOptions,
    scale_hook::{self, ScaleHook},
    session::Connection,
};
use swell_git::Mirrors;
use swell_records::build::{Resources, RunnerInfo};
use swell_session::{Servers, SessionError};

/// The pause after a panic, before the attempts are adopted again.
const RESTART_AFTER: Duration = Duration::from_millis(500);

/// The settings with which a runner takes part in the cluster.
pub struct Membership {
    pub servers: Servers,
    /// Capacity offered to the scheduler; a build that asks for more is never assigned here.
    pub resources: Resources,
    pub scale_hook: Option<ScaleHook>,
    /// Whether the runner joined for a single build, and therefore exits once the servers revoke
    /// it.
    pub is_once: bool,
}

/// Why a runner did not start, or ended.
#[derive(Debug, thiserror::Error)]
pub enum RunnerError {
    #[error(transparent)]
    Attempts(#[from] AttemptError),
    #[error("failed to listen on loopback, where git fetches hosted repositories")]
    Relay(#[from] std::io::Error),
    /// The token is wrong, revoked or expired. The next start reads the token file again.
    #[error(transparent)]
    Token(SessionError),
}

/// Runs the servers' assignments until `stop` is canceled. Running phases continue in their shims,
/// and the next start adopts them. A single-build runner also exits when it is revoked, and leaves
/// no phase running.
///
/// # Errors
/// As [`Attempts::open`], and when a server refuses the token.
pub async fn run(
    membership: Membership,
    options: AttemptsOptions,
    mirrors: Mirrors,
    stop: CancellationToken,
) -> Result<(), RunnerError> {
    let Membership { servers, resources, scale_hook, is_once } = membership;
    let is_launcher = scale_hook.as_ref().is_some_and(|hook| hook.is_launcher);
    let info = RunnerInfo {
        resources,
        arch: std::env::consts::ARCH.to_owned(),
        is_pooled: scale_hook.is_some(),
        is_launcher,
    };

    let client = Arc::new(ApiClient::new(servers)?);
    let attempts = Attempts::open(options, mirrors, client.clone()).await?;
    let assignments = watch::Sender::new(None);
    let status = watch::Sender::new(None);
    let (advice, is_leaving) = Default::default();
    let connection = Connection {
        client,
        info,
        advice,
        is_leaving,
        logs: Arc::new(attempts.clone()),
        assignments,
        status,
    };

    let tasks = TaskTracker::new();
    let ended = tokio::select! {
        () = stop.cancelled() => Ok(()),
        ended = connection.keep(is_once) => ended.map_err(RunnerError::Token),
        () = scale_hook::follow_advice(scale_hook, &connection) => Ok(()),
        () = keep_converging(&attempts, &connection, &tasks) => Ok(()),
    };

    // Wait for the aborted tasks. A task that outlived this function would mistake the errors of
    // the runtime's shutdown for the loss of its attempt.
    tasks.close();
    tasks.wait().await;
    if is_once {
        // Discard the attempts, because no later start will adopt them.
        for (build, attempt) in attempts.on_disk() {
            attempts.discard(build, attempt).await;
        }
    }
    ended
}

async fn keep_converging(
    attempts: &Attempts,
    Connection { client, assignments, status, .. }: &Connection,
    tasks: &TaskTracker,
) {
    let start = || {
        tasks.spawn(converge(
            attempts.clone(),
            Arc::clone(client),
            assignments.subscribe(),
            status.clone(),
            tasks.clone(),
        ))
    };
    while let Err(error) = AbortOnDropHandle::new(start()).await {
        tracing::error!(%error, "runner failed, adopting its attempts again");
        tokio::time::sleep(RESTART_AFTER).await;
    }
}
