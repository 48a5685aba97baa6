//! Forwards one request: finds its service, chooses an instance, sends it, retries. Knows nothing of listeners.

use std::{
    borrow::Cow,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use http_body_util::BodyExt;
use hyper::{
    Method, Request, Response, StatusCode, Version,
    body::{Body, Incoming},
    header::{self, HeaderValue},
    http::uri::PathAndQuery,
    upgrade::OnUpgrade,
};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};

use super::{
    balance::Candidate,
    body::{BodyError, ClientBody},
    config::{GatewayConfig, Limits},
    endpoint::{InFlight, now_ms},
    headers::{self, Host, Peer},
    measure::Meters,
    outgoing::{Outgoing, OutgoingBody},
    pools::Wanted,
    problem::problem,
    response_body::ResponseBody,
    retry::{self, Failure},
    table::{LiveService, LiveTable, TableHandle},
    tally::Tally,
    upgrade::{self, Tunnels},
    upstream::Upstream,
    visitor::Visitor,
};
use swell_model::{rollout::assignment::StateVersion, routing::table::ServiceKey};

/// Forwards requests; one for each thread.
#[derive(Debug)]
pub struct Proxy {
    table: TableHandle,
    limits: Limits,
    trust_forwarded: bool,
    meters: Arc<Meters>,
    upstream: Upstream,
    tunnels: Tunnels,
}

/// A client's connection, counted while it or its tunnel is open.
#[derive(Debug)]
pub struct Inbound {
    peer: Peer,
    pinned: Option<Arc<ServiceKey>>,
    meters: Arc<Meters>,
    _permit: OwnedSemaphorePermit,
}

impl Inbound {
    /// A connection from `peer` to a listener for `pinned`, or for any service. Holds `permit` until it ends.
    pub fn new(peer: SocketAddr, pinned: Option<Arc<ServiceKey>>, meters: Arc<Meters>, permit: OwnedSemaphorePermit) -> Self {
        meters.connections.fetch_add(1, Relaxed);
        Self { peer: Peer::new(peer), pinned, meters, _permit: permit }
    }
}

impl Drop for Inbound {
    fn drop(&mut self) {
        self.meters.connections.fetch_sub(1, Relaxed);
    }
}

/// A client's request to change the protocol.
struct Upgrade {
    protocol: HeaderValue,
    client_side: OnUpgrade,
    inbound: Arc<Inbound>,
}

type Answer = Response<ResponseBody>;

/// An answer of the gateway itself.
struct Refusal {
    status: StatusCode,
    detail: Cow<'static, str>,
}

impl Refusal {
    fn new(status: StatusCode, detail: impl Into<Cow<'static, str>>) -> Self {
        Self { status, detail: detail.into() }
    }
}

impl Proxy {
    /// A proxy that routes by `table`, sends through `upstream` and counts in `meters`.
    pub fn new(table: TableHandle, config: &GatewayConfig, meters: Arc<Meters>, upstream: Upstream, tunnels: Tunnels) -> Self {
        Self { table, limits: config.limits.clone(), trust_forwarded: config.trust_forwarded, meters, upstream, tunnels }
    }

    /// Answers one request of a client.
    pub async fn answer(&self, mut request: Request<Incoming>, inbound: &Arc<Inbound>) -> Answer {
        let version = request.version();
        let mut visitor = Visitor::take_from(request.headers_mut());
        let answer = match self.outgoing(request, inbound).await {
            Ok((service, outgoing, upgrade)) => self.forward(service, outgoing, upgrade, &mut visitor).await,
            Err(refusal) => Err(refusal),
        };
        let mut answer = answer.unwrap_or_else(|refusal| {
            self.meters.refused(refusal.status.as_u16());
            let mut answer = problem(refusal.status, &refusal.detail);
            if refusal.status == StatusCode::BAD_REQUEST && version != Version::HTTP_2 {
                // What follows on the connection may not be a request of its own.
                answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            answer
        });
        visitor.set_cookie(answer.headers_mut());
        answer
    }

    /// Finds the service and turns the client's request into one for an instance.
    async fn outgoing(
        &self,
        mut request: Request<Incoming>,
        inbound: &Arc<Inbound>,
    ) -> Result<(Arc<LiveService>, Outgoing, Option<Upgrade>), Refusal> {
        let host = inbound
            .peer
            .host_of(&request)
            .map_err(|what| Refusal::new(StatusCode::BAD_REQUEST, format!("the request has {what}")))?;
        if request.method() == Method::CONNECT {
            return Err(Refusal::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "CONNECT is not supported: the gateway forwards requests to services only",
            ));
        }
        let service = self.service(host.as_deref(), inbound.pinned.as_deref())?;
        let content_length = request.body().size_hint().exact();
        if content_length.is_some_and(|length| length > self.limits.request_body_max.0) {
            return Err(self.too_long());
        }

        let upgrade = headers::upgrade_wanted(&request).map(|protocol| Upgrade {
            protocol,
            client_side: hyper::upgrade::on(&mut request),
            inbound: Arc::clone(inbound),
        });
        let (mut parts, body) = request.into_parts();
        let is_grpc = parts.version == Version::HTTP_2 && headers::is_grpc(&parts.headers);
        headers::prepare_request(&mut parts.headers, parts.version, &inbound.peer, host.as_deref(), self.trust_forwarded);
        if let Some(upgrade) = &upgrade {
            parts.headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
            parts.headers.insert(header::UPGRADE, upgrade.protocol.clone());
        }
        let path = parts.uri.into_parts().path_and_query.unwrap_or(PathAndQuery::from_static("/"));
        let body = self.body(&parts.method, body, content_length).await?;
        if matches!(body, OutgoingBody::Streamed(_)) && content_length.is_none() && !is_grpc {
            // Else a GET would be sent without its body.
            parts.headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        Ok((
            service,
            Outgoing { method: parts.method, path, headers: parts.headers, body, is_grpc, has_host: host.is_some() },
            upgrade,
        ))
    }

    fn service(&self, host: Option<&Host>, pinned: Option<&ServiceKey>) -> Result<Arc<LiveService>, Refusal> {
        let table = self.table.load();
        let wanted = pinned.or_else(|| table.key_for_host(&host?.name));
        if let Some(service) = wanted.and_then(|key| table.service(key)) {
            return Ok(Arc::clone(service));
        }
        if table.state_version == StateVersion::default() {
            let detail = "this gateway has no routes yet, it waits for a server; try again in a second";
            return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, detail));
        }
        Err(match wanted {
            Some(key) => Refusal::new(StatusCode::SERVICE_UNAVAILABLE, format!("the service {key} is not deployed; deploy it")),
            None => Refusal::new(StatusCode::NOT_FOUND, unknown_host(host.map_or("", |host| host.name.as_str()), &table)),
        })
    }

    async fn body(&self, method: &Method, body: Incoming, length: Option<u64>) -> Result<OutgoingBody, Refusal> {
        if body.is_end_stream() {
            return Ok(OutgoingBody::Empty);
        }
        let is_buffered = method.is_idempotent() && length.is_some_and(|length| length <= self.limits.replay_body_max.0);
        if !is_buffered {
            return Ok(OutgoingBody::Streamed(ClientBody::new(body, self.limits.request_body_max.0, self.limits.idle())));
        }
        match Box::pin(tokio::time::timeout(self.limits.idle(), body.collect())).await {
            Ok(Ok(collected)) => Ok(OutgoingBody::Buffered(collected.to_bytes())),
            Ok(Err(_)) => Err(Refusal::new(StatusCode::BAD_REQUEST, BodyError::BrokenOff.to_string())),
            Err(_) => Err(Refusal::new(StatusCode::REQUEST_TIMEOUT, BodyError::Stalled.to_string())),
        }
    }

    fn too_long(&self) -> Refusal {
        let most = self.limits.request_body_max;
        let detail = format!("the body is longer than {most}, the most that this gateway accepts; raise `request_body_max`");
        Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
    }

    /// Sends a request to one instance after another until one answers or another attempt is not safe.
    async fn forward(
        &self,
        mut service: Arc<LiveService>,
        mut outgoing: Outgoing,
        upgrade: Option<Upgrade>,
        visitor: &mut Visitor,
    ) -> Result<Answer, Refusal> {
        let mut tried: Vec<SocketAddr> = Vec::new();
        service.budget.earn();
        // By the table in force now: it may have changed while a body was read, or since the last attempt.
        let (assignment, mut instance) = self.table.begin(&mut service, visitor, &outgoing.headers, &tried);
        let wanted = assignment.wanted;
        let mut tally =
            Tally::new(assignment, instance.as_ref().map(|(candidate, _)| &**candidate), outgoing.body.upload().cloned());
        while let Some((candidate, in_flight)) = instance {
            let now = Instant::now();
            tally.begin(Arc::clone(&candidate), now.into_std());
            let failure = match self.upstream.send(&candidate.endpoint, &mut outgoing, now).await {
                Ok(response) if response.status() == StatusCode::SWITCHING_PROTOCOLS && upgrade.is_none() => Failure::Garbled,
                Ok(response) => return Ok(self.pass_on(response, &candidate, in_flight, tally, upgrade)),
                Err(failure) => failure,
            };
            drop(in_flight);
            count_failure(&candidate, failure, outgoing.is_grpc, &mut tally);
            let address = candidate.endpoint.address;
            let release = &candidate.release;
            tracing::debug!(service = %service.key, %release, %address, ?failure, attempt = tried.len() + 1, "attempt failed");
            tried.push(address);
            let again = tried.len() < self.limits.attempts_max
                && retry::may_retry(failure, &outgoing.method, outgoing.body.left())
                && service.budget.spend(now_ms());
            if !again {
                return Err(self.gave_up(failure, &service, &outgoing));
            }
            self.meters.retries.fetch_add(1, Relaxed);
            (_, instance) = self.table.begin(&mut service, visitor, &outgoing.headers, &tried);
        }
        let key = &service.key;
        let detail = match wanted {
            Wanted::Preview => {
                format!("the new release of {key} has no instance to preview yet; try again once its first wave is healthy")
            }
            _ => format!("no instance of {key} is serving; try again in a second"),
        };
        Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, detail))
    }

    /// Turns an instance's answer into one for the client.
    fn pass_on(
        &self,
        mut response: Response<Incoming>,
        candidate: &Candidate,
        in_flight: InFlight,
        mut tally: Tally,
        upgrade: Option<Upgrade>,
    ) -> Answer {
        let status = response.status();
        tally.answered(status);
        candidate.endpoint.answered_in(response.version());
        if matches!(status.as_u16(), 502..=504) {
            candidate.endpoint.failed(now_ms());
        } else {
            candidate.endpoint.succeeded();
        }

        let upgrade = upgrade.filter(|_| status == StatusCode::SWITCHING_PROTOCOLS);
        let protocol = upgrade.as_ref().and_then(|_| response.headers().get(header::UPGRADE).cloned());
        headers::strip_hop_by_hop(response.headers_mut());
        *response.version_mut() = Version::HTTP_11;
        let Some(Upgrade { client_side, inbound, .. }) = upgrade else {
            return response.map(|body| ResponseBody::passed(body, self.limits.idle(), tally, in_flight));
        };
        let instance_side = hyper::upgrade::on(&mut response);
        let tunnel = upgrade::tunnel(client_side, instance_side, self.limits.idle(), (in_flight, inbound));
        self.tunnels.spawn(tunnel);
        let fields = response.headers_mut();
        fields.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        if let Some(protocol) = protocol {
            fields.insert(header::UPGRADE, protocol);
        }
        response.map(|_| ResponseBody::Own(None))
    }

    fn gave_up(&self, failure: Failure, service: &LiveService, outgoing: &Outgoing) -> Refusal {
        let key = &service.key;
        match (failure, outgoing.body.failure()) {
            (Failure::Client, Some(BodyError::TooLong)) => self.too_long(),
            (Failure::Client, Some(BodyError::Stalled)) => {
                Refusal::new(StatusCode::REQUEST_TIMEOUT, BodyError::Stalled.to_string())
            }
            (Failure::Client, _) => Refusal::new(StatusCode::BAD_REQUEST, BodyError::BrokenOff.to_string()),
            (Failure::NotConnected, _) => {
                let detail = format!("no instance of {key} could be reached and nothing was sent; try again in a second");
                Refusal::new(StatusCode::SERVICE_UNAVAILABLE, detail)
            }
            (Failure::TimedOut, _) => {
                let limit = self.limits.response_timeout;
                Refusal::new(StatusCode::GATEWAY_TIMEOUT, format!("the instance of {key} did not answer within {limit}"))
            }
            (Failure::Reset, _) => {
                let detail =
                    format!("the instance of {key} closed the connection before answering; the request may have had an effect");
                Refusal::new(StatusCode::BAD_GATEWAY, detail)
            }
            (Failure::Garbled, _) => {
                Refusal::new(StatusCode::BAD_GATEWAY, format!("the instance of {key} answered with invalid HTTP"))
            }
        }
    }
}

/// Counts an attempt without an answer against its instance and its release, unless the client is to blame.
fn count_failure(candidate: &Candidate, failure: Failure, is_grpc: bool, tally: &mut Tally) {
    // Any client can call its request gRPC.
    let is_wrong_protocol =
        is_grpc && matches!(failure, Failure::Reset | Failure::Garbled) && candidate.endpoint.speaks_only_http1();
    if failure == Failure::Client || is_wrong_protocol {
        return tally.excused();
    }
    tally.unanswered();
    if candidate.endpoint.failed(now_ms()) {
        let address = candidate.endpoint.address;
        tracing::warn!(release = %candidate.release, %address, ?failure, "instance ejected");
    }
}

/// The same words whether or not the cluster has such a service.
fn unknown_host(host: &str, table: &LiveTable) -> String {
    let known = if table.examples.is_empty() {
        "none, nothing is deployed in its environments".to_owned()
    } else {
        table.examples.join(", ")
    };
    format!("no service has the host {host}; known: {known}; `host` and `env` in this gateway's file say what it serves")
}
