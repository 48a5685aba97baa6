//! Serves the API on a socket, with limits on connections and timeouts. A graceful shutdown waits
//! for responses, but not for streams.

use std::{sync::Arc, time::Duration};

use axum::{
    BoxError,
    response::{IntoResponse as _, Response},
};
use futures::{StreamExt as _, stream::select_all};
use hyper::{Request, StatusCode, body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
    service::TowerToHyperService,
};
use rustls::server::{Accepted, Acceptor};
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Handle,
    sync::Semaphore,
};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake, server::TlsStream};
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::{
    either::Either,
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};

use crate::{
    Api,
    auth::peer::{PeerStream, Transport},
    limits::{
        connections::{Connection, Connections, Stopping},
        request_classes::{RequestClass, RequestSlots, hold},
    },
    problem::Problem,
    router,
    tls::ApiTls,
};
use swell_security::protocols::AGENT_SESSION;
use swell_system::sockets::{Speaks, prepare, speaks};

/// Interval and timeout of HTTP/2 pings.
const PING_EVERY: Duration = Duration::from_secs(20);
/// How many requests one HTTP/2 connection may have at once.
const STREAMS_MAX: u32 = 256;
/// Buffer size of an HTTP/1 connection, in bytes. A request head that does not fit is refused
/// with 431. HTTP/2 allows heads of 16 KiB.
const BUFFER_BYTES: usize = 64 << 10;
/// Time that requests get to finish when the server stops. After that, streams are closed and their
/// clients resume on another server. WebSockets end with the process.
const GRACE: Duration = Duration::from_secs(5);
/// Time that an idle connection gets to close when it is evicted.
const EVICTION_GRACE: Duration = Duration::from_secs(1);
/// Delay after a failed accept, such as for too many open files.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Number of waiting connections that are closed after a failed accept.
const ACCEPT_FAILED_SHED: usize = 64;
/// The first bytes of a plain connection that opens an agent's session.
const AGENT_REQUEST: &[u8] = b"GET /v1/agents/session ";
/// The first byte of TLS: the type of a handshake record.
const TLS_HANDSHAKE: u8 = 0x16;
/// Maximum number of TLS handshakes that compete with requests for threads. Further ones queue.
const HANDSHAKES_MAX: usize = 4;

/// Serves the API over HTTP/1.1 and HTTP/2 until `stop` completes, and then gives requests five
/// seconds to finish. Only loopback clients may connect without TLS.
///
/// Accepting a connection never waits. Requests are limited by class (`request_classes`), and
/// connections without a request have a separate limit.
pub async fn serve(listeners: Vec<TcpListener>, api: Api, stop: impl Future<Output = ()>) {
    let front = Arc::new(Front::new(api));
    let mut incoming = select_all(listeners.into_iter().map(TcpListenerStream::new));
    let tasks = TaskTracker::new();
    let ending = CancellationToken::new();
    let cut = CancellationToken::new();
    let mut stop = std::pin::pin!(stop);
    loop {
        let stream = tokio::select! {
            () = &mut stop => break,
            Some(accepted) = incoming.next() => match accepted {
                Ok(stream) => stream,
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection");
                    front.connections.shed(ACCEPT_FAILED_SHED);
                    tokio::time::sleep(ACCEPT_RETRY).await;
                    continue;
                }
            },
        };

        // Polling a cancellation token takes its lock, so each connection gets its own child
        // tokens.
        let front = Arc::clone(&front);
        let ending = ending.child_token();
        let cut = cut.child_token();
        let connection = Connection::accept(&front.connections);
        tasks.spawn(async move {
            if let Some(Err(error)) =
                cut.run_until_cancelled_owned(front.serve(stream, connection, &ending)).await
            {
                tracing::debug!(error, "connection failed");
            }
        });
    }

    drop(incoming);
    ending.cancel();
    tasks.close();
    if tokio::time::timeout(GRACE, tasks.wait()).await.is_err() {
        tracing::info!("closing streams that are still open");
        cut.cancel();
    }
}

/// The HTTP service and settings that all connections share.
struct Front {
    service: TowerToHyperService<axum::Router>,
    connections: Arc<Connections>,
    http1: auto::Builder<TokioExecutor>,
    http2: auto::Builder<TokioExecutor>,
    head_timeout: Duration,
    idle_timeout: Duration,
    agent_threads: Option<Handle>,
    tls: Option<Arc<ApiTls>>,
    handshakes: Semaphore,
}

/// The beginning of a connection.
enum Opening {
    Plain(Speaks),
    Tls(Box<Accepted>),
}

impl Front {
    fn new(api: Api) -> Self {
        let head_timeout = api.options.head_timeout;
        let idle_timeout = api.options.idle_timeout;
        let agent_threads = api.options.agent_threads.clone();
        let tls = api.options.tls.clone();
        let handshakes = Semaphore::new(HANDSHAKES_MAX);
        let slots = Arc::new(RequestSlots::new(&api.options.limits));
        let connections = Arc::new(Connections::new(
            api.options.limits.waiting,
            slots.places(RequestClass::Agents),
        ));
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(head_timeout)
            .max_buf_size(BUFFER_BYTES);
        builder
            .http2()
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_EVERY)
            .keep_alive_timeout(PING_EVERY);
        builder.http2().max_concurrent_streams(STREAMS_MAX);

        let service = TowerToHyperService::new(router(api, slots));
        let http1 = builder.clone().http1_only();
        let http2 = builder.http2_only();
        Self {
            service,
            connections,
            http1,
            http2,
            head_timeout,
            idle_timeout,
            agent_threads,
            tls,
            handshakes,
        }
    }

    async fn serve(
        self: Arc<Self>,
        mut stream: TcpStream,
        connection: Arc<Connection>,
        ending: &CancellationToken,
    ) -> Result<(), BoxError> {
        prepare(&stream, self.idle_timeout)?;
        let (opening, is_agent) =
            self.before_requests(&connection, ending, self.opening(&mut stream)).await?;
        let threads = if is_agent { self.agent_threads.clone() } else { None };
        let Some(threads) = threads else {
            return self.serve_opened(stream, opening, connection, ending).await;
        };

        // Move the socket to the agents' runtime, because a socket is polled by the runtime on
        // which it was registered. The TLS handshakes of a reconnecting fleet then run there too.
        let stream = stream.into_std()?;
        let ending = ending.clone();
        let served = async move {
            self.serve_opened(TcpStream::from_std(stream)?, opening, connection, &ending).await
        };
        AbortOnDropHandle::new(threads.spawn(served)).await?
    }

    /// Runs a step of a connection that has sent no request yet. The step is aborted on timeout, or
    /// when the connection is evicted.
    async fn before_requests<T>(
        &self,
        connection: &Connection,
        ending: &CancellationToken,
        step: impl Future<Output = Result<T, BoxError>>,
    ) -> Result<T, BoxError> {
        tokio::select! {
            done = tokio::time::timeout(self.head_timeout, step) => done?,
            () = ending.cancelled() => Err("the server stops".into()),
            () = connection.evicted() => Err("its place is needed".into()),
        }
    }

    /// Inspects the first bytes of a connection. Also returns whether it opens an agent's session.
    async fn opening(&self, stream: &mut TcpStream) -> Result<(Opening, bool), BoxError> {
        let spoken = speaks(stream, self.head_timeout).await?;
        let mut start = [0; AGENT_REQUEST.len()];
        // This does not wait, because `speaks` has already seen the first bytes.
        stream.peek(&mut start).await?;
        if start[0] != TLS_HANDSHAKE {
            return Ok((Opening::Plain(spoken), start == AGENT_REQUEST));
        }

        let hello = Box::new(
            Box::pin(LazyConfigAcceptor::new(Acceptor::default(), stream)).await?.accepted,
        );
        let is_agent = hello
            .client_hello()
            .alpn()
            .is_some_and(|mut offered| offered.any(|name| name == AGENT_SESSION));
        if !is_agent {
            // Wait for a turn. The handshake is computed right after the permit is released.
            let _turn = self.handshakes.acquire().await?;
            tokio::task::yield_now().await;
        }
        Ok((Opening::Tls(hello), is_agent))
    }

    async fn handshake(
        &self,
        stream: TcpStream,
        hello: Box<Accepted>,
    ) -> Result<Box<TlsStream<TcpStream>>, BoxError> {
        let config = self
            .tls
            .as_ref()
            .ok_or("this server has no certificate")?
            .config_for(&hello.client_hello());
        Ok(Box::new(StartHandshake::from_parts(*hello, stream).into_stream(config).await?))
    }

    async fn serve_opened(
        &self,
        stream: TcpStream,
        opening: Opening,
        connection: Arc<Connection>,
        ending: &CancellationToken,
    ) -> Result<(), BoxError> {
        let (stream, spoken) = match opening {
            Opening::Plain(spoken) => (Either::Left(stream), spoken),
            Opening::Tls(hello) => {
                let stream = self
                    .before_requests(&connection, ending, Box::pin(self.handshake(stream, hello)))
                    .await?;
                let is_http2 = matches!(stream.get_ref().1.alpn_protocol(), Some(b"h2"));
                (Either::Right(stream), if is_http2 { Speaks::Http2 } else { Speaks::Http1 })
            }
        };
        self.serve_requests(stream, spoken, connection, ending).await
    }

    async fn serve_requests(
        &self,
        stream: Transport,
        spoken: Speaks,
        connection: Arc<Connection>,
        ending: &CancellationToken,
    ) -> Result<(), BoxError> {
        let builder = match spoken {
            Speaks::Http1 => &self.http1,
            Speaks::Http2 => &self.http2,
        };
        let is_encrypted = matches!(stream, Either::Right(_));
        let (stream, peer) = PeerStream::new(stream)?;
        let is_private = is_encrypted || peer.address.is_loopback();
        let counted = Arc::clone(&connection);
        let stopping = Stopping(ending.clone());

        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(Arc::clone(&peer));
            request.extensions_mut().insert(stopping.clone());
            if is_encrypted {
                request.extensions_mut().insert(hyper::http::uri::Scheme::HTTPS);
            }
            let begun = is_private
                .then(|| (counted.begin(), hyper::service::Service::call(&self.service, request)));
            async move {
                let Some((in_flight, answer)) = begun else { return Ok(tls_required()) };
                let response = answer.await?;
                if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                    in_flight.forever();
                    return Ok(response);
                }
                Ok::<_, std::convert::Infallible>(hold(response, in_flight))
            }
        });

        let mut serving =
            std::pin::pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
        tokio::select! {
            served = serving.as_mut() => return served,
            () = ending.cancelled() => {
                serving.as_mut().graceful_shutdown();
                return serving.await;
            }
            () = connection.evicted() => {}
        }

        if !connection.has_asked() {
            return Ok(());
        }
        serving.as_mut().graceful_shutdown();
        if connection.is_busy() {
            return serving.await;
        }
        tokio::time::timeout(EVICTION_GRACE, serving).await.unwrap_or(Ok(()))
    }
}

fn tls_required() -> Response {
    let hint = "write https:// in place of http://, and revoke a token that was sent unencrypted; machines join with --join";
    Problem::new(
        StatusCode::BAD_REQUEST,
        "tls_required",
        "plain HTTP is served only on loopback",
        hint,
    )
    .into_response()
}
