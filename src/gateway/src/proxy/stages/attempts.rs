//! Chooses an instance, waits for the client's turn there, sends the request, and retries it if
//! that is safe. Each attempt is counted for its instance, and noted in the request's tally.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use hyper::{Method, Response, StatusCode, body::Incoming, header};
use swell_analysis::{Route, Source};
use tokio::time::Instant;

use crate::{
    clock::now_ms,
    config::Limits,
    instances::{
        balance::Candidate,
        endpoint::InFlight,
        fair_share::Turn,
        pools::Wanted,
        retry::{self, Failure},
    },
    protocol::body::BodyError,
    proxy::{
        exchange::{Answered, Exchange, Routed},
        own_answer::OwnAnswer,
    },
    routes::table::LiveService,
    split::{
        tally::{RequestFacts, Tally},
        trial::Assignment,
    },
    transport::{
        outgoing::Outgoing,
        turn::{self, NoTurn},
    },
};
use swell_values::service::ServiceKey;

/// Sends a request to one instance after another until one answers or another attempt is not safe.
pub async fn send(exchange: &mut Exchange<'_>, routed: &mut Routed) -> Result<Answered, OwnAnswer> {
    let proxy = exchange.proxy;
    let Routed { service, outgoing } = routed;
    let mut tried: Vec<SocketAddr> = Vec::new();
    service.budget.earn();

    // The tally keeps this first assignment through all retries. The judge must see one request of
    // one user, however many attempts it takes.
    let (assignment, mut instance) = choose(exchange, service, outgoing, &tried).await;
    let wanted = assignment.wanted;
    let facts = facts_of(exchange, outgoing, assignment.judged.is_some());
    let mut tally =
        Tally::new(assignment, instance.as_ref().map(|(candidate, _)| &**candidate), facts);

    let mut turn_due = None;
    while let Some((candidate, in_flight)) = instance {
        outgoing.timeout = service.proxy.timeout;
        let taken = take_turn(exchange, service, outgoing, &candidate, &mut tally, &mut turn_due);
        let turn = match taken.await {
            Ok(turn) => turn,
            Err(NoTurn::TimedOut) => {
                tally.got_no_turn();
                return Err(no_turn(&service.key, outgoing, &proxy.limits));
            }
            Err(NoTurn::ChooseAgain) => {
                drop(in_flight);
                let (assignment, chosen) = choose(exchange, service, outgoing, &tried).await;
                if tried.is_empty() {
                    tally.assign(assignment, chosen.as_ref().map(|(candidate, _)| &**candidate));
                }
                instance = chosen;
                continue;
            }
        };

        let now = Instant::now();
        tally.begin(Arc::clone(&candidate), now.into_std());
        let sent = proxy.upstream.send(&candidate.endpoint, outgoing, &mut tally, turn, now).await;
        let candidate = exchange.instance.insert(candidate);

        // Any answer ends the attempts, even a 500: the application has seen the request, and its
        // answer belongs to the user. The exception is a switch of protocols that the client did
        // not ask for, which we cannot pass on.
        let failure = match sent {
            Ok(response)
                if response.status() == StatusCode::SWITCHING_PROTOCOLS
                    && exchange.upgrade.is_none() =>
            {
                Failure::Garbled
            }
            Ok(response) => {
                count_response(candidate, &response, &mut tally);
                return Ok(Answered { response, in_flight, tally });
            }
            Err(failure) => failure,
        };

        // The failure is counted before we retry. A retry that succeeds hides the failure from the
        // user, but must not hide it from the judge or from the ejection of instances.
        drop(in_flight);
        count_failure(service, candidate, failure, outgoing.is_grpc, &mut tally);
        let address = candidate.endpoint.address;
        tried.push(address);
        tracing::debug!(
            service = %service.key,
            release = %candidate.release,
            %address,
            ?failure,
            attempt = tried.len(),
            "attempt failed"
        );

        // A retry must be safe: the whole body is still there, and the request either was never
        // sent or is idempotent. It must also fit into the service's budget, or retries would
        // multiply the load of a service that is already failing. The budget is asked last, because
        // asking spends it.
        let may_retry = tried.len() < proxy.limits.attempts_max
            && retry::may_retry(failure, &outgoing.method, outgoing.body.left())
            && service.budget.spend(now_ms());
        if !may_retry {
            return Err(gave_up(failure, &service.key, outgoing, &proxy.limits));
        }
        proxy.meters.retries.fetch_add(1, Relaxed);
        (_, instance) =
            proxy.table.begin(service, &mut exchange.visitor, &outgoing.headers, &tried);
    }

    // A request with a failed attempt has already counted against that release.
    if tried.is_empty() && wanted != Wanted::Preview {
        tally.excused();
        proxy.meters.unserved(&service.key);
    }
    Err(no_instance(&service.key, wanted))
}

/// Chooses an instance from the current table, which may have changed while the request waited.
///
/// A service whose instance is being replaced in place has none for a moment. The request waits out
/// that gap, so that its user sees a slow answer instead of an error.
async fn choose(
    exchange: &mut Exchange<'_>,
    service: &mut Arc<LiveService>,
    outgoing: &Outgoing,
    tried: &[SocketAddr],
) -> (Assignment, Option<(Arc<Candidate>, InFlight)>) {
    let proxy = exchange.proxy;
    let (assignment, instance) =
        proxy.table.begin(service, &mut exchange.visitor, &outgoing.headers, tried);
    if instance.is_none() && proxy.table.wait_out_gap(service, proxy.limits.restart_timeout).await {
        return proxy.table.begin(service, &mut exchange.visitor, &outgoing.headers, tried);
    }
    (assignment, instance)
}

/// Waits until the client's address has room at `candidate`. The first wait sets `due` for all.
///
/// A gRPC call needs no turn. Calls share one connection, on which the instance limits them itself.
async fn take_turn(
    exchange: &mut Exchange<'_>,
    service: &LiveService,
    outgoing: &Outgoing,
    candidate: &Arc<Candidate>,
    tally: &mut Tally,
    due: &mut Option<Instant>,
) -> Result<Option<Turn>, NoTurn> {
    if outgoing.is_grpc {
        return Ok(None);
    }
    let queued = match turn::take(&candidate.endpoint, exchange.client.into()) {
        Ok(turn) => return Ok(Some(turn)),
        Err(queued) => queued,
    };

    let now = Instant::now();
    let limit = exchange.proxy.limits.response_timeout_for(outgoing.timeout);
    let due = *due.get_or_insert(now + limit.as_duration());
    tally.queued(candidate, now.into_std());
    // Boxed, so that other requests need not move its large future.
    Box::pin(queued.wait(due, tally, || service.is_replaced())).await.map(Some)
}

fn facts_of(exchange: &Exchange<'_>, outgoing: &Outgoing, is_judged: bool) -> RequestFacts {
    let Outgoing { method, headers, is_grpc, .. } = outgoing;
    let path = outgoing.path.path();
    RequestFacts {
        shape: if *is_grpc { Route::of_grpc(path) } else { Route::of(method.as_str(), path) },
        source: Source::of(exchange.client),
        is_identified: headers.contains_key(header::COOKIE)
            || headers.contains_key(header::AUTHORIZATION),
        is_grpc: *is_grpc,
        expects_body: !matches!(*method, Method::HEAD | Method::OPTIONS),
        id: if is_judged { exchange.request_id.clone() } else { None },
        upload: outgoing.body.upload().cloned(),
    }
}

/// Counts an answered attempt for its instance and its release.
fn count_response(candidate: &Candidate, response: &Response<Incoming>, tally: &mut Tally) {
    let status = response.status();
    tally.answered(response);
    candidate.endpoint.answered_in(response.version());
    if matches!(status.as_u16(), 502..=504) {
        candidate.endpoint.failed(now_ms());
    } else {
        candidate.endpoint.succeeded();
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

fn no_instance(key: &ServiceKey, wanted: Wanted) -> OwnAnswer {
    let detail = match wanted {
        Wanted::Preview => {
            format!(
                "the new release of {key} has no instance to preview yet; try again once its first wave is healthy"
            )
        }
        _ => format!("no instance of {key} is serving; try again in a second"),
    };
    OwnAnswer::refusal(StatusCode::SERVICE_UNAVAILABLE, detail)
}

fn no_turn(key: &ServiceKey, outgoing: &Outgoing, limits: &Limits) -> OwnAnswer {
    let limit = limits.response_timeout_for(outgoing.timeout);
    let detail = format!(
        "{key} was busy with other requests from your address for {limit} and nothing was sent; send fewer at once"
    );
    OwnAnswer::refusal(StatusCode::SERVICE_UNAVAILABLE, detail)
}

/// The answer to a request whose last attempt ended in `failure`.
fn gave_up(failure: Failure, key: &ServiceKey, outgoing: &Outgoing, limits: &Limits) -> OwnAnswer {
    match failure {
        Failure::Client => {
            OwnAnswer::for_body(outgoing.body.failure().unwrap_or(BodyError::BrokenOff), limits)
        }
        Failure::NotConnected => {
            let detail = format!(
                "no instance of {key} could be reached and nothing was sent; try again in a second"
            );
            OwnAnswer::refusal(StatusCode::SERVICE_UNAVAILABLE, detail)
        }
        Failure::TimedOut => {
            let limit = limits.response_timeout_for(outgoing.timeout);
            let setting = match outgoing.timeout {
                Some(wanted) if wanted > limit => "the gateway's `response_timeout_max`",
                _ => "`proxy.timeout` in swell.toml",
            };
            let detail = format!(
                "the instance of {key} did not answer within {limit}; if it needs longer, raise {setting}"
            );
            OwnAnswer::refusal(StatusCode::GATEWAY_TIMEOUT, detail)
        }
        Failure::Reset => {
            let detail = format!(
                "the instance of {key} closed the connection before answering; the request may have had an effect"
            );
            OwnAnswer::refusal(StatusCode::BAD_GATEWAY, detail)
        }
        Failure::Garbled => OwnAnswer::refusal(
            StatusCode::BAD_GATEWAY,
            format!("the instance of {key} answered with invalid HTTP"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        proxy::testing::{Fixture, bare_outgoing},
        tests::support,
    };

    fn routed_to(fixture: &Fixture, addresses: &[SocketAddr]) -> Routed {
        fixture.proxy.table.apply(&support::to(1, addresses)).unwrap();
        let table = fixture.proxy.table.load();
        let service = Arc::clone(table.services().next().unwrap());
        Routed { service, outgoing: bare_outgoing(Method::GET) }
    }

    #[tokio::test]
    async fn exchange_names_the_instance_that_answered() {
        let fixture = Fixture::local();
        let mut exchange = fixture.exchange();
        let instance = support::Upstream::named("shop").await;
        let mut routed = routed_to(&fixture, &[instance.address]);

        let answered = send(&mut exchange, &mut routed).await.unwrap();
        assert_eq!(answered.response.status(), 200);
        assert_eq!(exchange.instance.unwrap().endpoint.address, instance.address);
    }

    #[tokio::test]
    async fn unreachable_instance_is_retried_up_to_the_limit() {
        let mut fixture = Fixture::local();
        fixture.proxy.limits.attempts_max = 2;
        // Nothing can listen on port 0.
        let mut routed = routed_to(&fixture, &[([127, 0, 0, 1], 0).into()]);

        let answer = send(&mut fixture.exchange(), &mut routed).await.err().unwrap();
        assert_eq!(answer.status(), 503);
        assert_eq!(fixture.proxy.meters.retries.load(Relaxed), 1);

        let totals = &fixture.proxy.meters.recent()[0].totals;
        assert_eq!(totals.requests, 1, "a request counts once");
        assert_eq!(totals.errors, 1, "a request counts once");
    }

    #[tokio::test]
    async fn request_without_an_instance_counts_against_the_service() {
        let fixture = Fixture::local();
        let mut routed = routed_to(&fixture, &[]);

        let answer = send(&mut fixture.exchange(), &mut routed).await.err().unwrap();
        assert_eq!(answer.status(), 503);
        assert_eq!(fixture.proxy.meters.recent()[0].totals.errors, 1);
    }
}
