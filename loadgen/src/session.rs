//! The session of one simulated agent, from its hello to its end. It only carries messages between
//! the server and a [`SimulatedTarget`], which simulates the instances.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use swell_session::{Client, Credential, Session, SessionError};
use swell_values::{ids::TargetName, units::Millis};
use swell_wire::protocol::{AgentToServer, Refusal, ServerToAgent};
use tokio::time::{Instant, sleep_until};

use crate::{
    Error,
    connect::open_session,
    counters::Counters,
    target::{Message, SimulatedTarget},
};

/// The reason why a server ended a session in an orderly way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    /// The server will never accept this agent.
    Refused(Refusal),
    /// The server asks the agent to retry after this delay.
    Busy(Millis),
}

/// What all sessions of one generator have in common.
pub struct Shared {
    pub servers: Vec<SocketAddr>,
    pub credentials: Arc<BTreeMap<TargetName, Credential>>,
    pub counters: Counters,
    /// When the generator's clock was zero.
    pub started: Instant,
}

impl Shared {
    /// Milliseconds since the generator began.
    pub fn now(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    fn at(&self, ms: u64) -> Instant {
        self.started + Duration::from_millis(ms)
    }
}

/// Runs the generator's `number`-th session until the server ends it. Uses the first of `servers`
/// that accepts a session. `welcomed` is set once the server has admitted the agent.
///
/// # Errors
/// When the session cannot be opened or breaks, or the server is silent for too long.
pub async fn run(
    shared: &Shared,
    servers: &[SocketAddr],
    number: u32,
    target: &mut SimulatedTarget,
    welcomed: &mut bool,
) -> Result<End, Error> {
    let credential =
        shared.credentials.get(target.name()).cloned().unwrap_or(Credential::Token(String::new()));
    let mut session = AgentSession::open(shared, servers, number, &credential).await?;
    session.send(&AgentToServer::Hello(target.hello())).await?;
    match session.receive().await? {
        ServerToAgent::Welcome { reports_known } => {
            for message in target.welcomed(reports_known) {
                session.report(message).await?;
            }
        }
        ServerToAgent::Refused(refusal) => return Ok(End::Refused(refusal)),
        ServerToAgent::Busy { retry_after } => return Ok(End::Busy(retry_after)),
        other => return Err(session.unexpected(&other)),
    }

    *welcomed = true;
    shared.counters.opened();
    let _open = Open(&shared.counters);
    loop {
        // Advances on every iteration, so that a server that sends continuously cannot delay due
        // work.
        target.advance(shared.now());
        shared.counters.record(target.take_notices());
        while let Some(message) = target.take_message() {
            session.report(message).await?;
        }

        let due = target.due();
        let message = tokio::select! {
            message = session.receive() => message?,
            () = sleep_until(shared.at(due.unwrap_or_default())), if due.is_some() => continue,
        };
        match message {
            ServerToAgent::Desired(desired) => {
                Counters::add(&shared.counters.desired_frames, 1);
                target.follow(&desired, shared.now());
            }
            ServerToAgent::DesiredChange(change) => {
                Counters::add(&shared.counters.desired_frames, 1);
                target.follow_change(&change, shared.now());
            }
            ServerToAgent::Acknowledged { sequence } => target.acknowledged(sequence),
            ServerToAgent::Flags { .. } => Counters::add(&shared.counters.flag_frames, 1),
            // Simulated instances print nothing, and their agents fetch nothing and run no task.
            ServerToAgent::ReadLogs(_)
            | ServerToAgent::ReadProcesses(_)
            | ServerToAgent::InventoryWanted
            | ServerToAgent::Addresses(_)
            | ServerToAgent::Distribution(_)
            | ServerToAgent::Tasks(_)
            | ServerToAgent::Clones(_)
            | ServerToAgent::Volumes(_) => {}
            ServerToAgent::ReadUsage(_) => {
                session.send(&AgentToServer::Usage(target.usage())).await?
            }
            ServerToAgent::Routed { sequence } => target.routed(sequence),
            ServerToAgent::Heartbeat => session.send(&AgentToServer::Heartbeat).await?,
            ServerToAgent::Refused(refusal) => return Ok(End::Refused(refusal)),
            ServerToAgent::Busy { retry_after } => return Ok(End::Busy(retry_after)),
            // Simulated releases are too small to need parts.
            ServerToAgent::Welcome { .. } | ServerToAgent::DesiredPart(_) => {
                return Err(session.unexpected(&message));
            }
        }
    }
}

/// Counts a session as open until dropped.
struct Open<'c>(&'c Counters);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.closed();
    }
}

/// A session that counts what it carries.
struct AgentSession<'s> {
    shared: &'s Shared,
    session: Session<ServerToAgent, AgentToServer>,
}

impl<'s> AgentSession<'s> {
    async fn open(
        shared: &'s Shared,
        servers: &[SocketAddr],
        number: u32,
        credential: &Credential,
    ) -> Result<Self, Error> {
        let mut failed = Error::from(SessionError::NoServers);
        for server in servers {
            match open_session(&Client::AGENT, *server, number, credential).await {
                Ok(session) => return Ok(Self { shared, session }),
                Err(error) => failed = error,
            }
        }
        Err(failed)
    }

    async fn report(&mut self, message: Message) -> Result<(), Error> {
        Counters::add(&self.shared.counters.report_frames, 1);
        self.send(&AgentToServer::Report { sequence: message.sequence, reports: message.reports })
            .await
    }

    async fn send(&mut self, message: &AgentToServer) -> Result<(), Error> {
        let bytes = self.session.send(message).await?;
        Counters::add(&self.shared.counters.frames_sent, 1);
        Counters::add(&self.shared.counters.bytes_sent, bytes as u64);
        Ok(())
    }

    /// The next message. Cancel safe.
    async fn receive(&mut self) -> Result<ServerToAgent, Error> {
        let frame = self.session.receive().await?;
        Counters::add(&self.shared.counters.frames_received, 1);
        Counters::add(&self.shared.counters.bytes_received, frame.len() as u64);
        Ok(self.session.decode(&frame)?)
    }

    fn unexpected(&self, message: &ServerToAgent) -> Error {
        SessionError::message(self.session.server(), format!("unexpected {message:?}")).into()
    }
}
