//! Prepares connections before HTTP is served on them: sets socket options, and detects the HTTP
//! version within a timeout.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    time::{Instant, sleep, timeout_at},
};

/// The length of the kernel's accept queue, as far as `net.core.somaxconn` allows. The standard
/// library's 128 is too short for a reconnecting fleet, because a client that the kernel drops only
/// retries after seconds.
const BACKLOG: u32 = 65_535;

/// Idle time after which the kernel starts sending TCP keepalive probes.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);
const KEEPALIVE_EVERY: Duration = Duration::from_secs(10);
/// Delays before peeking again at an incomplete HTTP/2 preface. Peeking does not wait for more
/// bytes. The delay grows, so that thousands of stalled clients cost little.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// The first bytes of an HTTP/2 connection with prior knowledge (RFC 9113, 3.4).
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Listens on `address`, even if connections of an earlier listener are still closing.
///
/// # Errors
/// The socket's errors, such as `AddrInUse`.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Whether `host`, as written in a URL, is this machine's loopback.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost"
        || host
            .trim_matches(['[', ']'])
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

/// Sets `TCP_NODELAY` and keepalive. The connection is dropped if the peer is gone, or has accepted
/// no data for `stuck`.
pub fn prepare(stream: &TcpStream, stuck: Duration) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(
        &TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(KEEPALIVE_EVERY),
    )?;
    socket.set_tcp_user_timeout(Some(stuck))
}

/// A version of HTTP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Speaks {
    /// HTTP/1.0 or HTTP/1.1.
    Http1,
    /// HTTP/2, recognized by its complete preface.
    Http2,
}

/// Detects the HTTP version by peeking at the first bytes, for at most `limit`. The detection in
/// hyper-util has no timeout, either for the first bytes or for the rest of a preface.
///
/// # Errors
/// `TimedOut` if too few bytes arrive in time, `UnexpectedEof` if the peer closes without sending,
/// and the socket's own errors.
pub async fn speaks(stream: &TcpStream, limit: Duration) -> io::Result<Speaks> {
    let began = Instant::now();
    let deadline = began + limit;
    let mut first = [0; PREFACE.len()];
    loop {
        let seen = timeout_at(deadline, stream.peek(&mut first)).await??;
        match &first[..seen] {
            b"" => return Err(io::ErrorKind::UnexpectedEof.into()),
            whole if whole == PREFACE => return Ok(Speaks::Http2),
            begun if !PREFACE.starts_with(begun) => return Ok(Speaks::Http1),
            _ if Instant::now() >= deadline => return Err(io::ErrorKind::TimedOut.into()),
            _ => {}
        }
        sleep(began.elapsed().clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    /// The detection result for a client that sends `said` and then waits.
    async fn seen(said: &[u8], limit: Duration) -> io::Result<Speaks> {
        let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(said).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        prepare(&stream, Duration::from_secs(1)).unwrap();
        speaks(&stream, limit).await
    }

    #[tokio::test]
    async fn hundreds_of_connections_wait_until_they_are_accepted() {
        let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        // The kernel silently drops new connections once the queue is full.
        let connect =
            || tokio::time::timeout(Duration::from_millis(900), TcpStream::connect(address));
        let mut waiting = Vec::new();
        for _ in 0..400 {
            waiting.push(connect().await.expect("turned away").unwrap());
        }
    }

    #[tokio::test]
    async fn http_version_is_recognized_by_the_first_bytes() {
        let patient = Duration::from_secs(20);
        assert_eq!(seen(b"GET / HTTP/1.1\r\n", patient).await.unwrap(), Speaks::Http1);
        assert_eq!(seen(b"PUT / HTTP/1.1\r\n", patient).await.unwrap(), Speaks::Http1);
        assert_eq!(
            seen(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nmore", patient).await.unwrap(),
            Speaks::Http2
        );
    }

    #[tokio::test]
    async fn silent_client_is_given_up_after_the_limit() {
        for said in [b"".as_slice(), b"P", b"PRI", b"PRI * HTTP/2.0\r\n"] {
            let refused = seen(said, Duration::from_millis(50)).await.unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::TimedOut, "{said:?}");
        }
    }
}
