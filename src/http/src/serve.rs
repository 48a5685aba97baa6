//! Serves the API on a socket: bounded connections and waits, and a graceful stop that waits for answers but not for streams.
//! Knows nothing of routes.

use std::{sync::Arc, time::Duration};

use axum::BoxError;
use hyper::{Request, StatusCode, body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
    service::TowerToHyperService,
};
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Handle,
};
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};

use super::{
    Api,
    connections::{Connection, Connections},
    peer::PeerStream,
    request_classes::{RequestClass, RequestSlots, hold},
    router,
};
use swell_system::sockets::{Speaks, prepare, speaks};

/// Interval and time-out of HTTP/2 pings.
const PING_EVERY: Duration = Duration::from_secs(20);
/// How many requests one HTTP/2 connection may have at once.
const STREAMS_MAX: u32 = 256;
/// The buffer of an HTTP/1 connection, in bytes: a head that does not fit is refused with 431. HTTP/2 allows heads of 16 KiB.
const BUFFER_BYTES: usize = 64 << 10;
/// How long requests may take to finish when the server stops. Then streams are closed, and their clients resume at another server;
/// WebSockets end with the process.
const GRACE: Duration = Duration::from_secs(5);
/// How long an idle connection may take to end when its place is needed.
const EVICTION_GRACE: Duration = Duration::from_secs(1);
/// Delay after a failed accept, such as for too many open files.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// How many waiting connections are closed then.
const ACCEPT_FAILED_SHED: usize = 64;
/// How the connection of an agent's session begins.
const AGENT_REQUEST: &[u8] = b"GET /v1/agents/session ";

/// Serves the API over HTTP/1.1 and HTTP/2 without TLS until `stop` completes; then gives requests five seconds to finish.
///
/// Accepting waits for nothing: requests are bounded by what they are for (`request_classes`), and connections without one apart from them.
pub async fn serve(listener: TcpListener, api: Api, stop: impl Future<Output = ()>) {
    let front = Arc::new(Front::new(api));
    let tasks = TaskTracker::new();
    let (ending, cut) = (CancellationToken::new(), CancellationToken::new());
    let mut stop = std::pin::pin!(stop);
    loop {
        let stream = tokio::select! {
            () = &mut stop => break,
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => stream,
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection");
                    front.connections.shed(ACCEPT_FAILED_SHED);
                    tokio::time::sleep(ACCEPT_RETRY).await;
                    continue;
                }
            },
        };
        let (front, ending, cut) = (Arc::clone(&front), ending.clone(), cut.clone());
        let connection = Connection::accept(&front.connections);
        tasks.spawn(async move {
            if let Some(Err(error)) = cut.run_until_cancelled_owned(front.serve(stream, connection, &ending)).await {
                tracing::debug!(error, "connection failed");
            }
        });
    }
    drop(listener);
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
}

impl Front {
    fn new(api: Api) -> Self {
        let (head_timeout, idle_timeout) = (api.options.head_timeout, api.options.idle_timeout);
        let agent_threads = api.options.agent_threads.clone();
        let slots = Arc::new(RequestSlots::new(&api.options.limits));
        let connections = Arc::new(Connections::new(api.options.limits.waiting, slots.places(RequestClass::Agents)));
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder.http1().timer(TokioTimer::new()).header_read_timeout(head_timeout).max_buf_size(BUFFER_BYTES);
        builder.http2().timer(TokioTimer::new()).keep_alive_interval(PING_EVERY).keep_alive_timeout(PING_EVERY);
        builder.http2().max_concurrent_streams(STREAMS_MAX);
        let service = TowerToHyperService::new(router(api, slots));
        let (http1, http2) = (builder.clone().http1_only(), builder.http2_only());
        Self { service, connections, http1, http2, head_timeout, idle_timeout, agent_threads }
    }

    async fn serve(
        self: Arc<Self>,
        stream: TcpStream,
        connection: Arc<Connection>,
        ending: &CancellationToken,
    ) -> Result<(), BoxError> {
        prepare(&stream, self.idle_timeout)?;
        let spoken = tokio::select! {
            spoken = speaks(&stream, self.head_timeout) => spoken?,
            // It has not asked for anything.
            () = ending.cancelled() => return Ok(()),
            () = connection.evicted() => return Ok(()),
        };
        let mut start = [0; AGENT_REQUEST.len()];
        // Does not wait: `speaks` has seen the first bytes.
        stream.peek(&mut start).await?;
        let Some(threads) = self.agent_threads.clone().filter(|_| start == AGENT_REQUEST) else {
            return self.serve_requests(stream, spoken, connection, ending).await;
        };
        // A socket is watched by the threads on which it was registered.
        let (stream, ending) = (stream.into_std()?, ending.clone());
        let served = async move { self.serve_requests(TcpStream::from_std(stream)?, spoken, connection, &ending).await };
        AbortOnDropHandle::new(threads.spawn(served)).await?
    }

    async fn serve_requests(
        &self,
        stream: TcpStream,
        spoken: Speaks,
        connection: Arc<Connection>,
        ending: &CancellationToken,
    ) -> Result<(), BoxError> {
        let builder = match spoken {
            Speaks::Http1 => &self.http1,
            Speaks::Http2 => &self.http2,
        };
        let (stream, peer) = PeerStream::new(stream)?;
        let counted = Arc::clone(&connection);
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(Arc::clone(&peer));
            let under_way = counted.begin();
            let answer = hyper::service::Service::call(&self.service, request);
            async move {
                let response = answer.await?;
                if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                    under_way.forever();
                    return Ok(response);
                }
                Ok::<_, std::convert::Infallible>(hold(response, under_way))
            }
        });
        let mut serving = std::pin::pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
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
