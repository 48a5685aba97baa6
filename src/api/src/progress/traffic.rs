//! Formats the traffic of a rollout: the share of each release, and its metrics.

use super::words;
use crate::{
    rollout::RolloutView,
    traffic::{ArmView, GateKind, SplitState, SplitView},
};

/// A share that the server gave in percent: `5%`, `16.6%`, `0.002%`.
pub fn share(percent: f64) -> String {
    // Round down, so that 100% is shown only for all of the traffic.
    format!("{}%", if percent < 1.0 { percent } else { (percent * 10.0 + 1e-6).floor() / 10.0 })
}

/// The share of failed requests, such as `0.4%`.
pub fn error_share(errors: u64, requests: u64) -> String {
    match errors as f64 * 100.0 / requests.max(1) as f64 {
        percent if errors > 0 && percent < 0.1 => "<0.1%".to_owned(),
        percent if percent < 10.0 => format!("{}%", (percent * 10.0).round() / 10.0),
        percent if errors < requests => format!("{}%", percent.round().min(99.0)),
        _ => "100%".to_owned(),
    }
}

/// A latency such as `180 ms`, or a dash.
pub fn latency(millis: Option<f64>) -> String {
    millis.map_or_else(
        || "-".to_owned(),
        |millis| format!("{} ms", if millis < 10.0 { millis } else { millis.round() }),
    )
}

/// Whether the rollout of `split` is running.
pub fn is_on_trial(split: &SplitView) -> bool {
    split.phase == SplitState::Trial
}

/// Formats a split as `shop@5 has 5% of the traffic`.
pub fn sentence(split: &SplitView) -> String {
    if split.phase == SplitState::Withdrawn {
        return format!("all traffic is back on {}", split.old_release);
    }
    let regions: Vec<String> = split
        .regions
        .iter()
        .map(|(region, percent)| format!("{region} {}", share(*percent)))
        .collect();
    let regions =
        if regions.len() > 1 { format!(" ({})", regions.join(", ")) } else { String::new() };
    format!("{} has {} of the traffic{regions}", split.new_release, share(split.share))
}

/// The traffic split of `rollout`. `None` if the rollout has moved no traffic.
pub fn split(rollout: &RolloutView) -> Option<&SplitView> {
    rollout.traffic.as_ref().map(|traffic| &traffic.split)
}

/// Whether `rollout` is in a bake, during which its metrics change without an event.
pub fn is_baking(rollout: &RolloutView) -> bool {
    split(rollout).is_some_and(is_on_trial)
        && rollout.gate.as_ref().is_some_and(|at| at.gate == GateKind::Bake)
}

/// Describes where `rollout` has moved the traffic. `None` if it has moved none.
pub fn position(rollout: &RolloutView) -> Option<String> {
    if rollout.traffic_returned {
        return Some(format!("all traffic is back on {}", rollout.release));
    }
    split(rollout).map(sentence)
}

/// The metrics of the new and the old release in the running bake.
pub fn arms(rollout: &RolloutView) -> Option<[&ArmView; 2]> {
    let traffic = rollout.traffic.as_ref()?;
    Some([traffic.new.as_ref()?, traffic.old.as_ref()?])
}

/// Formats one release's metrics as `shop@5: 23 requests, 11 failed (48%), p99 180 ms`.
pub fn arm(ArmView { release, requests, errors, p99_ms, .. }: &ArmView) -> String {
    let share =
        if *errors > 0 { format!(" ({})", error_share(*errors, *requests)) } else { String::new() };
    let p99 = p99_ms.map(|_| format!(", p99 {}", latency(*p99_ms))).unwrap_or_default();
    format!("{release}: {}, {errors} failed{share}{p99}", words::count(*requests, "request"))
}

/// The traffic share and the metrics of both releases in one line. `None` until the running bake
/// has seen a request.
pub fn figures(rollout: &RolloutView) -> Option<String> {
    let [new, old] = arms(rollout).filter(|[new, old]| new.requests + old.requests > 0)?;
    Some(format!("at {} of the traffic, {}; {}", share(split(rollout)?.share), arm(new), arm(old)))
}

/// A line for each warning of `rollout`.
pub fn warnings(rollout: &RolloutView) -> Vec<String> {
    rollout.warnings.iter().map(|warning| format!("warning: {}", warning.summary)).collect()
}
