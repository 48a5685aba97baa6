//! Copies bytes between a connection and a ractor_cluster session. On its own, ractor_cluster would
//! neither detect a silent connection nor release it.

use std::{convert::Infallible, io, time::Duration};

use tokio::{
    io::{
        AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, duplex, split,
    },
    time::timeout,
};

/// The connection ends if either direction carries no data for this long. ractor_cluster pings at
/// least every 5 s.
const IDLE_MAX: Duration = Duration::from_secs(12);

const BUFFER_BYTES: usize = 16 << 10;

/// Returns the session's end of the stream, and the future that copies its bytes. Both sides are
/// closed when that future fails or is dropped.
pub fn carry(
    stream: impl AsyncRead + AsyncWrite,
) -> (DuplexStream, impl Future<Output = io::Result<Infallible>>) {
    let (end, session) = duplex(BUFFER_BYTES);
    let (from_peer, to_peer) = split(stream);
    let (from_session, to_session) = split(session);
    let carrying = async {
        tokio::select! {
            failed = copy(from_peer, to_session, IDLE_MAX) => failed,
            failed = copy(from_session, to_peer, IDLE_MAX) => failed,
        }
    };
    (end, carrying)
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    idle_max: Duration,
) -> io::Result<Infallible> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let length = timeout(idle_max, from.read(&mut buffer)).await??;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        timeout(idle_max, to.write_all(&buffer[..length])).await??;
        timeout(idle_max, to.flush()).await??;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connection_ends_when_the_other_side_is_silent_or_does_not_read() {
        let idle_max = Duration::from_millis(20);
        let (mut stream, _other_side) = duplex(8);
        let Err(silent) = copy(&mut stream, tokio::io::sink(), idle_max).await;
        let Err(stalled) = copy(tokio::io::repeat(1), &mut stream, idle_max).await;
        assert_eq!([silent.kind(), stalled.kind()], [io::ErrorKind::TimedOut; 2]);
    }
}
