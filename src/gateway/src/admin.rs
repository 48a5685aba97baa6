//! The admin endpoints of a gateway: `/livez`, `/readyz`, `/metrics` (Prometheus text format 0.0.4) and `/routes` (the table in
//! force, as JSON). Reads only; knows nothing of forwarding.

use std::{
    fmt::Write,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use hyper::{Method, Response, StatusCode};

use super::{
    access_log::AccessLog,
    certificates::{Certificates, Status},
    endpoint::{Endpoint, now_ms},
    measure::Meters,
    problem::{problem, text},
    response_body::ResponseBody,
    table::{LiveTable, TableHandle},
};
use swell_model::{
    digest::Digest,
    rollout::assignment::StateVersion,
    routing::{
        measurement::{Counts, LATENCY_BOUNDS_US},
        table::RouteTable,
    },
};

/// The admin endpoints of one gateway.
#[derive(Debug)]
pub struct Admin {
    pub table: TableHandle,
    pub meters: Arc<Meters>,
    pub certificates: Arc<Certificates>,
    pub access_log: Option<AccessLog>,
    /// Set once the gateway takes no new connections.
    pub stopping: Arc<AtomicBool>,
}

impl Admin {
    /// Answers one request.
    pub fn answer(&self, method: &Method, path: &str) -> Response<ResponseBody> {
        if method != Method::GET && method != Method::HEAD {
            return problem(StatusCode::METHOD_NOT_ALLOWED, "admin endpoints take GET and HEAD only");
        }
        match path {
            "/livez" => text(StatusCode::OK, "text/plain", "ok\n".into()),
            "/readyz" => self.ready(),
            "/metrics" => text(StatusCode::OK, "text/plain; version=0.0.4", self.metrics()),
            "/routes" => match serde_json::to_string_pretty(&without_secrets(&self.table.routes())) {
                Ok(json) => text(StatusCode::OK, "application/json", json + "\n"),
                Err(error) => problem(StatusCode::INTERNAL_SERVER_ERROR, &format!("failed to write the routes as JSON: {error}")),
            },
            _ => problem(StatusCode::NOT_FOUND, "no such admin endpoint; there are /livez, /readyz, /metrics and /routes"),
        }
    }

    fn ready(&self) -> Response<ResponseBody> {
        if self.stopping.load(Relaxed) {
            return problem(StatusCode::SERVICE_UNAVAILABLE, "the gateway is stopping");
        }
        let state_version = self.table.state_version();
        if state_version == StateVersion::default() {
            return problem(StatusCode::SERVICE_UNAVAILABLE, "the gateway has no routes yet, it waits for a server");
        }
        text(StatusCode::OK, "text/plain", format!("ready: routes of state version {state_version}\n"))
    }

    fn metrics(&self) -> String {
        let mut out = String::with_capacity(8 << 10);
        // Writing to a String cannot fail.
        let written = self.write_metrics(&mut out);
        debug_assert!(written.is_ok());
        out
    }

    fn write_metrics(&self, out: &mut String) -> std::fmt::Result {
        let table = self.table.load();
        writeln!(out, "# HELP swell_gateway_table_index Log index that the routes in force follow from.")?;
        writeln!(out, "# TYPE swell_gateway_table_index gauge")?;
        writeln!(out, "swell_gateway_table_index {}", table.state_version.index)?;
        writeln!(out, "# TYPE swell_gateway_connections gauge")?;
        writeln!(out, "swell_gateway_connections {}", self.meters.connections.load(Relaxed))?;
        writeln!(out, "# TYPE swell_gateway_retries_total counter")?;
        writeln!(out, "swell_gateway_retries_total {}", self.meters.retries.load(Relaxed))?;
        writeln!(out, "# HELP swell_gateway_own_answers_total Answers of the gateway itself, by status.")?;
        writeln!(out, "# TYPE swell_gateway_own_answers_total counter")?;
        for (status, count) in self.meters.refusals() {
            writeln!(out, "swell_gateway_own_answers_total{{status=\"{status}\"}} {count}")?;
        }

        let totals: Vec<(String, Counts)> = (self.meters.totals().into_iter())
            .map(|(service, release, counts)| (format!("service=\"{service}\",release=\"{release}\""), counts))
            .collect();
        writeln!(out, "# TYPE swell_gateway_requests_total counter")?;
        for (labels, counts) in &totals {
            for (class, count) in counts.responses.iter().enumerate() {
                writeln!(out, "swell_gateway_requests_total{{{labels},class=\"{}xx\"}} {count}", class + 1)?;
            }
            writeln!(out, "swell_gateway_requests_total{{{labels},class=\"unanswered\"}} {}", counts.unanswered)?;
        }
        writeln!(out, "# TYPE swell_gateway_broken_bodies_total counter")?;
        for (labels, counts) in &totals {
            writeln!(out, "swell_gateway_broken_bodies_total{{{labels}}} {}", counts.broken)?;
        }
        writeln!(out, "# HELP swell_gateway_request_seconds Time until the head of an answer.")?;
        writeln!(out, "# TYPE swell_gateway_request_seconds histogram")?;
        for (labels, counts) in &totals {
            write_histogram(out, labels, counts)?;
        }

        write_splits(out, &table)?;
        write_certificates(out, &self.certificates.statuses())?;
        writeln!(out, "# TYPE swell_gateway_access_log_dropped_total counter")?;
        writeln!(out, "swell_gateway_access_log_dropped_total {}", self.access_log.as_ref().map_or(0, AccessLog::dropped))?;
        let now_ms = now_ms();
        write_instances(out, &table, "in_flight", Endpoint::in_flight)?;
        write_instances(out, &table, "ejected", |endpoint| usize::from(endpoint.is_ejected(now_ms)))
    }
}

/// Blanks the secrets of splits, from which anyone could derive the testers' token.
fn without_secrets(table: &RouteTable) -> RouteTable {
    let services = table.services().iter().map(|(key, route)| {
        let mut route = Arc::clone(route);
        if route.split.is_some() {
            Arc::make_mut(&mut route).split.iter_mut().for_each(|split| Arc::make_mut(split).secret = Digest::default());
        }
        (key.clone(), route)
    });
    RouteTable::new(table.state_version, services)
}

fn write_certificates(out: &mut String, statuses: &[Status]) -> std::fmt::Result {
    writeln!(out, "# HELP swell_gateway_certificate_expiry_seconds End of the certificate in use, in seconds since 1970.")?;
    writeln!(out, "# TYPE swell_gateway_certificate_expiry_seconds gauge")?;
    for Status { source, not_after, .. } in statuses {
        writeln!(out, "swell_gateway_certificate_expiry_seconds{{source={source:?}}} {}", not_after.0 / 1000)?;
    }
    writeln!(
        out,
        "# HELP swell_gateway_certificate_problem Whether its file cannot be used or it ends soon; the log says which."
    )?;
    writeln!(out, "# TYPE swell_gateway_certificate_problem gauge")?;
    for Status { source, has_problem, .. } in statuses {
        writeln!(out, "swell_gateway_certificate_problem{{source={source:?}}} {}", u8::from(*has_problem))?;
    }
    Ok(())
}

fn write_splits(out: &mut String, table: &LiveTable) -> std::fmt::Result {
    let splits = table.services().filter_map(|service| {
        let (release, weight) = service.weight.as_ref()?;
        let is_blown = service.trial.as_ref().is_some_and(|trial| trial.is_fuse_blown());
        Some((format!("service=\"{}\",release=\"{release}\"", service.key), weight.as_f64(), u8::from(is_blown)))
    });
    let splits: Vec<_> = splits.collect();
    writeln!(out, "# HELP swell_gateway_split_weight Share of users that the rollout assigns to the new release, from 0 to 1.")?;
    writeln!(out, "# TYPE swell_gateway_split_weight gauge")?;
    for (labels, weight, _) in &splits {
        writeln!(out, "swell_gateway_split_weight{{{labels}}} {weight}")?;
    }
    writeln!(out, "# HELP swell_gateway_fuse_blown Whether this gateway has taken all traffic from the new release.")?;
    writeln!(out, "# TYPE swell_gateway_fuse_blown gauge")?;
    for (labels, _, is_blown) in &splits {
        writeln!(out, "swell_gateway_fuse_blown{{{labels}}} {is_blown}")?;
    }
    Ok(())
}

/// Writes a gauge for each instance. The text format wants the lines of one metric together.
fn write_instances(out: &mut String, table: &LiveTable, name: &str, value: impl Fn(&Endpoint) -> usize) -> std::fmt::Result {
    writeln!(out, "# TYPE swell_gateway_instance_{name} gauge")?;
    for service in table.services() {
        for candidate in service.pools.iter() {
            let endpoint = &candidate.endpoint;
            let labels =
                format!("service=\"{}\",release=\"{}\",address=\"{}\"", service.key, candidate.release, endpoint.address);
            writeln!(out, "swell_gateway_instance_{name}{{{labels}}} {}", value(endpoint))?;
        }
    }
    Ok(())
}

fn write_histogram(out: &mut String, labels: &str, counts: &Counts) -> std::fmt::Result {
    let mut below = 0;
    for (bound_us, count) in LATENCY_BOUNDS_US.iter().zip(counts.latency) {
        below += count;
        let bound_s = *bound_us as f64 / 1e6;
        writeln!(out, "swell_gateway_request_seconds_bucket{{{labels},le=\"{bound_s}\"}} {below}")?;
    }
    let all: u64 = counts.latency.iter().sum();
    writeln!(out, "swell_gateway_request_seconds_bucket{{{labels},le=\"+Inf\"}} {all}")?;
    writeln!(out, "swell_gateway_request_seconds_sum{{{labels}}} {}", counts.latency_us_sum as f64 / 1e6)?;
    writeln!(out, "swell_gateway_request_seconds_count{{{labels}}} {all}")
}
