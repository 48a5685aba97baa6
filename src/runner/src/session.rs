//! The runner's session with one of the servers. It receives assignments, sends heartbeats, and
//! serves live logs. Attempts continue while there is no session.

use std::{convert::Infallible, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};

use super::{client::ApiClient, log_readers::LogReaders};
use swell_records::build::RunnerInfo;
use swell_session::{Client, Session, SessionError, refusal_text};
use swell_system::backoff::Backoff;
use swell_wire::{
    build::{
        assignment::Assignment,
        messages::{
            PoolAdvice, RUNNER_HEARTBEAT_EVERY, RunnerRefusal, RunnerStatus, RunnerToServer,
            ServerToRunner,
        },
    },
    interfaces::LogSource,
    protocol::{PROTOCOL_VERSION, Refusal},
};

/// The initial and the maximum delay before reconnecting. The maximum is well within the grace
/// period that a restarted server allows.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

type RunnerSession = Session<ServerToRunner, RunnerToServer>;

/// Why a session ended or never began.
#[derive(Debug, thiserror::Error)]
enum SessionEnd {
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error(
        "the server refused this runner: another runner with the same name is \
         connected; give each runner a name of its own"
    )]
    NameInUse,
    #[error("the server refused this runner: {}", refusal_text(&Refusal::Version { server: *.0 }, "runner"))]
    Version(u16),
}

/// The parts of a runner that its sessions use.
pub(super) struct Connection {
    pub client: Arc<ApiClient>,
    pub info: RunnerInfo,
    pub logs: Arc<dyn LogSource>,
    /// None until a server has said what should run.
    pub assignments: watch::Sender<Option<Vec<Assignment>>>,
    /// The runner's status. `None` until it reflects the assignments of the current session.
    pub status: watch::Sender<Option<RunnerStatus>>,
    /// The server's advice in response to the last heartbeat, if this runner is in a pool.
    pub advice: watch::Sender<PoolAdvice>,
    /// Whether the runner refuses new work because it is leaving its pool.
    pub is_leaving: watch::Sender<bool>,
}

impl Connection {
    /// Keeps a session with one of the servers, and fails if a server refuses the token. With
    /// `is_once`, this returns when the servers refuse a runner that they had accepted, which
    /// happens after its attempt has ended.
    pub async fn keep(&self, is_once: bool) -> Result<(), SessionError> {
        let mut failures = 0_u32;
        loop {
            let began = Instant::now();
            let Err(error) = self.converse().await;
            let is_refused = matches!(error, SessionEnd::Session(SessionError::Refused { .. }));
            if is_once && is_refused && self.assignments.borrow().is_some() {
                tracing::info!("runner for one build was revoked, exiting");
                return Ok(());
            }
            if let SessionEnd::Session(error @ SessionError::Token { .. }) = error {
                return Err(error);
            }
            failures = if began.elapsed() > BACKOFF.max() { 0 } else { failures.saturating_add(1) };
            let wait = BACKOFF.delay_after(failures).mul_f64(0.5 + fastrand::f64() / 2.0);
            tracing::warn!(%error, retry_in_ms = wait.as_millis() as u64, "no session, keeping builds running");
            sleep(wait).await;
        }
    }

    async fn converse(&self) -> Result<Infallible, SessionEnd> {
        let mut session = self.open().await?;
        let mut status = self.status.subscribe();
        let mut readers = LogReaders::default();
        let mut parts = Vec::new();
        let mut is_leaving = self.is_leaving.subscribe();
        let mut heartbeat_at = Instant::now();
        loop {
            tokio::select! {
                frame = session.receive() => {
                    if let Some(message) = join_parts(&mut parts, session.decode(&frame?)?) {
                        self.handle(session.server(), message, &mut readers)?;
                    }
                }
                Some((reader, chunks)) = readers.next() => {
                    session.send(&RunnerToServer::Log { reader, chunks }).await?;
                }
                Ok(()) = status.changed() => heartbeat_at = Instant::now(),
                Ok(()) = is_leaving.changed() => heartbeat_at = Instant::now(),
                () = sleep_until(heartbeat_at) => {
                    heartbeat_at = Instant::now() + RUNNER_HEARTBEAT_EVERY.as_duration();
                    let Some(mut status) = status.borrow_and_update().clone() else { continue };
                    status.accepts_work &= !*is_leaving.borrow();
                    session.send(&RunnerToServer::Heartbeat(status)).await?;
                }
            }
        }
    }

    /// Opens a session and passes its first assignments on.
    async fn open(&self) -> Result<RunnerSession, SessionEnd> {
        let mut session: RunnerSession = self.client.servers.connect(&Client::RUNNER).await?;
        session
            .send(&RunnerToServer::Hello { version: PROTOCOL_VERSION, info: self.info.clone() })
            .await?;

        let mut parts = Vec::new();
        let first = loop {
            let frame = session.receive().await?;
            if let Some(message) = join_parts(&mut parts, session.decode(&frame)?) {
                break message;
            }
        };
        let server = session.server();
        let assigned = match first {
            ServerToRunner::Assignments(assigned) => assigned,
            ServerToRunner::Refused(RunnerRefusal::NameInUse) => return Err(SessionEnd::NameInUse),
            ServerToRunner::Refused(RunnerRefusal::Version { server }) => {
                return Err(SessionEnd::Version(server));
            }
            _ => return Err(unexpected(server, "the session does not begin with assignments")),
        };

        tracing::info!(%server, attempts = assigned.len(), "runner is ready");
        // Clear the status in the same update. A heartbeat that omits attempts assigned during the
        // runner's absence would mark them as lost.
        self.assignments.send_modify(|assignments| {
            *assignments = Some(assigned);
            self.status.send_replace(None);
        });
        Ok(session)
    }

    fn handle(
        &self,
        server: &str,
        message: ServerToRunner,
        readers: &mut LogReaders,
    ) -> Result<(), SessionEnd> {
        match message {
            ServerToRunner::Assignments(assigned) => {
                drop(self.assignments.send_replace(Some(assigned)))
            }
            ServerToRunner::Heartbeat | ServerToRunner::AssignmentsPart(_) => {}
            ServerToRunner::Pool(advice) => self.advice.send_modify(|last| *last = advice),
            ServerToRunner::ReadLog { reader, attempt, start } => {
                if !readers.request(&*self.logs, reader, attempt, start) {
                    return Err(unexpected(server, "the server requested too many logs at once"));
                }
            }
            ServerToRunner::CloseLog { reader } => readers.close(reader),
            ServerToRunner::Refused(_) => {
                return Err(unexpected(
                    server,
                    "the server refused a session that it had already accepted",
                ));
            }
        }
        Ok(())
    }
}

/// Keeps a part of the assignments in `parts`, and adds those to the assignments that end them.
/// Returns every other message as it is.
fn join_parts(parts: &mut Vec<Assignment>, message: ServerToRunner) -> Option<ServerToRunner> {
    match message {
        ServerToRunner::AssignmentsPart(part) => {
            parts.extend(part);
            None
        }
        ServerToRunner::Assignments(last) => {
            parts.extend(last);
            Some(ServerToRunner::Assignments(std::mem::take(parts)))
        }
        other => Some(other),
    }
}

fn unexpected(server: &str, reason: &str) -> SessionEnd {
    SessionError::message(server, reason.to_owned()).into()
}
