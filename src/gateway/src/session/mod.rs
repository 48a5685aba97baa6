//! The gateway's session with one server, which delivers routes and receives measurements. If the
//! session breaks, the gateway keeps routing by the last table and tries another server.

mod reports;
mod updates;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Interval, MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;

use crate::{certificates::Certificates, routes::table::TableHandle};
use swell_records::domain::Frontend;
use swell_session::{Client, Servers, SessionError, refusal_text};
use swell_system::backoff::Backoff;
use swell_values::{ids::GatewayId, service::ServedServices, units::Millis};
use swell_wire::{
    desired::StateVersion,
    protocol::{FRAME_BYTES_MAX, HEARTBEAT_EVERY, PROTOCOL_VERSION, Refusal},
    routing::{
        messages::{GatewayHello, GatewayToServer, ServerToGateway},
        traffic::{RECENT_EVERY, TRIALS_EVERY},
        update::{RouteUpdate, UpdateError},
    },
};
use updates::{Applied, Updates};

/// Initial delay before another server is tried. It doubles after each failure.
const BACKOFF_BASE: Duration = Duration::from_millis(200);
/// Maximum delay before another server is tried.
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// The longest time that a busy server may make a gateway wait.
const BUSY_MAX: Duration = Duration::from_secs(60);

/// The error with which a session ended.
#[derive(Debug, thiserror::Error)]
pub enum SessionEnd {
    /// The session could not be opened, or broke.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// The server does not accept this gateway.
    #[error("server {server} refused this gateway: {}", refusal_text(.refusal, "gateway"))]
    Refused { server: String, refusal: Refusal },
    /// The server sent routes that cannot be applied.
    #[error("failed to apply the routes of {server}: {source}")]
    Update { server: String, source: UpdateError },
}

impl SessionEnd {
    /// Whether an operator must change something before a retry can succeed.
    fn needs_change(&self) -> bool {
        match self {
            Self::Session(error) => error.needs_change(),
            Self::Refused { .. } => true,
            Self::Update { .. } => false,
        }
    }
}

/// How the gateway identifies itself to a server.
#[derive(Debug, Clone)]
pub struct Identity {
    pub gateway: GatewayId,
    pub name: String,
    pub region: String,
    pub zone: String,
    /// Where it listens for requests.
    pub addresses: Vec<SocketAddr>,
    pub serves: ServedServices,
    pub frontend: Option<Box<Frontend>>,
}

impl Identity {
    /// The first message of a session. `saved` is the state version of the table on disk.
    fn hello(&self, table: &TableHandle, saved: Option<StateVersion>) -> GatewayHello {
        let live = table.load();
        GatewayHello {
            version: PROTOCOL_VERSION,
            gateway: self.gateway.clone(),
            name: self.name.clone(),
            region: self.region.clone(),
            zone: self.zone.clone(),
            addresses: self.addresses.clone(),
            serves: self.serves.clone(),
            state_version: live.state_version,
            hash: live.hash,
            saved,
            frontend: self.frontend.clone(),
        }
    }
}

/// Keeps a session with one of the servers until `stop`, trying them in turn with exponential
/// backoff. `saved` gives the state version of the table on disk.
pub async fn keep(
    servers: Servers,
    identity: Identity,
    table: TableHandle,
    certificates: Arc<Certificates>,
    saved: watch::Receiver<Option<StateVersion>>,
    stop: CancellationToken,
) {
    let mut failures: u32 = 0;
    loop {
        let mut is_useful = false;
        let session =
            one_session(&servers, &identity, &table, &certificates, saved.clone(), &mut is_useful);
        let ended = tokio::select! {
            () = stop.cancelled() => return,
            ended = session => ended,
        };
        // Without a session, the gateway would not learn that recording has been forbidden.
        table.recorder().pause();
        failures = if is_useful { 0 } else { failures.saturating_add(1) };

        let error = match ended {
            Ok(never) => match never {},
            Err(error) => error,
        };
        let wait = wait_after(&error, failures, servers.urls().len() == 1);
        let retry_in_ms = wait.as_millis() as u64;
        match error {
            error if error.needs_change() => {
                tracing::error!(%error, retry_in_ms, "no session, routing by the last table")
            }
            error => tracing::warn!(%error, retry_in_ms, "session lost, routing by the last table"),
        }

        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(wait) => {}
        }
    }
}

/// How long to wait before the next server is tried.
fn wait_after(error: &SessionEnd, failures: u32, is_only_server: bool) -> Duration {
    match error {
        SessionEnd::Session(SessionError::Busy { retry_after, .. }) if is_only_server => {
            retry_after.as_duration().min(BUSY_MAX).mul_f64(1.0 + fastrand::f64() / 2.0)
        }
        // Retrying soon is pointless until an operator intervenes.
        error if error.needs_change() => backoff(u32::MAX).max(BACKOFF_MAX / 2),
        _ => backoff(failures),
    }
}

/// Full jitter (Brooker, *Exponential Backoff and Jitter*, 2015), so that gateways do not reconnect
/// all at once.
fn backoff(failures: u32) -> Duration {
    let most = Backoff::new(BACKOFF_BASE, BACKOFF_MAX).delay_after(failures);
    most.mul_f64(fastrand::f64().max(0.05))
}

/// Runs a session from connecting to its end, which is always an error. `is_useful` is set when the
/// server sent a valid message.
async fn one_session(
    servers: &Servers,
    identity: &Identity,
    table: &TableHandle,
    certificates: &Certificates,
    mut saved: watch::Receiver<Option<StateVersion>>,
    is_useful: &mut bool,
) -> Result<std::convert::Infallible, SessionEnd> {
    let mut session = servers.connect::<ServerToGateway, GatewayToServer>(&Client::GATEWAY).await?;
    let server = &servers.url(session.server());
    let hello = identity.hello(table, *saved.borrow_and_update());
    let state_version = hello.state_version;
    session.send(&GatewayToServer::Hello(hello)).await?;
    tracing::info!(%server, %state_version, "session opened");

    let mut updates = Updates::new(table.clone());
    let [mut heartbeat, mut trials, mut recent] =
        [HEARTBEAT_EVERY, TRIALS_EVERY, RECENT_EVERY].map(every);
    // A fuse may have blown while there was no session.
    trials.reset_immediately();
    loop {
        tokio::select! {
            _ = heartbeat.tick() => drop(session.send(&GatewayToServer::Heartbeat).await?),
            () = table.meters().fuse_blown.notified() => trials.reset_immediately(),
            _ = trials.tick() => {
                for message in reports::trials(table) {
                    session.send(&message).await?;
                }
            }
            _ = recent.tick() => {
                for message in reports::recent(table) {
                    session.send(&message).await?;
                }
                if let Some(file) = certificates.expiring_file() {
                    session.send(&GatewayToServer::Expiring(file)).await?;
                }
            }
            Ok(()) = saved.changed() => {
                let state_version = *saved.borrow_and_update();
                if let Some(state_version) = state_version {
                    session.send(&GatewayToServer::Saved { state_version }).await?;
                }
            }
            frame = session.receive() => {
                // Routes are large, so decode them on a blocking thread, where they cannot delay
                // requests.
                let message = session.decode_blocking(frame?).await?;
                *is_useful |= !matches!(message, ServerToGateway::Busy { .. } | ServerToGateway::Refused(_));
                if matches!(message, ServerToGateway::RoutesWanted) {
                    for frame in RouteUpdate::snapshot(&table.routes()).into_frames(FRAME_BYTES_MAX) {
                        session.send(&GatewayToServer::Holds(frame)).await?;
                    }
                }
                if matches!(message, ServerToGateway::ReadTraffic) {
                    for message in reports::periods(table) {
                        session.send(&message).await?;
                    }
                }
                if let Some(answer) = take(message, table, &mut updates, server).await? {
                    session.send(&answer).await?;
                }
            }
        }
    }
}

/// Ticks once in each `period`, first after a whole one.
fn every(period: Millis) -> Interval {
    let mut ticks = interval(period.as_duration());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.reset();
    ticks
}

/// Handles a message from the server, and returns the reply, if any.
async fn take(
    message: ServerToGateway,
    table: &TableHandle,
    updates: &mut Updates,
    server: &str,
) -> Result<Option<GatewayToServer>, SessionEnd> {
    match message {
        ServerToGateway::Heartbeat
        | ServerToGateway::RoutesWanted
        | ServerToGateway::ReadTraffic => Ok(None),
        ServerToGateway::Record(deployments) => {
            table.recorder().record_only(&deployments);
            Ok(None)
        }
        ServerToGateway::ReadRecorded(deployment) => {
            let requests = table.recorder().read(&deployment);
            Ok(Some(GatewayToServer::Recorded { deployment, requests }))
        }
        ServerToGateway::Busy { retry_after } => {
            Err(SessionError::Busy { server: server.to_owned(), retry_after }.into())
        }
        ServerToGateway::Refused(refusal) => {
            Err(SessionEnd::Refused { server: server.to_owned(), refusal })
        }
        ServerToGateway::Routes(frame) => match updates.take(frame).await {
            Ok(Applied::Incomplete) => Ok(None),
            Ok(Applied::Complete(state_version)) => {
                Ok(Some(GatewayToServer::Routed { state_version }))
            }
            Ok(Applied::SnapshotWanted(error)) => {
                tracing::warn!(%server, %error, "update does not fit, asking for all routes");
                Ok(Some(GatewayToServer::SnapshotWanted))
            }
            Err(source) => Err(SessionEnd::Update { server: server.to_owned(), source }),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_to_a_bound_with_jitter() {
        for failures in 0..100 {
            assert!(backoff(failures) <= BACKOFF_MAX);
            assert!(backoff(failures) >= Duration::from_millis(10));
        }
        assert_ne!(
            (0..8).map(|_| backoff(9)).collect::<Vec<_>>(),
            (0..8).map(|_| backoff(9)).collect::<Vec<_>>()
        );
    }

    #[test]
    fn busy_server_is_left_for_as_long_as_it_asks_unless_there_is_another() {
        let busy = |seconds| {
            SessionError::Busy { server: "a".into(), retry_after: Millis::from_secs(seconds) }
                .into()
        };
        assert!(wait_after(&busy(20), 0, true) >= Duration::from_secs(20));
        assert!(
            wait_after(&busy(100_000), 0, true) <= BUSY_MAX * 2,
            "a server cannot keep a gateway away for good"
        );
        assert!(wait_after(&busy(20), 0, false) <= BACKOFF_BASE);
    }
}
