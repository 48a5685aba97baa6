//! Protects against version skew. A page of one release may ask for an asset that only this release
//! has, and the request may reach another release. The gateway then asks again.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use hyper::{
    HeaderMap, Method,
    header::{self, HeaderName},
};
use swell_analysis::Source;
use swell_wire::routing::measurement::AssetCounts;
use tokio::time::{Instant, timeout};

use crate::{
    clock::now_ms,
    instances::{balance::Candidate, endpoint::InFlight},
    protocol::caching,
    proxy::exchange::{Answered, Exchange, Routed},
    split::{asset::Asset, tally::Tally},
    transport::{
        outgoing::{Outgoing, OutgoingBody},
        turn,
    },
};

/// Maximum number of further instances that one miss is sent to.
const ATTEMPTS_MAX: usize = 2;

/// How long each of them has for its response headers.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

const SERVED: AssetCounts = AssetCounts { served: 1, fallbacks: 0, missing: 0 };
const FALLBACK: AssetCounts = AssetCounts { served: 0, fallbacks: 1, missing: 0 };
const MISSING: AssetCounts = AssetCounts { served: 0, fallbacks: 0, missing: 1 };

/// The fields that the other release receives. Any other field may be a credential.
const HARMLESS_FIELDS: [&str; 13] = [
    "host",
    "accept",
    "accept-encoding",
    "range",
    "if-range",
    "origin",
    "user-agent",
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-request-id",
    "traceparent",
];

/// Notes whether the request is for an asset.
pub fn note_asset(exchange: &mut Exchange<'_>, routed: &Routed) {
    let Routed { service, outgoing, .. } = routed;
    if matches!(outgoing.method, Method::GET | Method::HEAD)
        && matches!(outgoing.body, OutgoingBody::Empty)
        && exchange.upgrade.is_none()
        && !outgoing.is_grpc
    {
        exchange.asset = Asset::at(outgoing.path.path(), service.asset_globs.as_ref());
    }
}

/// Replaces a miss with the file of another release, if one has it.
pub async fn recover(exchange: &mut Exchange<'_>, routed: &mut Routed, answered: &mut Answered) {
    let Some(asset) = exchange.asset else { return };
    let Some(first) = exchange.instance.clone() else { return };
    // Testers must see what the new release lacks.
    if answered.tally.is_tester() {
        return;
    }
    if asset.is_served_by(&answered.response) {
        return first.meter.count_assets(SERVED, Source::of(exchange.client));
    }
    if !asset.is_missed_by(&answered.response) {
        return;
    }

    // Boxed, so that other requests need not move its large future.
    match Box::pin(ask_others(exchange, routed, asset, &first)).await {
        Some(found) => {
            first.meter.count_assets(FALLBACK, Source::of(exchange.client));
            answered.tally.recovered();
            *answered = found;
        }
        None => first.meter.count_assets(MISSING, Source::of(exchange.client)),
    }
}

async fn ask_others(
    exchange: &mut Exchange<'_>,
    routed: &mut Routed,
    asset: Asset,
    first: &Candidate,
) -> Option<Answered> {
    let had_query = routed.outgoing.path.query().is_some();
    remove_credentials(&mut routed.outgoing)?;
    let mut lacking = vec![Arc::clone(&first.release)];
    let mut tried: Vec<SocketAddr> = Vec::new();

    for _ in 0..ATTEMPTS_MAX {
        let (other, in_flight) = exchange
            .proxy
            .table
            .begin_with(&mut routed.service, |service| service.pick_for_asset(&lacking, &tried))?;
        tried.push(other.endpoint.address);
        let Some(mut answered) = ask(exchange, &mut routed.outgoing, &other, in_flight).await
        else {
            continue;
        };

        if asset.is_served_by(&answered.response) {
            // The release saw no cookies, so a new session would replace the user's own.
            answered.response.headers_mut().remove(header::SET_COOKIE);
            // A cache would store the file under the query that the release never saw.
            if had_query {
                caching::forbid_storing(answered.response.headers_mut());
            }
            other.meter.count_assets(SERVED, Source::of(exchange.client));
            exchange.instance = Some(other);
            return Some(answered);
        }
        if !answered.response.status().is_server_error() {
            lacking.push(Arc::clone(&other.release));
        }
    }
    None
}

/// Makes the request anonymous, so that it cannot get around an access check of the first release.
/// The query goes too, because it may hold a token.
fn remove_credentials(outgoing: &mut Outgoing) -> Option<()> {
    let mut kept = HeaderMap::new();
    for name in HARMLESS_FIELDS {
        for value in outgoing.headers.get_all(name) {
            kept.append(HeaderName::from_static(name), value.clone());
        }
    }
    outgoing.headers = kept;
    outgoing.path = outgoing.path.path().parse().ok()?;
    Some(())
}

async fn ask(
    exchange: &Exchange<'_>,
    outgoing: &mut Outgoing,
    instance: &Arc<Candidate>,
    in_flight: InFlight,
) -> Option<Answered> {
    let mut tally = Tally::for_metrics_only();
    let turn = match turn::take(&instance.endpoint, exchange.client.into()) {
        Ok(turn) => turn,
        Err(queued) => {
            queued.wait(Instant::now() + ATTEMPT_TIMEOUT, &mut tally, || false).await.ok()?
        }
    };
    let now = Instant::now();
    tally.begin(Arc::clone(instance), now.into_std());

    let sending =
        exchange.proxy.upstream.send(&instance.endpoint, outgoing, &mut tally, Some(turn), now);
    let Ok(Ok(response)) = timeout(ATTEMPT_TIMEOUT, sending).await else {
        tally.unanswered();
        instance.endpoint.failed(now_ms());
        return None;
    };

    tally.answered(&response);
    if response.status().is_success() {
        instance.endpoint.succeeded();
    }
    Some(Answered { response, in_flight, tally })
}
