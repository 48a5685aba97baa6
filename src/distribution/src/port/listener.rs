//! Accepts connections on the peer port, enforces limits on them, and determines each client's key.
//! It must not depend on the requests that the connections carry.

use std::{convert::Infallible, io, sync::Arc, time::Duration};

use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::SockRef;
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

use super::http::Agent;
use crate::limits::Quota;
use swell_security::certificate::PublicKey;
use swell_system::sockets;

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

/// Number of refused or failed connections after which the listener pauses. The pause keeps a flood
/// from occupying a processor. With a pause after every connection, honest neighbors would time out
/// in the kernel's backlog behind the flood.
const REFUSALS_AT_ONCE: u32 = 32;
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(1);

/// Accepts connections until it is dropped.
pub(super) async fn serve(
    listener: TcpListener,
    tls: TlsAcceptor,
    connections_max: usize,
    agent: Arc<Agent>,
) -> Infallible {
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
        let served = serve_connection(stream, tls.clone(), Arc::clone(&agent));
        connections.spawn(async move {
            // Any stranger can make a connection fail, so that is not worth reporting.
            tokio::join!(async { served.await.ok() }, sleep(PLACE_KEPT_FOR));
            drop(place);
        });
    }
}

async fn serve_connection(
    stream: TcpStream,
    tls: TlsAcceptor,
    agent: Arc<Agent>,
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
        let agent = Arc::clone(&agent);
        async move { agent.answer(key, request.into_parts().0).await }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(STUCK_AFTER).max_buf_size(BUFFER_BYTES_MAX);
    http.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}
