//! Forwards one request: finds its service, chooses an instance, sends the request, and retries it
//! if necessary.

pub mod conditional;
pub mod problem;

use std::{
    borrow::Cow,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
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

use crate::{
    certificates::{CHALLENGE_PATH, Certificates},
    clock::now_ms,
    config::Limits,
    instances::{
        balance::Candidate,
        endpoint::InFlight,
        pools::Wanted,
        retry::{self, Failure},
    },
    protocol::{
        body::{BodyError, ClientBody},
        headers::{self, Host, Peer},
    },
    proxy::problem::{problem, text},
    routes::table::{LiveService, LiveTable, TableHandle},
    split::{tally::Tally, visitor::Visitor},
    telemetry::{
        access_log::{AccessLog, Line},
        measure::Meters,
    },
    transport::{
        outgoing::{Outgoing, OutgoingBody},
        response_body::ResponseBody,
        upgrade::{self, Tunnels},
        upstream::Upstream,
    },
};
use swell_model::{rollout::assignment::StateVersion, routing::table::ServiceKey};

/// Forwards requests. Each thread has its own proxy.
#[derive(Debug)]
pub struct Proxy {
    pub table: TableHandle,
    pub limits: Limits,
    pub trust_forwarded: bool,
    pub meters: Arc<Meters>,
    pub upstream: Upstream,
    pub tunnels: Tunnels,
    pub https: Https,
    pub access_log: Option<AccessLog>,
}

/// The data needed for the plain HTTP side of HTTPS: ACME challenges and redirects.
#[derive(Debug, Clone)]
pub struct Https {
    pub certificates: Arc<Certificates>,
    /// The TLS listeners to redirect to, each as its pinned service and its port. Only requests for
    /// a host with a certificate are redirected.
    pub redirects: Vec<(Option<Arc<ServiceKey>>, u16)>,
}

/// A client's connection, counted while it or its tunnel is open.
#[derive(Debug)]
pub struct Inbound {
    peer: Peer,
    /// Whether its last request has a body that was not read to its end.
    pub is_uploading: Arc<AtomicBool>,
    pinned: Option<Arc<ServiceKey>>,
    meters: Arc<Meters>,
    _permit: OwnedSemaphorePermit,
}

impl Inbound {
    /// A connection from `peer` to a listener that serves `pinned`, or any service if that is
    /// `None`. The connection holds `permit` until it ends.
    pub fn new(
        peer: Peer,
        pinned: Option<Arc<ServiceKey>>,
        meters: Arc<Meters>,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        meters.connections.fetch_add(1, Relaxed);
        Self { peer, is_uploading: Arc::default(), pinned, meters, _permit: permit }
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

type ProxyResponse = Response<ResponseBody>;

/// An error response from the gateway itself.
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
    /// Answers one request of a client.
    pub async fn answer(
        &self,
        mut request: Request<Incoming>,
        inbound: &Arc<Inbound>,
    ) -> ProxyResponse {
        let mut line =
            self.access_log.as_ref().map(|_| Box::new(Line::begin(&request, inbound.peer.ip)));
        let version = request.version();
        let mut is_uploading = !request.body().is_end_stream();
        let mut visitor = Visitor::take_from(request.headers_mut());
        let date = conditional::take_date(&request.method().clone(), request.headers_mut());
        let answer = match self.own_answer(&request, inbound) {
            Some(answer) => Ok(answer),
            None => match self.outgoing(request, inbound).await {
                Ok((service, mut outgoing, upgrade)) => {
                    if let Some(line) = &mut line {
                        (line.client, line.service) = (
                            headers::client_address(&outgoing.headers).unwrap_or(line.client),
                            Some(service.key.clone()),
                        );
                    }
                    let answer = self
                        .forward(service, &mut outgoing, upgrade, &mut visitor, line.as_deref_mut())
                        .await;
                    is_uploading = outgoing.body.upload().is_some_and(|upload| !upload.is_read());
                    answer
                }
                Err(refusal) => Err(refusal),
            },
        };

        // After a malformed request, the next bytes on the connection may not be a separate
        // request, so close the connection.
        let closes = is_uploading
            || answer.as_ref().is_err_and(|refusal| {
                matches!(
                    refusal.status,
                    StatusCode::BAD_REQUEST | StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE
                )
            });

        let mut answer = answer.unwrap_or_else(|refusal| {
            self.meters.refused(refusal.status.as_u16());
            problem(refusal.status, &refusal.detail)
        });
        if version != Version::HTTP_2 && answer.status() != StatusCode::SWITCHING_PROTOCOLS {
            inbound.is_uploading.store(is_uploading, Relaxed);
            answer.headers_mut().extend(
                closes.then_some((header::CONNECTION, const { HeaderValue::from_static("close") })),
            );
        }

        date.inspect(|date| conditional::apply(date, &mut answer));
        visitor.amend(answer.headers_mut());
        if let Some((log, line)) = self.access_log.as_ref().zip(line) {
            log.add(*line, &answer);
        }
        answer
    }

    /// Answers a certificate authority's challenge, or redirects to HTTPS. Returns `None` if the
    /// request should be forwarded.
    fn own_answer(&self, request: &Request<Incoming>, inbound: &Inbound) -> Option<ProxyResponse> {
        let Https { certificates, redirects } = &self.https;
        let peer = &inbound.peer;
        let path = request.uri().path();
        let redirect_port =
            redirects.iter().find(|(pinned, _)| *pinned == inbound.pinned).map(|(_, port)| *port);
        let is_secure = peer.is_secure
            || self.trust_forwarded && headers::is_forwarded_https(request.headers());

        // Never redirect a challenge. A service may answer the challenges of its own order, for
        // example one that renews a certificate file.
        let is_challenge = path.starts_with(CHALLENGE_PATH);
        if !is_challenge && (is_secure || redirect_port.is_none()) {
            return None;
        }

        let host = peer.host_of(request).ok()??;
        if is_challenge {
            return Some(text(
                StatusCode::OK,
                "application/octet-stream",
                certificates.challenge_answer(&host.name, path)?,
            ));
        }

        certificates.of(&host.name)?;
        let port = redirect_port
            .filter(|port| *port != 443)
            .map(|port| format!(":{port}"))
            .unwrap_or_default();
        let rest = request
            .uri()
            .path_and_query()
            .map(PathAndQuery::as_str)
            .filter(|rest| rest.starts_with('/'))
            .unwrap_or("/");

        let mut answer = text(StatusCode::PERMANENT_REDIRECT, "text/plain", String::new());
        answer.headers_mut().insert(
            header::LOCATION,
            format!("https://{}{port}{rest}", host.name).try_into().ok()?,
        );
        Some(answer)
    }

    /// Finds the service and turns the client's request into one for an instance.
    async fn outgoing(
        &self,
        mut request: Request<Incoming>,
        inbound: &Arc<Inbound>,
    ) -> Result<(Arc<LiveService>, Outgoing, Option<Upgrade>), Refusal> {
        let host = inbound.peer.host_of(&request).map_err(|what| {
            Refusal::new(StatusCode::BAD_REQUEST, format!("the request has {what}"))
        })?;
        if request.method() == Method::CONNECT {
            return Err(Refusal::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "CONNECT is not supported: the gateway forwards requests to services only",
            ));
        }
        // hyper limits only its buffer, and that buffer may hold more than its configured size.
        let header_bytes: usize =
            request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        if header_bytes as u64 > self.limits.header_bytes_max.0 {
            return Err(Refusal::new(
                StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
                "the request's headers are too large",
            ));
        }
        if !headers::has_plain_framing(request.headers()) {
            let detail = "the request has a `Transfer-Encoding` other than one `chunked`, or a `Content-Length` besides";
            return Err(Refusal::new(StatusCode::BAD_REQUEST, detail));
        }
        let service = self.service(host.as_deref(), request.uri().path(), inbound)?;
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
        headers::prepare_request(
            &mut parts.headers,
            parts.version,
            &inbound.peer,
            host.as_deref(),
            self.trust_forwarded,
        );
        if let Some(upgrade) = &upgrade {
            parts.headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
            parts.headers.insert(header::UPGRADE, upgrade.protocol.clone());
        }
        let path = parts.uri.into_parts().path_and_query.unwrap_or(PathAndQuery::from_static("/"));
        let body = self.body(&parts.method, body, content_length).await?;
        if matches!(body, OutgoingBody::Streamed(_)) && content_length.is_none() && !is_grpc {
            // Without this header, a GET would be sent without its body.
            parts.headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        Ok((
            service,
            Outgoing {
                method: parts.method,
                path,
                headers: parts.headers,
                body,
                is_grpc,
                has_host: host.is_some(),
            },
            upgrade,
        ))
    }

    fn service(
        &self,
        host: Option<&Host>,
        path: &str,
        inbound: &Inbound,
    ) -> Result<Arc<LiveService>, Refusal> {
        let table = self.table.load();
        let wanted = inbound.pinned.as_deref().or_else(|| table.key_for(&host?.name, path));
        if let Some(service) = wanted.and_then(|key| table.service(key)) {
            return Ok(Arc::clone(service));
        }
        if table.state_version == StateVersion::default() {
            let detail =
                "this gateway has no routes yet, it waits for a server; try again in a second";
            return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, detail));
        }

        Err(match wanted {
            Some(key) => Refusal::new(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("the service {key} is not deployed; deploy it"),
            ),
            None => Refusal::new(
                StatusCode::NOT_FOUND,
                unknown_host(host.map_or("", |host| host.name.as_str()), &table, &inbound.peer),
            ),
        })
    }

    async fn body(
        &self,
        method: &Method,
        body: Incoming,
        length: Option<u64>,
    ) -> Result<OutgoingBody, Refusal> {
        if body.is_end_stream() {
            return Ok(OutgoingBody::Empty);
        }
        let is_buffered = method.is_idempotent()
            && length.is_some_and(|length| length <= self.limits.replay_body_max.0);
        if !is_buffered {
            return Ok(OutgoingBody::Streamed(ClientBody::new(
                body,
                self.limits.request_body_max.0,
                self.limits.idle(),
            )));
        }

        match Box::pin(tokio::time::timeout(self.limits.idle(), body.collect())).await {
            Ok(Ok(collected)) => Ok(OutgoingBody::Buffered(collected.to_bytes())),
            Ok(Err(_)) => {
                Err(Refusal::new(StatusCode::BAD_REQUEST, BodyError::BrokenOff.to_string()))
            }
            Err(_) => {
                Err(Refusal::new(StatusCode::REQUEST_TIMEOUT, BodyError::Stalled.to_string()))
            }
        }
    }

    fn too_long(&self) -> Refusal {
        let most = self.limits.request_body_max;
        let detail = format!(
            "the body is longer than {most}, the most that this gateway accepts; raise `request_body_max`"
        );
        Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
    }

    /// Sends a request to one instance after another until one answers or another attempt is not
    /// safe.
    async fn forward(
        &self,
        mut service: Arc<LiveService>,
        outgoing: &mut Outgoing,
        upgrade: Option<Upgrade>,
        visitor: &mut Visitor,
        mut line: Option<&mut Line>,
    ) -> Result<ProxyResponse, Refusal> {
        let mut tried: Vec<SocketAddr> = Vec::new();
        service.budget.earn();
        // Use the current table. It may have changed while the body was read, or since the last
        // attempt.
        let (assignment, mut instance) =
            self.table.begin(&mut service, visitor, &outgoing.headers, &tried);
        let wanted = assignment.wanted;
        let mut tally = Tally::new(
            assignment,
            instance.as_ref().map(|(candidate, _)| &**candidate),
            outgoing.body.upload().cloned(),
        );

        while let Some((candidate, in_flight)) = instance {
            let now = Instant::now();
            tally.begin(Arc::clone(&candidate), now.into_std());
            if let Some(line) = &mut line {
                (line.release, line.instance) =
                    (Some((*candidate.release).clone()), Some(candidate.endpoint.address));
            }

            let failure = match self.upstream.send(&candidate.endpoint, outgoing, now).await {
                Ok(response)
                    if response.status() == StatusCode::SWITCHING_PROTOCOLS
                        && upgrade.is_none() =>
                {
                    Failure::Garbled
                }
                Ok(response) => {
                    return Ok(self.pass_on(response, &candidate, in_flight, tally, upgrade));
                }
                Err(failure) => failure,
            };

            drop(in_flight);
            count_failure(&service, &candidate, failure, outgoing.is_grpc, &mut tally);
            let address = candidate.endpoint.address;
            let release = &candidate.release;
            tracing::debug!(service = %service.key, %release, %address, ?failure, attempt = tried.len() + 1, "attempt failed");
            tried.push(address);

            let again = tried.len() < self.limits.attempts_max
                && retry::may_retry(failure, &outgoing.method, outgoing.body.left())
                && service.budget.spend(now_ms());
            if !again {
                return Err(self.gave_up(failure, &service, outgoing));
            }
            self.meters.retries.fetch_add(1, Relaxed);
            (_, instance) = self.table.begin(&mut service, visitor, &outgoing.headers, &tried);
        }

        let key = &service.key;
        // A request with a failed attempt has already counted against that release.
        if tried.is_empty() && wanted != Wanted::Preview {
            self.meters.unserved(key);
        }

        let detail = match wanted {
            Wanted::Preview => {
                format!(
                    "the new release of {key} has no instance to preview yet; try again once its first wave is healthy"
                )
            }
            _ => format!("no instance of {key} is serving; try again in a second"),
        };
        Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, detail))
    }

    /// Turns an instance's response into the response for the client.
    fn pass_on(
        &self,
        mut response: Response<Incoming>,
        candidate: &Candidate,
        in_flight: InFlight,
        mut tally: Tally,
        upgrade: Option<Upgrade>,
    ) -> ProxyResponse {
        let status = response.status();
        tally.answered(status);
        candidate.endpoint.answered_in(response.version());
        if matches!(status.as_u16(), 502..=504) {
            candidate.endpoint.failed(now_ms());
        } else {
            candidate.endpoint.succeeded();
        }

        let upgrade = upgrade.filter(|_| status == StatusCode::SWITCHING_PROTOCOLS);
        let protocol =
            upgrade.as_ref().and_then(|_| response.headers().get(header::UPGRADE).cloned());
        headers::strip_hop_by_hop(response.headers_mut());
        *response.version_mut() = Version::HTTP_11;
        let Some(Upgrade { client_side, inbound, .. }) = upgrade else {
            return response
                .map(|body| ResponseBody::passed(body, self.limits.idle(), tally, in_flight));
        };
        let instance_side = hyper::upgrade::on(&mut response);
        let tunnel =
            upgrade::tunnel(client_side, instance_side, self.limits.idle(), (in_flight, inbound));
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
            (Failure::Client, _) => {
                Refusal::new(StatusCode::BAD_REQUEST, BodyError::BrokenOff.to_string())
            }
            (Failure::NotConnected, _) => {
                let detail = format!(
                    "no instance of {key} could be reached and nothing was sent; try again in a second"
                );
                Refusal::new(StatusCode::SERVICE_UNAVAILABLE, detail)
            }
            (Failure::TimedOut, _) => {
                let limit = self.limits.response_timeout;
                Refusal::new(
                    StatusCode::GATEWAY_TIMEOUT,
                    format!("the instance of {key} did not answer within {limit}"),
                )
            }
            (Failure::Reset, _) => {
                let detail = format!(
                    "the instance of {key} closed the connection before answering; the request may have had an effect"
                );
                Refusal::new(StatusCode::BAD_GATEWAY, detail)
            }
            (Failure::Garbled, _) => Refusal::new(
                StatusCode::BAD_GATEWAY,
                format!("the instance of {key} answered with invalid HTTP"),
            ),
        }
    }
}

/// Counts an attempt without an answer against its instance and its release, unless the client is
/// to blame.
fn count_failure(
    service: &LiveService,
    candidate: &Candidate,
    failure: Failure,
    is_grpc: bool,
    tally: &mut Tally,
) {
    // Any client can label its request as gRPC, so a protocol mismatch is not the instance's fault.
    // An instance that has not responded yet is assumed to speak the same protocol as the others.
    let others_speak_http1 =
        || service.pools.iter().any(|other| other.endpoint.speaks_only_http1() == Some(true));
    let is_wrong_protocol = is_grpc
        && matches!(failure, Failure::Reset | Failure::Garbled)
        && candidate.endpoint.speaks_only_http1().unwrap_or_else(others_speak_http1);
    if failure == Failure::Client || is_wrong_protocol {
        return tally.excused();
    }

    tally.unanswered();
    if candidate.endpoint.failed(now_ms()) {
        let address = candidate.endpoint.address;
        tracing::warn!(release = %candidate.release, %address, ?failure, "instance ejected");
    }
}

/// The error text for an unknown host. It does not reveal whether the cluster has such a service.
/// Only a developer's own gateway lists its hosts, and only to clients on the same machine.
fn unknown_host(host: &str, table: &LiveTable, peer: &Peer) -> String {
    match table.examples.as_ref().filter(|_| peer.ip.is_loopback()) {
        Some(known) if known.is_empty() => {
            format!(
                "no service has the host {host}; known: none, nothing is deployed in its environments"
            )
        }
        Some(known) => format!("no service has the host {host}; known: {}", known.join(", ")),
        None => format!("no service has the host {host}, or this path of it"),
    }
}
