//! Encodes requests and answers as HTTP/2 bodies: a four-byte length, a message in MessagePack, and
//! then any streamed bytes. The protocol name in the TLS handshake (ALPN) says what a connection is
//! for.

use std::{io, os::fd::AsFd as _, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::{BodyExt as _, Either, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use serde::{Serialize, de::DeserializeOwned};
use tokio::net::TcpStream;

use crate::authenticator::Authenticator;

pub(crate) const HTTP2: &[u8] = b"h2";
pub(crate) const CONSENSUS: &[u8] = b"swell-consensus";
pub(crate) const MESH: &[u8] = b"swell-mesh-3";

/// The beginning of each request's path. The number here and in [`MESH`] is the format of the
/// state, so no server acts on a message of another version.
pub(crate) const PATH_PREFIX: &str = "/3/";

/// The beginning of the reason with which version 0.2.0 refuses this version. It names the wrong
/// versions, so it is replaced.
pub(crate) const REFUSAL_OF_0_2_0: &str = "servers of version 0.1.0 and of later versions";

/// The reason that both sides give when they run different versions.
pub(crate) const MIXED_VERSIONS: &str = "servers of different versions cannot be mixed; stop all \
    servers, upgrade them, and start them together";

/// Timeout for connecting and for the handshake.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval of pings, and of checks of the other side's certificate.
pub(crate) const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Time after which a connection is closed if the other side does not answer.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(4);
/// Maximum number of requests in flight on one connection. Further requests wait.
pub(crate) const STREAMS_MAX: u32 = 512;
/// Bytes of a stream that are buffered for a reader.
pub(crate) const STREAM_WINDOW: u32 = 512 << 10;
/// The flow-control window of a connection. It is large enough for all streams, so that a stalled
/// reader does not block other streams.
pub(crate) const CONNECTION_WINDOW: u32 = STREAMS_MAX * STREAM_WINDOW;

/// A stream of bytes that follows a request or an answer. An error on the sender's side also
/// appears as an error on the reader's side.
pub type ByteStream = stream::BoxStream<'static, io::Result<Bytes>>;

/// A connection with another server.
pub type PeerStream = tokio_rustls::TlsStream<TcpStream>;

pub(crate) type Body =
    Either<Full<Bytes>, StreamBody<stream::BoxStream<'static, io::Result<Frame<Bytes>>>>>;

/// A stream without bytes.
pub fn no_bytes() -> ByteStream {
    stream::empty().boxed()
}

pub(crate) fn encode(
    message: &impl Serialize,
    rest: Option<ByteStream>,
    bytes_max: usize,
) -> io::Result<Body> {
    let mut encoded = vec![0; 4];
    rmp_serde::encode::write_named(&mut encoded, message).map_err(io::Error::other)?;
    let length = within(encoded.len() - 4, bytes_max)? as u32;
    encoded[..4].copy_from_slice(&length.to_be_bytes());
    Ok(match rest {
        None => Either::Left(Full::from(encoded)),
        Some(rest) => Either::Right(StreamBody::new(
            stream::iter([Ok(encoded.into())]).chain(rest).map_ok(Frame::data).boxed(),
        )),
    })
}

pub(crate) async fn decode<T: DeserializeOwned>(
    body: Incoming,
    bytes_max: usize,
) -> io::Result<(T, ByteStream)> {
    let mut chunks = body.into_data_stream().map_err(io::Error::other);
    let mut received = BytesMut::new();
    loop {
        if let Some(length) = received.first_chunk() {
            let end = 4 + within(u32::from_be_bytes(*length) as usize, bytes_max)?;
            if received.len() >= end {
                let message = rmp_serde::from_slice(&received[4..end]).map_err(io::Error::other)?;
                let rest = (received.len() > end).then(|| Ok(received.split_off(end).freeze()));
                return Ok((message, stream::iter(rest).chain(chunks).boxed()));
            }
        }
        received.extend_from_slice(&chunks.try_next().await?.ok_or(io::ErrorKind::UnexpectedEof)?);
    }
}

fn within(bytes: usize, bytes_max: usize) -> io::Result<usize> {
    if bytes > bytes_max {
        return Err(io::Error::other(format!(
            "a message has {bytes} bytes, and at most {bytes_max} are allowed"
        )));
    }
    Ok(bytes)
}

/// Returns a function that identifies the server on the other side of `stream`. Each call checks
/// the certificate again.
pub(crate) fn identifier<'a>(
    authenticator: &'a dyn Authenticator,
    stream: &PeerStream,
) -> io::Result<impl Fn() -> Result<u64, String> + use<'a>> {
    let (socket, tls) = stream.get_ref();
    let chain = tls.peer_certificates().unwrap_or_default().to_vec();
    let address = socket.peer_addr()?.ip();
    Ok(move || authenticator.identify(&chain, address))
}

/// Waits until the other side of a connection is no longer accepted.
pub(crate) async fn until_refused(identify: impl Fn() -> Result<u64, String>) {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if identify().is_err() {
            return;
        }
    }
}

/// Registers the socket with the caller's runtime, instead of with the runtime that accepted it.
pub(crate) fn watch_here(stream: &mut PeerStream) -> io::Result<()> {
    let socket = stream.get_mut().0;
    *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
    Ok(())
}
