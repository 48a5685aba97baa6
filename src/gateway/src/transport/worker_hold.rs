//! Watches a response that keeps its instance waiting for a slow client. That is harmless while the
//! instance can serve others, so a probe decides whether such responses must give way.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, sleep_until, timeout},
};

use crate::{clock::now_ms, instances::endpoint::Endpoint};

const CHECK_EVERY: Duration = Duration::from_millis(100);

/// An instance that does not react to a probe within this time has no free worker.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// One response's hold on its instance.
#[derive(Debug)]
pub struct WorkerHold {
    endpoint: Arc<Endpoint>,
    /// The host that a probe names, since some applications log an error for any other.
    host: Option<String>,
    next_check: Option<Instant>,
    is_counted: bool,
}

impl WorkerHold {
    pub fn new(endpoint: Arc<Endpoint>, host: Option<String>) -> Self {
        Self { endpoint, host, next_check: None, is_counted: false }
    }

    /// Returns once the response must give way. Await this whenever the instance has to wait for
    /// the client. Cancelling it loses nothing.
    pub async fn until_displaced(&mut self) {
        let holders = &self.endpoint.holders;
        loop {
            sleep_until(*self.next_check.get_or_insert_with(|| Instant::now() + CHECK_EVERY)).await;
            self.next_check = None;
            if !self.is_counted {
                self.is_counted = true;
                holders.join();
            }

            if holders.leave_if_over_limit(now_ms()) {
                self.is_counted = false;
                return;
            }
            if self.endpoint.in_flight() > 1 && holders.claim_probe(now_ms()) {
                tokio::spawn(probe(Arc::clone(&self.endpoint), self.host.clone()));
            }
        }
    }

    /// Ends the hold, once the instance has sent everything.
    pub fn release(&mut self) {
        if std::mem::take(&mut self.is_counted) {
            self.endpoint.holders.leave();
        }
    }
}

impl Drop for WorkerHold {
    fn drop(&mut self) {
        self.release();
    }
}

async fn probe(endpoint: Arc<Endpoint>, host: Option<String>) {
    let address = endpoint.address;
    let host = host.as_deref().unwrap_or(endpoint.authority.as_str());
    if timeout(PROBE_TIMEOUT, ping(address, host)).await.is_err() {
        tracing::warn!(%address, "instance has no free worker, cutting off slow downloads");
        endpoint.holders.halve(now_ms());
    }
}

/// Sends HTTP's request for nothing (RFC 9110, 9.3.7), and waits for any reaction.
async fn ping(address: SocketAddr, host: &str) -> io::Result<usize> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("OPTIONS * HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.read(&mut [0; 4096]).await
}
