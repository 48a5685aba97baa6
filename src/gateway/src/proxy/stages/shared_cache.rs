//! Keeps a cache in front of the gateway from undoing a rollout's care. A CDN gives one release's
//! response to all users, and keeps it after that release is gone.

use hyper::StatusCode;
use swell_analysis::Weight;

use crate::{
    protocol::caching,
    proxy::exchange::{Exchange, ProxyResponse},
};

/// How long a cache may keep a response of a release that may yet be rolled back, in seconds.
const TRIAL_LIFETIME_MAX: i64 = 10;

/// Restricts the caching of a response that may soon be wrong.
pub fn protect(exchange: &Exchange<'_>, response: &mut ProxyResponse) {
    let Some(service) = &exchange.service else { return };
    let Some(instance) = &exchange.instance else { return };

    // The next release may have the file, and so may the previous one after a rollback.
    let is_missing_asset = exchange.asset.is_some_and(|asset| asset.is_missed_by(response));
    let may_exist_elsewhere =
        response.status() == StatusCode::NOT_FOUND && service.has_several_releases;
    if is_missing_asset || may_exist_elsewhere {
        return caching::forbid_storing(response.headers_mut());
    }

    if !instance.is_new || service.trial.is_none() || is_immutable(exchange, response) {
        return;
    }
    caching::limit_lifetime(response.headers_mut(), TRIAL_LIFETIME_MAX);
    // While the old release has users, its responses fill the cache. After that, the new release's
    // responses must do so, or the cache would pass its whole load on.
    if service.weight.as_ref().is_some_and(|(_, weight)| *weight < Weight::ALL) {
        caching::make_private(response.headers_mut());
    }
}

/// Whether no release has other content at this path.
fn is_immutable(exchange: &Exchange<'_>, response: &ProxyResponse) -> bool {
    exchange.asset.is_some_and(|asset| asset.is_served_by(response))
        || response.status().is_success() && caching::has_directive(response.headers(), "immutable")
}
