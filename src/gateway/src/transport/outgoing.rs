//! A client's request, rewritten for instances and kept for as long as it may be retried.

use std::sync::Arc;

use bytes::Bytes;
use hyper::{
    HeaderMap, Method, Request, Uri, Version, header,
    http::uri::{Parts, PathAndQuery, Scheme},
};

use crate::{
    instances::{endpoint::Endpoint, retry::BodyLeft},
    protocol::{
        body::{BodyError, ClientBody, RequestBody},
        stored_body::{Replay, StoredBody},
    },
};
use swell_values::units::Millis;

/// A request that is ready to be sent to an instance.
#[derive(Debug)]
pub struct Outgoing {
    pub method: Method,
    pub path: PathAndQuery,
    /// The header fields. Empty after an attempt that cannot be retried.
    pub headers: HeaderMap,
    pub body: OutgoingBody,
    pub is_grpc: bool,
    /// Whether the client named a host, which HTTP/1.0 does not require.
    pub has_host: bool,
    /// The service's `proxy.timeout`.
    pub timeout: Option<Millis>,
}

impl Outgoing {
    /// The request for one attempt at `endpoint`.
    pub fn for_attempt(&mut self, endpoint: &Endpoint) -> Request<RequestBody> {
        let mut request = Request::new(self.body.for_attempt());
        *request.method_mut() = self.method.clone();
        *request.headers_mut() = if self.keeps_headers() {
            self.headers.clone()
        } else {
            std::mem::take(&mut self.headers)
        };
        if !self.has_host
            && let Ok(host) = endpoint.authority.as_str().parse()
        {
            request.headers_mut().insert(header::HOST, host);
        }

        if self.is_grpc {
            let mut parts = Parts::default();
            parts.scheme = Some(Scheme::HTTP);
            parts.authority = Some(endpoint.authority.clone());
            parts.path_and_query = Some(self.path.clone());
            *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
            *request.version_mut() = Version::HTTP_2;
        } else if self.path != "/" {
            // An empty path compares equal to `/`, but would be written as nothing.
            *request.uri_mut() = self.path.clone().into();
        }
        request
    }

    /// Takes back a request of which nothing was written.
    pub fn take_back(&mut self, request: Request<RequestBody>) {
        if !self.keeps_headers() {
            self.headers = request.into_parts().0.headers;
        }
    }

    /// Whether each attempt gets a copy of the header fields instead of taking them. An idempotent
    /// request may be retried after it was written. The gRPC client never returns an unsent
    /// request. A missing host is filled in separately for each instance.
    fn keeps_headers(&self) -> bool {
        self.method.is_idempotent() || self.is_grpc || !self.has_host
    }
}

/// The body of an [`Outgoing`].
#[derive(Debug)]
pub enum OutgoingBody {
    Empty,
    /// A short body that arrived in one piece.
    Buffered(Bytes),
    Stored(Arc<StoredBody>),
    Streamed(Arc<ClientBody>),
}

impl OutgoingBody {
    fn for_attempt(&self) -> RequestBody {
        match self {
            Self::Empty => RequestBody::Empty,
            Self::Buffered(bytes) => RequestBody::Buffered(Some(bytes.clone())),
            Self::Stored(body) => RequestBody::Stored(Box::new(Replay::new(Arc::clone(body)))),
            Self::Streamed(source) => RequestBody::streamed(Arc::clone(source)),
        }
    }

    /// The client's body, if it is passed on as it arrives.
    pub fn upload(&self) -> Option<&Arc<ClientBody>> {
        if let Self::Streamed(source) = self { Some(source) } else { None }
    }

    /// How much of the body another attempt could send.
    pub fn left(&self) -> BodyLeft {
        if self.upload().is_none_or(|upload| upload.is_untouched()) {
            BodyLeft::Whole
        } else {
            BodyLeft::Spent
        }
    }

    /// Why the client's body ended early, if it did.
    pub fn failure(&self) -> Option<BodyError> {
        match self {
            Self::Empty | Self::Buffered(_) => None,
            Self::Stored(body) => body.is_lost().then_some(BodyError::NoRoom),
            Self::Streamed(source) => source.failure(),
        }
    }

    /// The start of the response timeout, for a body that takes time to send.
    pub fn sent_ms(&self) -> Option<u64> {
        match self {
            Self::Empty | Self::Buffered(_) => None,
            Self::Stored(body) => Some(body.sent_ms()),
            Self::Streamed(source) => Some(source.sent_ms()),
        }
    }

    /// The length of the body, if it need not be sent in chunks.
    pub fn content_length(&self) -> Option<u64> {
        match self {
            Self::Empty => Some(0),
            Self::Buffered(bytes) => Some(bytes.len() as u64),
            Self::Stored(body) => body.content_length(),
            Self::Streamed(_) => None,
        }
    }
}
