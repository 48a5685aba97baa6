//! Binds the gateway's addresses, and accepts connections on them until the gateway stops.

use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};

use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::graceful::GracefulShutdown,
};
use tokio::{
    net::TcpListener,
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::{
    admin::Admin,
    error::GatewayError,
    front::{Accepted, Entrance, Front},
};
use crate::{certificates::Certificates, config::GatewayConfig};
use swell_security::site;
use swell_system::sockets;

/// How long a stopping gateway gives its newest connection to send a request. Clients do not retry
/// a request that fails on a fresh connection.
const FIRST_REQUEST_WITHIN: Duration = Duration::from_millis(500);

/// A socket that accepts users' connections.
pub struct Bound {
    pub listener: TcpListener,
    pub address: SocketAddr,
    pub entrance: Entrance,
}

/// Binds each address of `config`, or uses the inherited socket with that address.
pub fn open_listeners(
    config: &GatewayConfig,
    certificates: &Arc<Certificates>,
) -> Result<Vec<Bound>, GatewayError> {
    let tls = site::server_config(certificates.clone())
        .map_err(|error| GatewayError::Configured(error.to_string()))?;
    let tls = TlsAcceptor::from(Arc::new(tls));
    let mut inherited: Vec<_> = config
        .inherited
        .iter()
        .filter_map(|socket| Some((socket, socket.local_addr().ok()?)))
        .collect();
    let mut listeners = Vec::new();

    for wanted in &config.listeners {
        let is_wanted = |bound: SocketAddr| {
            bound == wanted.address
                || bound.port() == wanted.address.port()
                    && bound.ip().is_unspecified()
                    && wanted.address.ip().is_unspecified()
        };
        let (listener, address) = match inherited
            .iter()
            .position(|(_, bound)| is_wanted(*bound))
            .map(|place| inherited.remove(place))
        {
            Some((socket, address)) => {
                let own = socket
                    .set_nonblocking(true)
                    .and_then(|()| TcpListener::from_std(socket.try_clone()?));
                (own.map_err(|source| GatewayError::Listen { address, source })?, address)
            }
            None => listen(wanted.address)?,
        };

        let entrance = Entrance {
            service: wanted.service.clone().map(Arc::new),
            tls: if wanted.tls { Some(tls.clone()) } else { None },
            is_internal: false,
        };
        listeners.push(Bound { listener, address, entrance });
    }

    match inherited.first() {
        Some((_, address)) => Err(GatewayError::Configured(format!(
            "the service manager passed a socket for {address}, but no listener has that address; \
             add the address to `listen` or `https`"
        ))),
        None => Ok(listeners),
    }
}

/// Binds `address`. Also returns the bound address, which differs if the port was 0.
pub fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr), GatewayError> {
    let error = |source| GatewayError::Listen { address, source };
    let listener = sockets::listen(address).map_err(error)?;
    let bound = listener.local_addr().map_err(error)?;
    Ok((listener, bound))
}

/// Accepts connections and hands each to one of `fronts` until `stop`, then lets open ones finish
/// within `drain_timeout`.
pub async fn accept(
    listener: TcpListener,
    fronts: Vec<Arc<Front>>,
    permits: Arc<Semaphore>,
    drain_timeout: Duration,
    stop: CancellationToken,
) {
    let graceful = GracefulShutdown::new();
    let mut connections = JoinSet::new();
    let closing = CancellationToken::new();
    let mut closes_at = Instant::now();
    loop {
        let next = async {
            let permit = Arc::clone(&permits).acquire_owned().await;
            (permit, listener.accept().await)
        };
        let (permit, accepted) = tokio::select! {
            () = stop.cancelled() => break,
            next = next => next,
        };
        while connections.try_join_next().is_some() {}

        let accepted = accepted.and_then(|(stream, peer)| Ok((stream.into_std()?, peer)));
        let Some((permit, (stream, peer))) = permit.ok().zip(accepted.ok()) else {
            // The process is out of descriptors or memory. Wait for other connections to end.
            tracing::warn!(retry_in_ms = 50, "failed to accept a connection");
            sleep(Duration::from_millis(50)).await;
            continue;
        };

        // Each connection holds a reference to its front, so this finds the thread with the fewest
        // connections.
        let Some(least_used) = fronts.iter().min_by_key(|front| Arc::strong_count(front)) else {
            break;
        };
        let front = Arc::clone(least_used);
        let watcher = graceful.watcher();
        let stop = closing.clone();
        let accepted = Accepted { stream, address: peer, permit };
        closes_at = Instant::now() + FIRST_REQUEST_WITHIN;

        let serve = async move {
            if let Err(error) = front.serve(accepted, watcher, &stop).await {
                tracing::debug!(%peer, %error, "connection broke");
            }
        };
        connections.spawn_on(serve, &least_used.runtime);
    }

    drop(listener);
    sleep_until(closes_at).await;
    closing.cancel();
    if timeout(drain_timeout, graceful.shutdown()).await.is_err() {
        tracing::warn!(
            connections = connections.len(),
            "drain timed out, closing connections with requests in flight"
        );
    }
}

/// Serves the admin endpoints until `stop`.
pub async fn serve_admin(listener: TcpListener, admin: Admin, stop: CancellationToken) {
    let admin = Arc::new(admin);
    // Limits the resources that probes and operators can take from the gateway.
    let permits = Arc::new(Semaphore::new(64));
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(Duration::from_secs(10));

    let mut connections = JoinSet::new();
    loop {
        let next = async {
            let permit = Arc::clone(&permits).acquire_owned().await;
            (permit, listener.accept().await)
        };
        let (permit, accepted) = tokio::select! {
            () = stop.cancelled() => return,
            next = next => next,
        };
        while connections.try_join_next().is_some() {}

        let Ok((stream, peer)) = accepted else {
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        let admin = Arc::clone(&admin);
        let builder = builder.clone();
        connections.spawn(async move {
            let service = service_fn(|request: Request<Incoming>| {
                let answer = admin.answer(request.method(), request.uri().path());
                async move { Ok::<_, Infallible>(answer) }
            });
            if let Err(error) = builder.serve_connection(TokioIo::new(stream), service).await {
                tracing::debug!(%peer, %error, "admin connection broke");
            }
            drop(permit);
        });
    }
}
