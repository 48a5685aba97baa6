//! Formats traffic shares and the metrics of releases, for every command that shows them. The
//! server does the judging; this module only turns the results into text, and does no I/O.

use crate::{human, output::table};
pub use swell_api::progress::traffic::*;
use swell_api::{
    fleet::DeploymentView,
    traffic::{ArmView, RecentTrafficView, SplitView, TrafficEvidenceView},
};

/// Follows the share of errors if that alone would mislead, as when every request gets a 404.
fn unusual_note(recent: &RecentTrafficView) -> String {
    if !recent.often_unusual {
        return String::new();
    }
    format!(" ({} unusual)", error_share(recent.unusual, recent.requests))
}

/// A sentence such as `shop@4 stays warm for 9m12s`. `None` if no release is kept warm.
pub fn warm(split: &SplitView, now_ms: u64) -> Option<String> {
    let left = split.warm_until?.checked_sub(now_ms)?;
    Some(format!("{} stays warm for {}", split.old_release, human::duration(left)))
}

/// The metrics of both releases as an indented table.
pub fn comparison(arms: [&ArmView; 2]) -> String {
    let row = |arm: &ArmView| {
        let failed = format!("{} ({})", arm.errors, error_share(arm.errors, arm.requests));
        [
            arm.release.clone(),
            arm.requests.to_string(),
            failed,
            latency(arm.p50_ms),
            latency(arm.p99_ms),
        ]
    };
    let rows =
        table(["RELEASE", "REQUESTS", "FAILED", "MEDIAN", "P99"], arms.into_iter().map(row), "");
    rows.lines().flat_map(|line| ["  ", line, "\n"]).collect()
}

/// What the judge holds against the new release, with the requests to look up in the access log.
/// Sentences that `report` already contains are left out.
pub fn concerns(evidence: &TrafficEvidenceView, report: &str) -> String {
    let mut text = String::new();
    for concern in &evidence.judgment.concerns {
        if !report.contains(&concern.summary) && concern.route.is_some() {
            text += &format!("  {}\n", human::printable(&concern.summary));
        }
    }
    text += &failing_routes(evidence);
    if let Some(first) = evidence.judgment.concerns.first()
        && !first.request_ids.is_empty()
    {
        text += &format!("  request ids: {}\n", human::printable(&first.request_ids.join(", ")));
    }
    text
}

/// If the judge's concerns name no route, a line for each route on which the new release failed.
fn failing_routes(evidence: &TrafficEvidenceView) -> String {
    let is_named = evidence.judgment.concerns.iter().any(|concern| concern.route.is_some());
    let mut text = String::new();
    if is_named || evidence.judgment.concerns.is_empty() {
        return text;
    }

    for route in evidence.judgment.routes.iter().filter(|route| route.new.errors > 0) {
        let name = human::printable(&route.route);
        let new = &route.new;
        let old = &route.old;
        text += &format!(
            "  {name} failed {} of {} ({}: {} of {})\n",
            new.errors, new.requests, old.release, old.errors, old.requests
        );
    }
    text
}

/// The columns REQ/MIN and ERRORS.
pub fn columns(deployment: &DeploymentView) -> [String; 2] {
    match &deployment.traffic {
        Some(recent) => [
            recent.requests.to_string(),
            error_share(recent.errors, recent.requests) + &unusual_note(recent),
        ],
        None => ["-".to_owned(), "-".to_owned()],
    }
}

/// `471 requests to serving releases in the last minute, 52% failed, p99 180 ms`. None without
/// requests.
pub fn recent(deployment: &DeploymentView) -> Option<String> {
    let recent = deployment.traffic.as_ref()?;
    let count = human::count(recent.requests, "request");
    let failed = error_share(recent.errors, recent.requests);
    let unusual = unusual_note(recent);
    Some(format!(
        "{count} to serving releases in the last minute, {failed} failed{unusual}, p99 {}",
        latency(recent.p99_ms)
    ))
}
