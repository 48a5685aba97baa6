//! The read-only admin endpoints of a gateway: `/livez`, `/readyz`, `/metrics` (Prometheus text
//! format 0.0.4) and `/routes` (the current routing table, as JSON).

use std::{
    fmt::Display,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use hyper::{Method, Response, StatusCode};

use crate::{
    capacity::Capacity,
    certificates::{Certificates, Status},
    clock::now_ms,
    proxy::problem::{problem, text},
    routes::table::{LiveTable, TableHandle},
    telemetry::{access_log::AccessLog, measure::Meters, metrics},
    transport::response_body::ResponseBody,
};
use swell_system::metrics::Scrape;
use swell_values::digest::Digest;
use swell_wire::{
    desired::StateVersion,
    routing::{measurement::LATENCY_BOUNDS_US, table::RouteTable},
};

/// The admin endpoints of one gateway.
#[derive(Debug)]
pub struct Admin {
    pub table: TableHandle,
    pub meters: Arc<Meters>,
    pub capacity: Arc<Capacity>,
    pub certificates: Arc<Certificates>,
    pub access_log: Option<AccessLog>,
    /// Set once the gateway takes no new connections.
    pub stopping: Arc<AtomicBool>,
}

impl Admin {
    /// Answers one request.
    pub fn answer(&self, method: &Method, path: &str) -> Response<ResponseBody> {
        if method != Method::GET && method != Method::HEAD {
            return problem(
                StatusCode::METHOD_NOT_ALLOWED,
                "admin endpoints take GET and HEAD only",
            );
        }

        match path {
            "/livez" => text(StatusCode::OK, "text/plain", "ok\n".into()),
            "/readyz" => self.ready(),
            "/metrics" => text(StatusCode::OK, "text/plain; version=0.0.4", self.metrics()),
            "/routes" => match serde_json::to_string_pretty(&without_secrets(&self.table.routes()))
            {
                Ok(json) => text(StatusCode::OK, "application/json", json + "\n"),
                Err(error) => problem(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    &format!("failed to write the routes as JSON: {error}"),
                ),
            },
            _ => problem(
                StatusCode::NOT_FOUND,
                "no such admin endpoint; use /livez, /readyz, /metrics or /routes",
            ),
        }
    }

    fn ready(&self) -> Response<ResponseBody> {
        if self.stopping.load(Relaxed) {
            return problem(StatusCode::SERVICE_UNAVAILABLE, "the gateway is stopping");
        }
        let state_version = self.table.state_version();
        if state_version == StateVersion::default() {
            return problem(
                StatusCode::SERVICE_UNAVAILABLE,
                "the gateway has no routes yet and is waiting for a server",
            );
        }

        text(
            StatusCode::OK,
            "text/plain",
            format!("ready: routes of state version {state_version}\n"),
        )
    }

    fn metrics(&self) -> String {
        let table = self.table.load();
        let mut out = Scrape::new(metrics::METRICS);
        out.add(&metrics::TABLE_INDEX, &[], table.state_version.index as f64);
        out.add(
            &metrics::ACCESS_LOG_DROPPED,
            &[],
            self.access_log.as_ref().map_or(0, AccessLog::dropped) as f64,
        );
        add_requests(&mut out, &self.meters);
        add_budgets(&mut out, &self.capacity);
        add_services(&mut out, &table);
        for Status { source, not_after, has_problem } in self.certificates.statuses() {
            out.add(&metrics::CERTIFICATE_EXPIRY_SECONDS, &[&source], (not_after.0 / 1000) as f64);
            out.add(&metrics::CERTIFICATE_PROBLEM, &[&source], f64::from(has_problem));
        }
        out.into_text()
    }
}

/// Blanks the secrets of splits, from which anyone could derive the testers' token.
fn without_secrets(table: &RouteTable) -> RouteTable {
    let services = table.services().iter().map(|(key, route)| {
        let mut route = Arc::clone(route);
        if route.split.is_some()
            && let Some(split) = &mut Arc::make_mut(&mut route).split
        {
            Arc::make_mut(split).secret = Digest::default();
        }
        (key.clone(), route)
    });
    let mut shown = RouteTable::new(table.state_version, services);
    shown.set_sites(Arc::clone(table.sites()));
    shown
}

fn add_budgets(out: &mut Scrape, capacity: &Capacity) {
    for budget in capacity.budgets() {
        out.add(&metrics::BUDGET_USED, &[&budget.name], budget.used() as f64);
        out.add(&metrics::BUDGET_LIMIT, &[&budget.name], budget.limit as f64);
        out.add(&metrics::EVICTIONS, &[&budget.name], budget.evictions.load(Relaxed) as f64);
    }
}

fn add_requests(out: &mut Scrape, meters: &Meters) {
    out.add(&metrics::CONNECTIONS, &[], meters.connections.load(Relaxed) as f64);
    out.add(&metrics::RETRIES, &[], meters.retries.load(Relaxed) as f64);
    for (status, count) in meters.refusals() {
        out.add(&metrics::OWN_ANSWERS, &[&status], count as f64);
    }

    let bounds = LATENCY_BOUNDS_US.map(|bound| bound as f64 / 1e6);
    for (service, release, meter) in meters.all() {
        for (outcome, count) in ["served", "unusual", "failed"].into_iter().zip(meter.outcomes()) {
            out.add(&metrics::OUTCOMES, &[&service, &release, &outcome], count as f64);
        }

        let counts = meter.total();
        for (class, count) in ["1xx", "2xx", "3xx", "4xx", "5xx"].into_iter().zip(counts.responses)
        {
            out.add(&metrics::REQUESTS, &[&service, &release, &class], count as f64);
        }
        out.add(&metrics::REQUESTS, &[&service, &release, &"unanswered"], counts.unanswered as f64);
        out.add(&metrics::BROKEN_BODIES, &[&service, &release], counts.broken as f64);

        out.add(&metrics::ASSETS, &[&service, &release, &"served"], counts.assets.served as f64);
        out.add(
            &metrics::ASSETS,
            &[&service, &release, &"fallback"],
            counts.assets.fallbacks as f64,
        );
        out.add(&metrics::ASSETS, &[&service, &release, &"missing"], counts.assets.missing as f64);

        let sum = counts.latency_us_sum as f64 / 1e6;
        out.add_histogram(
            &metrics::REQUEST_SECONDS,
            &[&service, &release],
            &bounds,
            &counts.latency,
            sum,
        );
    }
}

fn add_services(out: &mut Scrape, table: &LiveTable) {
    let now_ms = now_ms();
    for service in table.services() {
        if let Some((release, weight)) = &service.weight {
            let is_blown = service.trial.as_ref().is_some_and(|trial| trial.is_fuse_blown());
            out.add(&metrics::SPLIT_WEIGHT, &[&service.key, release], weight.as_f64());
            out.add(&metrics::FUSE_BLOWN, &[&service.key, release], f64::from(is_blown));
        }
        for candidate in service.pools.iter() {
            let endpoint = &candidate.endpoint;
            let labels: [&dyn Display; 3] = [&service.key, &candidate.release, &endpoint.address];
            out.add(&metrics::INSTANCE_IN_FLIGHT, &labels, endpoint.in_flight() as f64);
            out.add(&metrics::INSTANCE_WAITING, &labels, endpoint.fair_shares.waiting() as f64);
            out.add(&metrics::INSTANCE_EJECTED, &labels, f64::from(endpoint.is_ejected(now_ms)));
        }
    }
}
