//! The state of one request, which each stage leaves for the later ones.

use std::{net::IpAddr, sync::Arc};

use hyper::{Response, Version, body::Incoming, header::HeaderValue, upgrade::OnUpgrade};

use super::{inbound::Inbound, state::Proxy};
use crate::{
    capacity::slot::Slot,
    instances::{balance::Candidate, endpoint::InFlight},
    routes::table::LiveService,
    split::{asset::Asset, tally::Tally, visitor::Visitor},
    telemetry::access_log::Line,
    transport::{outgoing::Outgoing, response_body::ResponseBody},
};

/// A response on its way to the client.
pub type ProxyResponse = Response<ResponseBody>;

/// What is known about one request, from its arrival until its response headers are ready.
///
/// Every request pays for the size of this struct, so box a large field that few requests use.
pub struct Exchange<'a> {
    pub proxy: &'a Proxy,
    pub inbound: &'a Arc<Inbound>,
    /// The slot of the request's HTTP/2 stream, or else of its connection.
    pub slot: &'a Arc<Slot>,
    /// The user's address, behind any trusted proxies.
    pub client: IpAddr,
    /// The HTTP version that the client speaks.
    pub version: Version,
    /// The unfinished line of the access log, if the gateway keeps one.
    pub log_line: Option<Box<Line>>,
    pub visitor: Visitor,
    /// The date of the client's cached copy, from `If-Modified-Since`.
    pub cached_date: Option<HeaderValue>,
    /// Whether the request has a body that was not read to its end.
    pub is_uploading: bool,
    /// Whether the gateway refused the request as malformed.
    pub is_malformed: bool,
    pub upgrade: Option<Upgrade>,
    pub request_id: Option<HeaderValue>,
    /// Whether the client asks for a page, as a browser does when it navigates.
    pub wants_html: bool,
    /// Whether both the client and the service want the response compressed.
    pub wants_gzip: bool,
    /// Set if the request is for a fingerprinted file.
    pub asset: Option<Asset>,
    /// The service, once forwarding to it has succeeded or failed.
    pub service: Option<Arc<LiveService>>,
    /// The instance of the last attempt that has ended.
    pub instance: Option<Arc<Candidate>>,
}

impl<'a> Exchange<'a> {
    pub fn new(proxy: &'a Proxy, inbound: &'a Arc<Inbound>, version: Version) -> Self {
        Self {
            proxy,
            inbound,
            slot: &inbound.slot,
            client: inbound.peer.ip,
            version,
            log_line: None,
            visitor: Visitor::default(),
            cached_date: None,
            is_uploading: false,
            is_malformed: false,
            upgrade: None,
            request_id: None,
            wants_html: false,
            wants_gzip: false,
            asset: None,
            service: None,
            instance: None,
        }
    }

    /// The request's id, for logs and error pages.
    pub fn request_id_text(&self) -> &str {
        self.request_id.as_ref().and_then(|id| id.to_str().ok()).unwrap_or_default()
    }
}

/// A client's request to change the protocol.
pub struct Upgrade {
    pub protocol: HeaderValue,
    pub client_side: OnUpgrade,
}

/// A request that is ready to be sent to an instance of `service`.
pub struct Routed {
    pub service: Arc<LiveService>,
    pub outgoing: Outgoing,
}

/// An instance's response, of which only the headers have been read.
pub struct Answered {
    pub response: Response<Incoming>,
    pub in_flight: InFlight,
    pub tally: Tally,
}
