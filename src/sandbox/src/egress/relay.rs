//! Serves the sockets inside a container and counts the traffic. A connection's destination depends
//! only on the socket that accepted it, never on data from the container. No connection outlives
//! the container.

use std::{
    collections::BTreeMap,
    io,
    net::Ipv4Addr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream, UdpSocket, UnixStream},
    sync::Semaphore,
    time::sleep,
};

use super::{
    dns,
    inspect::{Counted, RelayError, pass_inspected},
    namespace::Sockets,
    spec::EgressSpec,
    upstream::Upstream,
};
use swell_pipeline_file::Destination;
use swell_records::build::egress::{EgressEntry, EgressLedger, EgressOutcome};

/// Maximum concurrent connections; further ones wait. Their descriptors fit the usual limit of
/// 1,024.
const CONNECTIONS_MAX: usize = 384;

/// Buffer size for each direction of a connection.
const BUFFER_BYTES: usize = 32 << 10;

/// The pause after a socket failed.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// An allowed destination, and the bytes that were exchanged with it.
struct Route {
    destination: Destination,
    traffic: Traffic,
}

struct Relay {
    upstream: Upstream,
    connections: Arc<Semaphore>,
    ledger: Mutex<EgressLedger>,
}

/// Bytes transferred over all connections to one destination, including those that are still open.
#[derive(Default)]
struct Traffic {
    sent: AtomicU64,
    received: AtomicU64,
}

/// Serves until the shim closes its side of `control`, and then writes the ledger to `control`.
pub(super) async fn serve(
    spec: EgressSpec,
    sockets: Sockets,
    control: std::os::unix::net::UnixStream,
) -> io::Result<()> {
    let upstream = Upstream::new(spec.settings, spec.protected);
    let relay = Arc::new(Relay {
        upstream,
        connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        ledger: Mutex::default(),
    });
    tokio::spawn(Arc::clone(&relay).answer(
        UdpSocket::from_std(sockets.dns)?,
        sockets.addresses,
        spec.hides_names,
    ));

    let routes: Vec<_> = spec
        .destinations
        .into_iter()
        .map(|destination| Arc::new(Route { destination, traffic: Traffic::default() }))
        .collect();
    for (listener, route) in sockets.listeners.into_iter().zip(&routes) {
        tokio::spawn(
            Arc::clone(&relay).accept(TcpListener::from_std(listener)?, Arc::clone(route)),
        );
    }

    let mut control = UnixStream::from_std(control)?;
    control.read_u8().await.ok();
    let mut ledger = relay.ledger().clone();
    for Route { destination, traffic } in routes.iter().map(|route| &**route) {
        let sent_bytes = traffic.sent.load(Relaxed);
        let received_bytes = traffic.received.load(Relaxed);
        if (sent_bytes, received_bytes) != (0, 0) {
            ledger.add(EgressEntry {
                count: 0,
                sent_bytes,
                received_bytes,
                ..entry(destination, EgressOutcome::Reached)
            });
        }
    }
    control.write_all(&serde_json::to_vec(&ledger)?).await
}

fn entry(destination: &Destination, outcome: EgressOutcome) -> EgressEntry {
    EgressEntry::once(&destination.host, Some(destination.port), outcome)
}

impl Relay {
    fn ledger(&self) -> MutexGuard<'_, EgressLedger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn answer(
        self: Arc<Self>,
        socket: UdpSocket,
        addresses: BTreeMap<String, Ipv4Addr>,
        hides_names: bool,
    ) {
        let mut query = [0; 512];
        loop {
            let Ok((length, asker)) = socket.recv_from(&mut query).await else {
                sleep(RETRY_AFTER).await;
                continue;
            };
            let Some(reply) = dns::reply(&query[..length], &addresses) else { continue };
            if let Some(name) = reply.unlisted.as_deref() {
                self.ledger().add(EgressEntry::once(
                    if hides_names { "*" } else { name },
                    None,
                    EgressOutcome::NotListed,
                ));
            }
            socket.send_to(&reply.bytes, asker).await.ok();
        }
    }

    async fn accept(self: Arc<Self>, listener: TcpListener, route: Arc<Route>) {
        loop {
            let Ok((inside, _)) = listener.accept().await else {
                sleep(RETRY_AFTER).await;
                continue;
            };
            let permit = Arc::clone(&self.connections).acquire_owned().await;
            let relay = Arc::clone(&self);
            let route = Arc::clone(&route);
            tokio::spawn(async move {
                let mut inside = inside;
                let _permit = permit;
                if let Err(error) =
                    relay.carry(&mut inside, &route.destination, &route.traffic).await
                {
                    if let RelayError::Refused(outcome) = error {
                        relay.ledger().add(entry(&route.destination, outcome));
                    }
                    // Reset the connection, so that an interrupted download does not look complete.
                    inside.set_zero_linger().ok();
                }
            });
        }
    }

    /// Relays one connection. Connects upstream before the container has sent anything, because in
    /// some protocols the server speaks first.
    async fn carry(
        &self,
        inside: &mut TcpStream,
        destination: &Destination,
        traffic: &Traffic,
    ) -> Result<(), RelayError> {
        let mut outside = self.upstream.connect(destination).await.map_err(RelayError::Refused)?;
        self.ledger().add(entry(destination, EgressOutcome::Reached));
        inside.set_nodelay(true)?;
        outside.set_nodelay(true)?;

        let (from_inside, to_inside) = inside.split();
        let (from_outside, to_outside) = outside.split();
        let outward = async {
            let mut to = Counted { writer: to_outside, bytes: &traffic.sent };
            match pass_inspected(
                BufReader::with_capacity(BUFFER_BYTES, from_inside),
                &mut to,
                destination,
            )
            .await
            {
                Err(refusal @ RelayError::Refused(_)) => Err(refusal),
                // Keep the other direction open: a host that stopped reading may still send an
                // error message.
                Ok(()) | Err(RelayError::Broken(_)) => Ok(to.writer.shutdown().await.ok()),
            }
        };

        let inward = async {
            let mut to = Counted { writer: to_inside, bytes: &traffic.received };
            to.pass(BufReader::with_capacity(BUFFER_BYTES, from_outside)).await?;
            to.writer.shutdown().await.map_err(RelayError::Broken)
        };
        tokio::try_join!(outward, inward).map(drop)
    }
}
