//! Generates the page of metrics from the metric declarations of servers and gateways.

use swell_system::metrics::Metric;

use super::text::{code, prose, table};

const INTRODUCTION: &str = "\
# Metrics

This page lists every metric that servers and gateways serve at `/metrics`, in the text format of
Prometheus. The [guide to monitoring](../guides/monitoring.md) shows how to scrape them.";

pub fn page() -> Vec<String> {
    let mut blocks = vec![INTRODUCTION.to_owned()];
    for (role, metrics) in [("Server", swell_http::METRICS), ("Gateway", swell_gateway::METRICS)] {
        blocks.extend([
            format!("## {role}"),
            table(&["Metric", "Type", "Labels", "Meaning"], metrics.iter().map(row)),
        ]);
    }
    blocks
}

fn row(metric: &Metric) -> Vec<String> {
    let labels: Vec<String> = metric.labels.iter().map(code).collect();
    vec![code(metric.name), metric.kind.to_owned(), labels.join(", "), prose(metric.help)]
}
