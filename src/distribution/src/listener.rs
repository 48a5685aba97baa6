//! Accepts connections on the peer port, enforces limits on them, and determines each client's key.
//! It must not depend on the requests that the connections carry.

use std::{convert::Infallible, io, net::SocketAddr, sync::Arc, time::Duration};

use futures::FutureExt as _;
use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::SockRef;
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

use super::{answers::Answers, limits::Quota, state::Options};
use swell_security::certificate::PublicKey;
use swell_system::sockets;

/// Maximum connections on the peer port of a target.
const CONNECTIONS_MAX: usize = 512;
/// Maximum connections on the peer port of a regional cache.
const CACHE_CONNECTIONS_MAX: usize = 4096;

/// The most connections from one address.
const CONNECTIONS_EACH_MAX: usize = 64;

/// Minimum time for which a connection occupies its slot. The limits on connections then also limit
/// the handshakes per second.
const PLACE_KEPT_FOR: Duration = Duration::from_secs(1);

const HANDSHAKE_WITHIN: Duration = Duration::from_secs(5);

/// Timeout after which a connection is closed if it sends no request or reads no bytes.
const STUCK_AFTER: Duration = Duration::from_secs(20);

/// Maximum size of a request's headers and of the response buffer, in bytes.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// Maximum unsent bytes in the kernel's buffer. Without this limit the kernel would accept whole
/// pieces, which would defeat the limit on uploads.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// Delay before another attempt to open the port.
const LISTEN_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// Number of refused or failed connections after which the listener pauses. The pause keeps a flood
/// from occupying a processor. With a pause after every connection, honest neighbors would time out
/// in the kernel's backlog behind the flood.
const REFUSALS_AT_ONCE: u32 = 32;
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(1);

/// Serves `address` until it is dropped.
pub(crate) async fn serve(
    address: SocketAddr,
    options: &Options,
    answers: Arc<Answers>,
) -> Infallible {
    let listener = listen(address).await;
    let tls = TlsAcceptor::from(Arc::new(options.key.server_config()));
    let connections_max =
        if options.cache.is_some() { CACHE_CONNECTIONS_MAX } else { CONNECTIONS_MAX };
    let mut connections = JoinSet::new();
    let each_address = Quota::new(CONNECTIONS_EACH_MAX);
    let mut refusals = 0;
    loop {
        let accepted = listener.accept().await.ok();
        while connections.try_join_next().is_some() {}
        let admitted = match accepted {
            Some((stream, from)) if connections.len() < connections_max => {
                each_address.take(from.ip()).map(|place| (stream, place))
            }
            refused => {
                // Close the connection now, rather than after the pause below.
                drop(refused);
                None
            }
        };
        let Some((stream, place)) = admitted else {
            refusals = (refusals + 1) % REFUSALS_AT_ONCE;
            if refusals == 0 {
                sleep(ACCEPT_AGAIN_AFTER).await;
            }
            continue;
        };
        let served = serve_connection(stream, tls.clone(), Arc::clone(&answers));
        connections.spawn(async move {
            if let (Err(error), ()) = tokio::join!(served, sleep(PLACE_KEPT_FOR)) {
                tracing::debug!(%error, "a connection of the peer port failed");
            }
            drop(place);
        });
    }
}

async fn listen(address: SocketAddr) -> TcpListener {
    let mut has_warned = false;
    loop {
        match sockets::listen(address) {
            Ok(listener) => return listener,
            Err(error) if !std::mem::replace(&mut has_warned, true) => {
                let hint = "give each agent of a machine its own `peer_port`";
                tracing::warn!(%address, %error, hint, "failed to open the peer port, so no neighbor can fetch from this target");
            }
            Err(_) => {}
        }
        sleep(LISTEN_AGAIN_AFTER).await;
    }
}

async fn serve_connection(
    stream: TcpStream,
    tls: TlsAcceptor,
    answers: Arc<Answers>,
) -> io::Result<()> {
    sockets::prepare(&stream, STUCK_AFTER)?;
    SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    let stream = timeout(HANDSHAKE_WITHIN, tls.accept(stream)).await??;
    let certificate = stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(<[_]>::first)
        .ok_or(io::ErrorKind::PermissionDenied)?;

    let key = PublicKey::of(certificate).map_err(io::Error::other)?.hash;
    let service = service_fn(|request: Request<Incoming>| {
        Arc::clone(&answers).answer(key, request.into_parts().0).map(Ok::<_, Infallible>)
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(STUCK_AFTER).max_buf_size(BUFFER_BYTES_MAX);
    http.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}
