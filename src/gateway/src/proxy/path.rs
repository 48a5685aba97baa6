//! The path of a request: every stage, in the order in which it runs. This file only lists the
//! stages, and decides nothing itself.
//!
//! | Phase | Runs for | A stage belongs here if it |
//! |---|---|---|
//! | [`arrive`] | every request | notes something about the request as the client sent it |
//! | [`admit`] | every request | may answer the request, or changes what an instance receives |
//! | [`forward`] | admitted requests | talks to instances, or acts only on their responses |
//! | [`depart`] | every response | changes or records what the client receives |
//!
//! To add a stage, write one file in `stages/` and call it from one of these lists. A stage that
//! acts on both the request and the response has two calls, and a field in [`Exchange`]. Stages are
//! plain functions, so the lists need no allocation and no dynamic dispatch.

use std::sync::Arc;

use hyper::{Request, body::Incoming};

use super::{
    exchange::{Exchange, ProxyResponse, Routed},
    inbound::Inbound,
    own_answer::OwnAnswer,
    stages::{
        acme_challenge, attempts, client, compression, conditional, host, https_redirect,
        keep_alive, logging, own_response, recording, relay, request_body, request_id,
        response_buffer, rewrite, routing, shared_cache, skew, tunnel, user, validation,
    },
    state::Proxy,
};
use crate::capacity::slot::Slot;

impl Proxy {
    /// Answers one request of a client. `slot` is that of its HTTP/2 stream, or of its connection.
    pub async fn answer(
        &self,
        mut request: Request<Incoming>,
        inbound: &Arc<Inbound>,
        slot: &Arc<Slot>,
    ) -> ProxyResponse {
        let mut exchange = Exchange::new(self, inbound, request.version());
        exchange.slot = slot;
        arrive(&mut exchange, &mut request);

        let outcome = match admit(&mut exchange, request).await {
            Ok(mut routed) => {
                let outcome = forward(&mut exchange, &mut routed).await;
                keep_alive::note_forwarded(&mut exchange, &routed.outgoing);
                exchange.service = Some(routed.service);
                outcome
            }
            Err(answer) => Err(answer),
        };

        let mut response =
            outcome.unwrap_or_else(|answer| own_response::render(&mut exchange, answer));
        depart(&mut exchange, &mut response);
        response
    }
}

/// Takes from the request what later stages need. These stages cannot stop the request.
fn arrive(exchange: &mut Exchange<'_>, request: &mut Request<Incoming>) {
    client::identify(exchange, request);
    logging::begin(exchange, request);
    keep_alive::note_arrived(exchange, request);
    user::identify(exchange, request);
    conditional::take_date(exchange, request);
    request_id::assign(exchange, request);
    own_response::note_accepted(exchange, request);
}

/// Finds the service, and turns the client's request into one for an instance.
async fn admit(
    exchange: &mut Exchange<'_>,
    mut request: Request<Incoming>,
) -> Result<Routed, OwnAnswer> {
    let host = host::read(exchange, &request)?;
    let host = host.as_deref();
    acme_challenge::intercept(exchange, &request, host)?;
    https_redirect::intercept(exchange, &request, host)?;
    validation::check(exchange, &request)?;

    let service = routing::find_service(exchange, &request, host)?;
    client::charge(exchange, &service.key);
    client::charge_head(exchange, &request);
    request_body::check_length(exchange, &request)?;
    tunnel::note_wanted(exchange, &mut request);

    let (mut outgoing, body) = rewrite::for_instance(exchange, request, host);
    request_id::tell_instance(exchange, &mut outgoing);
    tunnel::offer(exchange, &mut outgoing);
    request_body::receive(exchange, &service, &mut outgoing, body).await?;

    Ok(Routed { service, outgoing })
}

/// Gets a response from an instance.
async fn forward(
    exchange: &mut Exchange<'_>,
    routed: &mut Routed,
) -> Result<ProxyResponse, OwnAnswer> {
    compression::negotiate(exchange, routed);
    skew::note_asset(exchange, routed);

    let mut answered = attempts::send(exchange, routed).await?;
    recording::sample(exchange, routed, &answered);
    skew::recover(exchange, routed, &mut answered).await;

    match tunnel::accepted(exchange, &answered.response) {
        Some(upgrade) => Ok(tunnel::open(exchange, routed, upgrade, answered)),
        None => {
            let response = relay::pass_on(exchange, answered, routed.outgoing.timeout);
            Ok(response_buffer::apply(exchange, routed, response))
        }
    }
}

/// Completes a response, whether an instance or the gateway made it. Logging comes last, so that
/// the log shows what the client receives.
fn depart(exchange: &mut Exchange<'_>, response: &mut ProxyResponse) {
    keep_alive::close_if_unusable(exchange, response);
    user::mark(exchange, response);
    shared_cache::protect(exchange, response);
    conditional::apply(exchange, response);
    compression::apply(exchange, response);
    request_id::tell_client(exchange, response);
    logging::finish(exchange, response);
}
