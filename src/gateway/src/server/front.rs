//! Serves one client connection, from its TLS handshake to its end. `proxy` forwards the requests.

use std::{convert::Infallible, net::SocketAddr, pin::pin, sync::Arc};

use hyper::{
    Request,
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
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

use super::activity::Activity;
use crate::{
    protocol::{body::BoxError, closing::Lingering, headers::Peer},
    proxy::{Inbound, Proxy},
};
use swell_system::sockets::{Speaks, prepare, speaks};
use swell_values::service::ServiceKey;

/// The settings in which listeners differ.
#[derive(Clone)]
pub struct Entrance {
    /// The service that gets every request, or `None` to route by host.
    pub service: Option<Arc<ServiceKey>>,
    pub tls: Option<TlsAcceptor>,
}

/// State shared by the connections of one listener on one thread.
pub struct Front {
    pub runtime: Handle,
    proxy: Arc<Proxy>,
    entrance: Entrance,
    http1: http1::Builder,
    http2: http2::Builder<TokioExecutor>,
}

impl Front {
    pub fn new(runtime: Handle, proxy: Arc<Proxy>, entrance: Entrance) -> Self {
        let mut http1 = http1::Builder::new();
        let mut http2 = http2::Builder::new(TokioExecutor::new());
        let limits = &proxy.limits;
        http1
            .timer(TokioTimer::new())
            .header_read_timeout(limits.header_read_timeout.as_duration())
            .max_headers(limits.headers_max)
            .max_buf_size(limits.header_bytes_max.0 as usize);
        http2
            .timer(TokioTimer::new())
            .keep_alive_interval(limits.header_read_timeout.as_duration())
            .max_concurrent_streams(limits.http2_streams_max)
            .max_header_list_size(u32::try_from(limits.header_bytes_max.0).unwrap_or(u32::MAX));
        Self { runtime, proxy, entrance, http1, http2 }
    }

    /// Counts a connection from `peer`, which holds `permit` until it ends.
    pub fn inbound(&self, peer: SocketAddr, permit: OwnedSemaphorePermit) -> Inbound {
        Inbound::new(
            Peer::new(peer, self.entrance.tls.is_some()),
            self.entrance.service.clone(),
            Arc::clone(&self.proxy.meters),
            permit,
        )
    }

    /// Serves a connection. If it has not begun a request when `stop` fires, it is closed, since
    /// nothing is in flight. A stopping gateway waits until `_graceful` is dropped.
    pub async fn serve(
        &self,
        stream: std::net::TcpStream,
        inbound: Arc<Inbound>,
        _graceful: Watcher,
        stop: &CancellationToken,
    ) -> Result<(), BoxError> {
        let stream = TcpStream::from_std(stream)?;
        prepare(&stream, self.proxy.limits.idle())?;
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
            async move { Ok::<_, Infallible>(proxy.answer(request, &inbound).await) }
        });
        let mut connection =
            pin!(self.http1.serve_connection(TokioIo::new(stream), service).with_upgrades());
        if let Some(ended) = stop.run_until_cancelled(&mut connection).await {
            return Ok(ended?);
        }
        connection.as_mut().graceful_shutdown();
        Ok(connection.await?)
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
                Ok::<_, Infallible>(
                    proxy.answer(request, &inbound).await.map(|body| open.answer(body)),
                )
            }
        });

        let mut connection = pin!(self.http2.serve_connection(TokioIo::new(stream), service));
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
