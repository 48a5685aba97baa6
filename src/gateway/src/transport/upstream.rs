//! One thread's pool of connections to instances. It opens connections, sends attempts over them,
//! and keeps them for reuse. `proxy` decides about retries at other instances.

use std::{
    collections::HashMap,
    error::Error,
    io,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use hyper::{Response, body::Incoming, client::conn::http1};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use parking_lot::Mutex;
use tokio::{
    net::TcpStream,
    sync::Semaphore,
    time::{Instant, Sleep, sleep, sleep_until, timeout},
};

use super::{
    abandoned::{Unanswered, WATCHED_MAX},
    outgoing::{Outgoing, OutgoingBody},
};
use crate::{
    clock::{now_ms, now_us},
    config::Limits,
    instances::{endpoint::Endpoint, fair_share::Turn, retry::Failure},
    protocol::{
        body::RequestBody,
        closing::{Answerable, Handover},
    },
    split::tally::{FIRST_CHECK, Tally},
};
use swell_system::sockets::prepare;
use swell_values::units::Millis;

/// Maximum number of header fields in an instance's response.
const ANSWER_HEADERS_MAX: usize = 256;

/// Size of a connection's buffers. It also limits the headers of a response.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// Minimum interval between scans for expired idle connections.
const SWEEP_EVERY_MIN: Duration = Duration::from_millis(100);

/// Sends requests to instances. Use it from one thread only: its connections run on the thread that
/// made them.
#[derive(Debug)]
pub struct Upstream {
    limits: Limits,
    idle: Arc<IdleConnections>,
    /// The places for connections whose requests were abandoned.
    abandoned: Arc<Semaphore>,
    /// The client for gRPC, which needs HTTP/2 end to end. It uses prior knowledge, because there
    /// is no TLS to negotiate the version.
    grpc: Client<HttpConnector, RequestBody>,
}

/// One attempt's wait for its response headers.
struct Wait<'a> {
    endpoint: &'a Endpoint,
    tally: &'a mut Tally,
    first_check: Instant,
    due: Instant,
    limit: Millis,
}

/// An HTTP/1.1 connection. It closes once this value is dropped and the last response has ended.
#[derive(Debug)]
struct Connection {
    sender: http1::SendRequest<RequestBody>,
    /// One timer for all of the connection's requests, because postponing a timer is cheaper than
    /// starting one.
    deadline: Pin<Box<Sleep>>,
    handover: Handover,
}

#[derive(Debug)]
struct IdleConnection {
    connection: Connection,
    since: Instant,
}

#[derive(Debug)]
struct IdleConnections {
    /// The idle connections, oldest first.
    by_address: Mutex<HashMap<SocketAddr, Vec<IdleConnection>>>,
    /// Maximum idle connections per address.
    count_max: usize,
    timeout: Duration,
}

impl Upstream {
    /// Creates the pool for one of `threads` threads, which share the limit on idle connections
    /// equally.
    pub fn new(limits: Limits, threads: usize) -> Self {
        let count_max = limits.upstream_idle_max.div_ceil(threads);
        let timeout = limits.upstream_idle_timeout.as_duration();
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(limits.connect_timeout.as_duration()));
        connector.set_keepalive(Some(limits.idle()));

        let grpc = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .timer(TokioTimer::new())
            .pool_idle_timeout(timeout)
            .pool_max_idle_per_host(count_max)
            .http2_only(true)
            .http2_adaptive_window(true)
            .set_host(false)
            .build(connector);

        Self {
            limits,
            idle: Arc::new(IdleConnections { by_address: Mutex::default(), count_max, timeout }),
            abandoned: Arc::new(Semaphore::new(WATCHED_MAX.div_ceil(threads))),
            grpc,
        }
    }

    /// Makes one attempt, starting at `now`. Returns the response as soon as its headers have
    /// arrived. The request's `turn` lasts until then, even if the attempt is dropped.
    ///
    /// # Errors
    /// The reason why no response arrived.
    pub async fn send(
        &self,
        endpoint: &Endpoint,
        outgoing: &mut Outgoing,
        tally: &mut Tally,
        mut turn: Option<Turn>,
        now: Instant,
    ) -> Result<Response<Incoming>, Failure> {
        let limit = self.limits.response_timeout_for(outgoing.timeout);
        let due = now + limit.as_duration();
        let first_check = due.min(now + FIRST_CHECK);
        let mut wait = Wait { endpoint, tally, first_check, due, limit };
        if outgoing.is_grpc {
            // Boxed, so that other requests need not move its large future.
            return Box::pin(self.send_grpc(outgoing, &mut wait)).await;
        }

        let address = endpoint.address;
        loop {
            let (mut connection, is_reused) = match self.idle.take(address, now) {
                Some(connection) => (connection, true),
                None => (
                    Box::pin(self.connect(address, due))
                        .await
                        .map_err(|_| Failure::NotConnected)?,
                    false,
                ),
            };

            connection.deadline.as_mut().reset(wait.first_check);
            let answer = connection.sender.try_send_request(outgoing.for_attempt(endpoint));
            let unanswered =
                Unanswered { turn, handover: &connection.handover, places: &self.abandoned };
            let timer = connection.deadline.as_mut();
            let answer = self.in_time(answer, timer, &outgoing.body, &mut wait).await?;
            turn = unanswered.end();

            let mut error = match answer {
                Ok(response) => {
                    if let Some(turn) = turn {
                        turn.answered(now_us());
                    }
                    self.idle.put_when_ready(address, connection);
                    return Ok(response);
                }
                Err(error) => error,
            };

            let Some(unwritten) = error.take_message() else {
                return Err(failure_of(&error.into_error(), &outgoing.body));
            };
            outgoing.take_back(unwritten);

            // An instance may close an idle connection at any time. Only a new connection counts as
            // a failure.
            if !is_reused {
                return Err(Failure::NotConnected);
            }
        }
    }

    async fn send_grpc(
        &self,
        outgoing: &mut Outgoing,
        wait: &mut Wait<'_>,
    ) -> Result<Response<Incoming>, Failure> {
        let answer = self.grpc.request(outgoing.for_attempt(wait.endpoint));
        let timer = pin!(sleep_until(wait.first_check));
        let answer = self.in_time(answer, timer, &outgoing.body, wait).await?;
        answer.map_err(|error| {
            if error.is_connect() {
                Failure::NotConnected
            } else {
                failure_of(&error, &outgoing.body)
            }
        })
    }

    async fn connect(&self, address: SocketAddr, due: Instant) -> io::Result<Connection> {
        let stream =
            timeout(self.limits.connect_timeout.as_duration(), TcpStream::connect(address))
                .await??;
        prepare(&stream, self.limits.idle())?;
        let handover = Handover::default();
        let handshake = http1::Builder::new()
            .max_headers(ANSWER_HEADERS_MAX)
            .max_buf_size(BUFFER_BYTES_MAX)
            .handshake(TokioIo::new(Answerable(stream, handover.clone())));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        // The task's result can be ignored, because its errors also reach the affected request or
        // body.
        tokio::spawn(connection.with_upgrades());
        Ok(Connection { sender, deadline: Box::pin(sleep_until(due)), handover })
    }

    /// Waits for `answer` until it is due, which is no earlier than its time limit after the
    /// last request byte sent, so that a long upload does not time out. The same `timer` drives the
    /// checks for a hang, which therefore cost a quick request nothing.
    async fn in_time<T>(
        &self,
        answer: impl Future<Output = T>,
        mut timer: Pin<&mut Sleep>,
        body: &OutgoingBody,
        wait: &mut Wait<'_>,
    ) -> Result<T, Failure> {
        let mut answer = pin!(answer);
        loop {
            tokio::select! {
                biased;
                answer = &mut answer => return Ok(answer),
                () = &mut timer => {}
            }

            let now = Instant::now();
            let due_ms = body.sent_ms().map_or(0, |sent_ms| sent_ms + wait.limit.0);
            let due = wait.due.max(now + Duration::from_millis(due_ms.saturating_sub(now_ms())));
            if due <= now {
                return Err(Failure::TimedOut);
            }

            wait.endpoint.holders.note_waiter();
            let next_check = wait.tally.check().map_or(due, |delay| now + delay);
            timer.as_mut().reset(due.min(next_check));
        }
    }

    /// Closes connections that were idle for too long. Never returns.
    pub fn sweep(&self) -> impl Future<Output = ()> + use<> {
        let idle = Arc::clone(&self.idle);
        async move {
            loop {
                sleep((idle.timeout / 4).max(SWEEP_EVERY_MIN)).await;
                let now = Instant::now();
                idle.by_address.lock().retain(|_, connections| {
                    connections.retain(|kept| idle.is_usable(kept, now));
                    !connections.is_empty()
                });
            }
        }
    }
}

impl IdleConnections {
    fn is_usable(&self, idle: &IdleConnection, now: Instant) -> bool {
        idle.connection.sender.is_ready()
            && now.saturating_duration_since(idle.since) < self.timeout
    }

    /// Takes the connection that was used last, so that surplus ones time out.
    fn take(&self, address: SocketAddr, now: Instant) -> Option<Connection> {
        let mut by_address = self.by_address.lock();
        let connections = by_address.get_mut(&address)?;
        std::iter::from_fn(|| connections.pop())
            .find(|kept| self.is_usable(kept, now))
            .map(|kept| kept.connection)
    }

    /// Returns a connection to the pool once its response has ended. A short response has already
    /// ended when its headers arrive.
    fn put_when_ready(self: &Arc<Self>, address: SocketAddr, mut connection: Connection) {
        if connection.sender.is_ready() {
            return self.put(address, connection);
        }
        let idle = Arc::clone(self);
        tokio::spawn(async move {
            if connection.sender.ready().await.is_ok() {
                idle.put(address, connection);
            }
        });
    }

    fn put(&self, address: SocketAddr, connection: Connection) {
        let mut by_address = self.by_address.lock();
        let connections = by_address.entry(address).or_default();
        if connections.len() < self.count_max {
            connections.push(IdleConnection { connection, since: Instant::now() });
        }
    }
}

/// Classifies the failure of a request that may have been written but got no response.
fn failure_of(error: &(dyn Error + 'static), body: &OutgoingBody) -> Failure {
    if body.failure().is_some() {
        return Failure::Client;
    }
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    let is_garbled =
        causes.filter_map(|error| error.downcast_ref::<hyper::Error>()).any(hyper::Error::is_parse);
    if is_garbled { Failure::Garbled } else { Failure::Reset }
}
