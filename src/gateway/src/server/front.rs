//! Serves one client connection, from its TLS handshake to its end. `proxy` forwards the requests.

use std::{convert::Infallible, net::SocketAddr, pin::pin, sync::Arc};

use hyper::{
    Request,
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::graceful::Watcher,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    runtime::Handle,
    sync::OwnedSemaphorePermit,
    time::timeout,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::{
    activity::Activity,
    streams::{OpenStream, StreamExecutor},
};
use crate::{
    capacity::slot::Slot,
    protocol::{body::BoxError, closing::Lingering, headers::Peer, proxy_header},
    proxy::{Inbound, Proxy},
};
use swell_system::sockets::{Speaks, prepare, speaks};
use swell_values::service::ServiceKey;

/// The most request data that an HTTP/2 connection can make the gateway hold unread. A stream gets
/// half, so that one stalled stream does not block the others.
const HTTP2_WINDOW_BYTES: u32 = 1 << 20;

/// The response data that is queued for one HTTP/2 stream before its body has to wait.
const HTTP2_QUEUE_BYTES: usize = 32 << 10;

/// A connection that a listener has accepted.
pub struct Accepted {
    pub stream: std::net::TcpStream,
    pub address: SocketAddr,
    /// Held until the connection is closed.
    pub permit: OwnedSemaphorePermit,
}

/// The settings in which listeners differ.
#[derive(Clone)]
pub struct Entrance {
    /// The service that gets every request, or `None` to route by host.
    pub service: Option<Arc<ServiceKey>>,
    pub tls: Option<TlsAcceptor>,
    /// Whether only the cluster's targets may connect.
    pub is_internal: bool,
}

/// State shared by the connections of one listener on one thread.
pub struct Front {
    pub runtime: Handle,
    proxy: Arc<Proxy>,
    entrance: Entrance,
    http1: http1::Builder,
}

impl Front {
    /// The fronts of one listener.
    pub fn for_each_thread(
        proxies: &[(Handle, Arc<Proxy>)],
        entrance: &Entrance,
    ) -> Vec<Arc<Self>> {
        let front = |(runtime, proxy)| Arc::new(Self::new(runtime, proxy, entrance.clone()));
        proxies.iter().cloned().map(front).collect()
    }

    fn new(runtime: Handle, proxy: Arc<Proxy>, entrance: Entrance) -> Self {
        let mut http1 = http1::Builder::new();
        let limits = &proxy.limits;
        http1
            .timer(TokioTimer::new())
            .header_read_timeout(limits.header_read_timeout.as_duration())
            .max_headers(limits.headers_max)
            .max_buf_size(limits.header_bytes_max.0 as usize);
        Self { runtime, proxy, entrance, http1 }
    }

    /// Serves a connection until it ends or is evicted. If it has not begun a request when `stop`
    /// fires, it is closed. A stopping gateway waits until `_graceful` is dropped.
    pub async fn serve(
        &self,
        accepted: Accepted,
        _graceful: Watcher,
        stop: &CancellationToken,
    ) -> Result<(), BoxError> {
        if self.entrance.is_internal && !self.is_target(accepted.address) {
            return Err("only targets may use an internal port".into());
        }

        let connections = &self.proxy.capacity.connections;
        let slot = Slot::new(accepted.address.ip());
        slot.register(connections);

        let serving = pin!(self.serve_in(Arc::clone(&slot), accepted, stop));
        slot.hold(connections, serving).await.unwrap_or(Ok(()))
    }

    fn is_target(&self, peer: SocketAddr) -> bool {
        self.proxy.table.load().names.sites.internal.targets.contains(&peer.ip().to_canonical())
    }

    async fn serve_in(
        &self,
        slot: Arc<Slot>,
        accepted: Accepted,
        stop: &CancellationToken,
    ) -> Result<(), BoxError> {
        let mut stream = TcpStream::from_std(accepted.stream)?;
        prepare(&stream, self.proxy.limits.idle())?;
        let identifying = self.identify(&mut stream, accepted.address, &slot);
        let Some(peer) = stop.run_until_cancelled(identifying).await.transpose()? else {
            return Ok(());
        };

        let pinned = self.entrance.service.clone();
        let meters = Arc::clone(&self.proxy.meters);
        let mut inbound = Inbound::new(peer, pinned, meters, slot, accepted.permit);
        inbound.is_internal = self.entrance.is_internal;
        self.negotiate(stream, Arc::new(inbound), stop).await
    }

    fn has_no_outside_callers(&self) -> bool {
        let table = self.proxy.table.load();
        let closed = &table.names.sites.internal.without_outside_callers;
        self.entrance.service.as_deref().is_some_and(|service| closed.contains(service))
    }

    /// Finds out who is at the other end. With the PROXY protocol, that is the balancer's client.
    async fn identify(
        &self,
        stream: &mut TcpStream,
        mut address: SocketAddr,
        slot: &Arc<Slot>,
    ) -> Result<Peer, BoxError> {
        // A calling service is no proxy, even if its target is in a trusted network.
        if self.entrance.is_internal {
            let mut peer = Peer::new(address, false);
            peer.is_sibling = self.has_no_outside_callers();
            return Ok(peer);
        }

        let trust = &self.proxy.trust;
        let is_secure = self.entrance.tls.is_some();
        if trust.proxy_protocol && trust.lists(address.ip()) {
            let limit = self.proxy.limits.header_read_timeout.as_duration();
            let Some(client) = timeout(limit, proxy_header::read(stream)).await?? else {
                // The requests may come from anybody, so their fields are not believed.
                return Ok(Peer::new(address, is_secure));
            };
            address.set_ip(client);
            slot.assign(client, None);
            slot.register(&self.proxy.capacity.connections);
        }

        let mut peer = Peer::new(address, is_secure);
        peer.is_trusted = trust.believes(peer.ip);
        Ok(peer)
    }

    /// Settles TLS and the version of HTTP, and then serves requests.
    async fn negotiate(
        &self,
        stream: TcpStream,
        inbound: Arc<Inbound>,
        stop: &CancellationToken,
    ) -> Result<(), BoxError> {
        let limit = self.proxy.limits.header_read_timeout.as_duration();
        let Some(tls) = &self.entrance.tls else {
            let Some(version) = stop.run_until_cancelled(speaks(&stream, limit)).await else {
                return Ok(());
            };
            return self.speak(version?, stream, inbound, stop).await;
        };

        // Boxed, so that plain connections need not carry the state of TLS.
        Box::pin(async {
            let Some(stream) = stop.run_until_cancelled(timeout(limit, tls.accept(stream))).await
            else {
                return Ok(());
            };
            let stream = stream??;
            let version = if stream.get_ref().1.alpn_protocol() == Some(b"h2") {
                Speaks::Http2
            } else {
                Speaks::Http1
            };
            self.speak(version, stream, inbound, stop).await
        })
        .await
    }

    async fn speak(
        &self,
        version: Speaks,
        stream: impl Stream,
        inbound: Arc<Inbound>,
        stop: &CancellationToken,
    ) -> Result<(), BoxError> {
        if version == Speaks::Http2 {
            return Box::pin(self.serve_http2(stream, inbound, stop)).await;
        }
        let stream = Lingering::new(stream, Arc::clone(&inbound.is_uploading));
        let service = service_fn(move |request: Request<Incoming>| {
            let proxy = Arc::clone(&self.proxy);
            let inbound = Arc::clone(&inbound);
            async move { Ok::<_, Infallible>(proxy.answer(request, &inbound, &inbound.slot).await) }
        });
        let mut connection =
            pin!(self.http1.serve_connection(TokioIo::new(stream), service).with_upgrades());
        if let Some(ended) = stop.run_until_cancelled(&mut connection).await {
            return Ok(ended?);
        }
        connection.as_mut().graceful_shutdown();
        Ok(connection.await?)
    }

    fn http2(&self, inbound: Arc<Inbound>) -> http2::Builder<StreamExecutor> {
        let limits = &self.proxy.limits;
        let mut http2 =
            http2::Builder::new(StreamExecutor { proxy: Arc::clone(&self.proxy), inbound });
        http2
            .timer(TokioTimer::new())
            .keep_alive_interval(limits.header_read_timeout.as_duration())
            .initial_connection_window_size(HTTP2_WINDOW_BYTES)
            .initial_stream_window_size(HTTP2_WINDOW_BYTES / 2)
            .max_send_buf_size(HTTP2_QUEUE_BYTES)
            .max_concurrent_streams(limits.http2_streams_max)
            .max_header_list_size(u32::try_from(limits.header_bytes_max.0).unwrap_or(u32::MAX));
        http2
    }

    /// Serves an HTTP/2 connection. Sends GOAWAY when `stop` fires or the connection is unused, and
    /// closes the connection if it then stays unused.
    async fn serve_http2(
        &self,
        stream: impl Stream,
        inbound: Arc<Inbound>,
        stop: &CancellationToken,
    ) -> Result<(), BoxError> {
        let activity = Arc::new(Activity::default());
        let service = service_fn(|request: Request<Incoming>| {
            let proxy = Arc::clone(&self.proxy);
            let inbound = Arc::clone(&inbound);
            let open = activity.begin();
            async move {
                let stream = OpenStream::current();
                let response = proxy.answer(request, &inbound, &stream.slot).await;
                Ok::<_, Infallible>(response.map(|body| open.answer(body, stream)))
            }
        });

        let http2 = self.http2(Arc::clone(&inbound));
        let mut connection = pin!(http2.serve_connection(TokioIo::new(stream), service));
        let idle = self.proxy.limits.idle();
        tokio::select! {
            ended = &mut connection => return Ok(ended?),
            () = stop.cancelled() => {}
            () = activity.until_unused(self.proxy.limits.header_read_timeout.as_duration(), idle) => {}
        }
        connection.as_mut().graceful_shutdown();
        tokio::select! {
            ended = connection => Ok(ended?),
            // Use the idle timeout even without open requests, because the end of the last response
            // may still be in transit.
            () = activity.until_unused(idle, idle) => Ok(()),
        }
    }
}

/// A connection with or without TLS.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for T {}
