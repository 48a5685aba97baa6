//! Translates between HTTP and the agent's typed requests and answers.

use std::{io, time::Duration};

use bytes::Bytes;
use futures::TryStreamExt as _;
use http_body_util::{BodyExt as _, Empty, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    Method, Response, StatusCode,
    body::Frame,
    header::{CONNECTION, CONTENT_LENGTH, HeaderValue, RETRY_AFTER},
    http::request::Parts,
};
use swell_artifacts::lanes::is_early;
use swell_values::digest::Digest;
use tokio::{
    net::UnixStream,
    sync::{Mutex, mpsc},
    time::sleep,
};
use tokio_util::io::ReaderStream;

use super::channel::{self, Head};
use crate::{
    answers::CHUNK_BYTES,
    remote::TARGET_HEADER,
    request::{Area, PeerRequest, Refusal, Wanted},
};

/// Delay before every refusal. It limits the request rate of a connection.
const REFUSAL_PAUSE: Duration = Duration::from_millis(20);

type PeerResponse = Response<UnsyncBoxBody<Bytes, io::Error>>;

/// The child's way to the agent.
pub(super) struct Agent {
    sockets: Mutex<mpsc::Receiver<UnixStream>>,
}

impl Agent {
    pub fn new(sockets: mpsc::Receiver<UnixStream>) -> Self {
        Self { sockets: Mutex::new(sockets) }
    }

    /// Answers a request from the machine that authenticated with `key`.
    pub async fn answer(&self, key: Digest, request: Parts) -> io::Result<PeerResponse> {
        let Some(request) = parse(key, &request) else {
            return Ok(refuse(Refusal::Forbidden).await);
        };

        let offered = self.sockets.lock().await.recv().await;
        let mut socket = offered.ok_or(io::ErrorKind::BrokenPipe)?;
        channel::send(&mut socket, &request).await?;
        match channel::receive::<Head>(&mut socket).await? {
            Ok(length) => Ok(relay(socket, length)),
            Err(refusal) => Ok(refuse(refusal).await),
        }
    }
}

fn parse(key: Digest, request: &Parts) -> Option<PeerRequest> {
    let mut parts = request.uri.path().splitn(4, '/').skip(1);
    let area = match parts.next()? {
        "swarm" => Area::Swarm,
        "cache" => Area::Cache {
            reader: request.headers.get(TARGET_HEADER)?.to_str().ok()?.parse().ok()?,
            is_early: is_early(&request.headers),
        },
        _ => return None,
    };
    let artifact = parts.next()?.parse().ok()?;
    let wanted = match parts.next()? {
        "manifest" => Wanted::Manifest,
        "pieces" => Wanted::Announcements,
        other => Wanted::Piece(other.strip_prefix("pieces/")?.parse().ok()?),
    };
    (request.method == Method::GET).then_some(PeerRequest { key, area, artifact, wanted })
}

fn relay(socket: UnixStream, length: Option<usize>) -> PeerResponse {
    let frames = ReaderStream::with_capacity(socket, CHUNK_BYTES).map_ok(Frame::data);
    let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
    if let Some(length) = length {
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    response
}

async fn refuse(refusal: Refusal) -> PeerResponse {
    sleep(REFUSAL_PAUSE).await;

    let (status, header) = match refusal {
        Refusal::Forbidden => {
            (StatusCode::FORBIDDEN, Some((CONNECTION, HeaderValue::from_static("close"))))
        }
        Refusal::Missing => (StatusCode::NOT_FOUND, None),
        Refusal::Busy => {
            (StatusCode::SERVICE_UNAVAILABLE, Some((RETRY_AFTER, HeaderValue::from(1))))
        }
        Refusal::Failed => (StatusCode::BAD_GATEWAY, None),
    };

    let mut response =
        Response::new(Empty::<Bytes>::new().map_err(io::Error::other).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().extend(header);
    response
}
