//! The signals: the ways in which the judge compares two releases.

mod assets;
mod failures;
mod ignored_failures;
mod latency;
mod lost_names;
mod main_clients;
mod refusals;
mod route_failures;
mod route_latency;
mod route_use;
mod shared_failures;
mod unusual;

pub(crate) use self::{failures::Failures, route_failures::RouteFailures};
use crate::signal::Signal;

/// All signals. Among concerns of the same severity, those of an earlier signal are shown first.
pub(crate) const SIGNALS: [&dyn Signal; 12] = [
    &Failures,
    &RouteFailures,
    &latency::Latency,
    &route_latency::RouteLatency,
    &assets::Assets,
    &unusual::Unusual,
    &refusals::Refusals,
    &lost_names::LostNames,
    &main_clients::MainClients,
    &ignored_failures::IgnoredFailures,
    &shared_failures::SharedFailures,
    &route_use::RouteUse,
];

#[cfg(test)]
mod tests;
