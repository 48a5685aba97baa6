//! Offers requests that an instance has served to the recorder, as the instance received them. A
//! rehearsal replays them on a clone, so each must stand by itself and get a whole answer.

use hyper::{
    HeaderMap, Method,
    header::{self, HeaderName, HeaderValue},
};
use swell_analysis::{Ending, Observation, Route};
use swell_values::ids::ServiceName;
use swell_wire::{
    clone::RecordedRequest,
    routing::recording::{REQUEST_BYTES_MAX, bytes_of},
};

use crate::{
    clock::now_ms,
    proxy::exchange::{Answered, Exchange, Routed},
    recording::Sighting,
    split::tally::RequestFacts,
    transport::outgoing::{Outgoing, OutgoingBody},
};

/// Records the request if its deployment wants more of its kind.
pub fn sample(exchange: &Exchange<'_>, routed: &Routed, answered: &Answered) {
    let Routed { service, outgoing } = routed;
    let status = answered.response.status().as_u16();
    if !matches!(outgoing.method, Method::GET | Method::HEAD) || status >= 400 {
        return;
    }
    let RequestFacts { ref shape, source, is_identified, .. } = *answered.tally.request();
    let recorder = exchange.proxy.table.recorder();
    let Some(shelf) = recorder.shelf_for(&service.key, shape, is_identified) else { return };

    let target = outgoing.path.as_str();
    let lengths = fields(&outgoing.headers).map(|(name, value)| name.as_str().len() + value.len());
    let bytes = bytes_of(target.len(), lengths);
    if bytes > REQUEST_BYTES_MAX || !is_ordinary(exchange, answered) || !can_be_kept(outgoing) {
        return;
    }
    let Some(route) = known_route(exchange, shape, status) else { return };

    let service = &service.key.service;
    let seen = Sighting { service, route: route.as_str(), target, is_identified, source, bytes };
    shelf.offer(&seen, now_ms(), || copy(service, &route, outgoing));
}

/// Whether every release should answer the request, and come to an end. The next release lacks the
/// fingerprinted files of this one, and this one may lack what a tester asks for.
fn is_ordinary(exchange: &Exchange<'_>, answered: &Answered) -> bool {
    let media_type = answered.response.headers().get(header::CONTENT_TYPE);
    exchange.upgrade.is_none()
        && exchange.asset.is_none()
        && !answered.tally.is_tester()
        && !media_type.is_some_and(|value| starts_with(value, "text/event-stream"))
}

/// Credentials other than a token may hold a password. Without them a replay would be refused, and
/// without its range it might fetch a whole film.
fn can_be_kept(outgoing: &Outgoing) -> bool {
    let headers = &outgoing.headers;
    matches!(outgoing.body, OutgoingBody::Empty)
        && outgoing.has_host
        && !outgoing.is_grpc
        && outgoing.path.as_str().starts_with('/')
        && !headers.contains_key(header::RANGE)
        && headers.get_all(header::AUTHORIZATION).iter().all(|value| starts_with(value, "bearer "))
        && headers.values().all(|value| str::from_utf8(value.as_bytes()).is_ok())
}

fn starts_with(value: &HeaderValue, start: &str) -> bool {
    let first = value.as_bytes().get(..start.len());
    first.is_some_and(|first| first.eq_ignore_ascii_case(start.as_bytes()))
}

/// The route as the judge names it. A path that the judge does not know yet may hold a secret word.
fn known_route(exchange: &Exchange<'_>, shape: &Route, status: u16) -> Option<Route> {
    let seen = Observation { shape: *shape, ..Observation::of(Ending::Status(status), None) };
    exchange.instance.as_ref()?.meter.familiarity(&seen).route
}

/// The fields without conditions, and without those about the connection that an instance gets.
fn fields(headers: &HeaderMap) -> impl Iterator<Item = (&HeaderName, &HeaderValue)> {
    headers.iter().filter(|(name, _)| {
        let name = name.as_str();
        !name.starts_with("if-") && !matches!(name, "te" | "trailer" | "expect" | "content-length")
    })
}

/// Copies the text, because a header's value keeps the whole buffer of its connection alive.
fn copy(service: &ServiceName, route: &Route, outgoing: &Outgoing) -> RecordedRequest {
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let headers = fields(&outgoing.headers).map(|(name, value)| (name.to_string(), text(value)));
    RecordedRequest {
        service: service.clone(),
        route: route.as_str().to_owned(),
        is_head: outgoing.method == Method::HEAD,
        target: outgoing.path.as_str().to_owned(),
        headers: headers.collect(),
    }
}
