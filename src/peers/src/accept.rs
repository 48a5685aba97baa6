//! Accepts connections from other servers. Anybody can connect, so connections have their own
//! limits until their certificate is accepted.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    convert::Infallible,
    io,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use http_body_util::{Either, Full};
use hyper::{
    Request, Response, StatusCode, body::Incoming, server::conn::http2, service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::RwLock;
use swell_system::sockets;
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Handle,
    task::{AbortHandle, JoinSet},
};
use tokio_rustls::TlsAcceptor;

use crate::{
    authenticator::Authenticator,
    wire::{self, Body, PeerStream},
};

/// Maximum number of connections that have not yet shown a server's certificate. Beyond that,
/// [`eviction_index`] chooses one to close.
const STRANGERS_MAX: usize = 128;
/// Delay after a failed accept, such as for too many open files.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

pub(crate) type Handler =
    Arc<dyn Fn(u64, Incoming) -> BoxFuture<'static, io::Result<Body>> + Send + Sync>;
type MeshHandler = Arc<dyn Fn(u64, PeerStream) -> BoxFuture<'static, ()> + Send + Sync>;

/// The registered handlers for requests and connections.
#[derive(Default)]
pub(crate) struct Handlers {
    pub methods: BTreeMap<&'static str, Handler>,
    pub mesh: Option<MeshHandler>,
    pub consensus_threads: Option<Handle>,
}

pub(crate) struct Acceptor {
    pub authenticator: Arc<dyn Authenticator>,
    pub handlers: RwLock<Handlers>,
    /// The threads that run all connections except those of consensus. A connection does not run on
    /// the threads of the caller that opens it, because later requests share it.
    pub general_threads: Handle,
}

impl Acceptor {
    /// Accepts connections until this future is dropped, which also ends all connections.
    pub async fn run(self: Arc<Self>, listener: TcpListener) -> Infallible {
        let mut handshakes = JoinSet::new();
        let mut connections = JoinSet::new();
        let mut strangers = VecDeque::<(IpAddr, AbortHandle)>::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((socket, from)) => {
                        strangers.retain(|(_, handshake)| !handshake.is_finished());
                        if strangers.len() >= STRANGERS_MAX
                            && let Some((_, handshake)) = strangers.remove(eviction_index(strangers.iter().map(|(from, _)| *from)))
                        {
                            handshake.abort();
                        }
                        let admitted = tokio::time::timeout(wire::CONNECT_TIMEOUT, Arc::clone(&self).admit(socket));
                        strangers.push_back((from.ip(), handshakes.spawn(async { admitted.await? })));
                    }
                    Err(error) => {
                        tracing::warn!(%error, "failed to accept a connection on the peer port");
                        tokio::time::sleep(ACCEPT_RETRY).await;
                    }
                },
                Some(admitted) = handshakes.join_next() => match admitted.map_err(io::Error::other).flatten() {
                    Ok((server, stream)) => {
                        let threads = self.threads(stream.get_ref().1.alpn_protocol().unwrap_or_default());
                        connections.spawn_on(Arc::clone(&self).serve(server, stream), &threads);
                    }
                    Err(error) => tracing::debug!(%error, "refused a connection on the peer port"),
                },
                Some(ended) = connections.join_next() => tracing::debug!(?ended, "connection from a server ended"),
            }
        }
    }

    /// The threads that run connections of `protocol`.
    pub fn threads(&self, protocol: &[u8]) -> Handle {
        let consensus = self.handlers(|handlers| handlers.consensus_threads.clone());
        match consensus {
            Some(threads) if protocol == wire::CONSENSUS => threads,
            _ => self.general_threads.clone(),
        }
    }

    fn handlers<T>(&self, read: impl FnOnce(&Handlers) -> T) -> T {
        read(&self.handlers.read())
    }

    /// Completes the handshake and identifies the connecting server. A client that passes the
    /// handshake but is not a server of the cluster gets the reason in answer to each request.
    async fn admit(self: Arc<Self>, socket: TcpStream) -> io::Result<(u64, PeerStream)> {
        sockets::prepare(&socket, wire::SILENCE_MAX)?;
        let mut config = self.authenticator.server_config();
        config.alpn_protocols =
            [wire::CONSENSUS, wire::MESH, wire::HTTP2].map(<[u8]>::to_vec).into();

        let stream = PeerStream::from(TlsAcceptor::from(Arc::new(config)).accept(socket).await?);
        let reason = match wire::identifier(&*self.authenticator, &stream)?() {
            Ok(server) => return Ok((server, stream)),
            Err(reason) => reason,
        };
        let text = reason.clone();
        let refuse = service_fn(move |_| {
            std::future::ready(Ok::<_, Infallible>(failure(StatusCode::FORBIDDEN, &text)))
        });
        http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(stream), refuse)
            .await
            .ok();
        Err(io::Error::other(reason))
    }

    async fn serve(self: Arc<Self>, server: u64, mut stream: PeerStream) -> io::Result<()> {
        wire::watch_here(&mut stream)?;
        let identify = wire::identifier(&*self.authenticator, &stream)?;
        tokio::select! {
            served = Arc::clone(&self).dispatch(server, stream) => served,
            () = wire::until_refused(identify) => Ok(()),
        }
    }

    async fn dispatch(self: Arc<Self>, server: u64, stream: PeerStream) -> io::Result<()> {
        if stream.get_ref().1.alpn_protocol() == Some(wire::MESH) {
            if let Some(mesh) = self.handlers(|handlers| handlers.mesh.clone()) {
                mesh(server, stream).await;
            }
            return Ok(());
        }

        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .keep_alive_interval(wire::CHECK_EVERY)
            .keep_alive_timeout(wire::SILENCE_MAX);
        builder
            .initial_stream_window_size(wire::STREAM_WINDOW)
            .initial_connection_window_size(wire::CONNECTION_WINDOW);
        builder.max_concurrent_streams(wire::STREAMS_MAX);
        let service = service_fn(move |request| Arc::clone(&self).answer(server, request));
        builder.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
    }

    async fn answer(
        self: Arc<Self>,
        server: u64,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Infallible> {
        let Some(name) = request.uri().path().strip_prefix(wire::PATH_PREFIX) else {
            return Ok(failure(StatusCode::FORBIDDEN, wire::MIXED_VERSIONS));
        };
        let Some(handler) = self.handlers(|handlers| handlers.methods.get(name).cloned()) else {
            return Ok(failure(StatusCode::NOT_FOUND, "unknown method"));
        };
        let answer = handler(server, request.into_body()).await;
        Ok(answer.map_or_else(
            |error| failure(StatusCode::BAD_REQUEST, &error.to_string()),
            Response::new,
        ))
    }
}

/// Chooses the connection to evict, and returns its position in `addresses`, which lists the oldest
/// connection first.
///
/// The choice is the oldest connection of the sender that has the most. Neither silent connections
/// nor a flood of new ones can therefore keep a server out. A whole IPv6 /64 counts as one sender.
fn eviction_index(addresses: impl Iterator<Item = IpAddr>) -> usize {
    let mut senders = BTreeMap::new();
    for (position, address) in addresses.enumerate() {
        let sender = match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        };
        senders.entry(sender).or_insert((0_usize, Reverse(position))).0 += 1;
    }
    senders.into_values().max().map_or(0, |(_, Reverse(oldest))| oldest)
}

fn failure(status: StatusCode, reason: &str) -> Response<Body> {
    let mut response = Response::new(Either::Left(Full::from(reason.to_owned())));
    *response.status_mut() = status;
    response
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::eviction_index;

    #[test]
    fn flood_on_the_peer_port_displaces_its_own_connections() {
        let position = |addresses: &str| {
            eviction_index(addresses.split(' ').map(|address| address.parse().unwrap()))
        };
        assert_eq!(position("10.0.0.2 10.0.0.1 10.0.0.3"), 0);
        assert_eq!(position("10.0.0.1 10.0.0.9 10.0.0.2 10.0.0.9"), 1);
        assert_eq!(position("::ffff:10.0.0.1 ::ffff:10.0.0.2 2001:db8::1 2001:db8::2"), 2);
    }
}
