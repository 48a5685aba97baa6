//! Decides whether a deployment fails its users' requests. `diagnosis` says why.

use roaring::RoaringBitmap;
use swell_analysis::{Figures, health_figures, is_failing};
use swell_records::{
    failing_requests::{FailingRequests, RequestFault},
    fleet::EnvironmentAction,
    rollout::{Deployment, PastRollout, RolloutState, accessories_of},
    tables::{ReadTables, TablesError},
};
use swell_values::{
    ids::ReleaseId,
    units::{Millis, Timestamp},
};
use swell_wire::routing::traffic::{RECENT_WINDOW, RecentTotals};

use super::{diagnosis, health::DeploymentHealth};
use crate::workload::placement::AssignedInstances;

/// Number of requests without an error from which a release counts as sound.
const SOUND_REQUESTS_MIN: u64 = 3;

/// Time after which a request is in no gateway's report any more.
const REPORTED_FOR: Millis = Millis(RECENT_WINDOW.0 + 15_000);

/// Interval at which the record says again that an outage goes on.
const OUTAGE_NOTED_EVERY: Millis = Millis::from_secs(15);

/// The most targets that are asked for a sign of life because one deployment fails.
const SUSPECTS_MAX: usize = 1000;

/// Returns the action which records that too many requests to `deployment` have begun or ceased to
/// fail, or fail differently, judged by the last minute. `None` if state is already up to date.
pub fn failing_change<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    recent: &RecentTotals,
    now: Timestamp,
) -> Result<Option<EnvironmentAction>, TablesError> {
    let mut failing = if deployment.is_in_use() { judge(deployment, recent, now) } else { None };
    if let Some(failing) = &mut failing {
        failing.since = deployment.failing.and_then(|before| before.since).or(Some(now));
        failing.outage_at = outage_at(tables, deployment, *failing, now)?;
    }

    let is_same = match deployment.failing.zip(failing) {
        Some((before, failing)) => is_alike(before, failing),
        None => deployment.failing == failing,
    };
    Ok((!is_same).then(|| EnvironmentAction::RecordFailingRequests {
        name: deployment.environment.clone(),
        pipeline: deployment.pipeline.clone(),
        failing,
    }))
}

/// The targets that `deployment` or its accessories run on. When its requests begin to fail, the
/// leader asks these for a sign of life first, so that a dead machine is known from the start.
pub fn suspect_targets<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<RoaringBitmap, TablesError> {
    let mut suspects = RoaringBitmap::new();
    for accessory in accessories_of(tables, &deployment.id())? {
        for service in AssignedInstances::of(tables, &accessory)?.services.values() {
            suspects |= service.placed.targets();
        }
    }
    suspects.extend(AssignedInstances::of(tables, deployment)?.targets.iter().take(SUSPECTS_MAX));
    Ok(suspects)
}

/// Whether the difference is too small to be written: the share of errors has neither doubled nor
/// halved, nor moved by a fifth of all requests.
fn is_alike(before: FailingRequests, now: FailingRequests) -> bool {
    let low = before.rate().share().min(now.rate().share());
    let high = before.rate().share().max(now.rate().share());
    before.fault == now.fault
        && before.outage_at == now.outage_at
        && high <= (2.0 * low).min(low + 0.2)
}

/// Follows the outage that explains the failures, until its errors have left the counts. Without
/// this, the minute after a database has come back would be blamed on something else.
fn outage_at<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    failing: FailingRequests,
    now: Timestamp,
) -> Result<Option<Timestamp>, TablesError> {
    let mut health = DeploymentHealth::as_shown(tables, deployment)?;
    health.failing = Some(failing);
    let noted = deployment.failing.and_then(|before| before.outage_at).filter(|at| *at <= now);
    if diagnosis::outages(tables, deployment, &health)?.is_empty() {
        return Ok(noted.filter(|at| now.since(*at) < REPORTED_FOR));
    }
    Ok(noted.filter(|at| now.since(*at) < OUTAGE_NOTED_EVERY).or(Some(now)))
}

fn judge(
    deployment: &Deployment,
    recent: &RecentTotals,
    now: Timestamp,
) -> Option<FailingRequests> {
    let before = deployment.current_failing();
    let mut releases = Vec::new();
    let mut unserved = 0;
    let mut all = Figures::default();
    for (release, totals) in recent.by_serving_release(deployment) {
        let figures = health_figures(totals, before.is_some());
        match release {
            Some(release) => releases.push((release, figures)),
            None if has_just_started(deployment, now) => continue,
            None => unserved = figures.errors,
        }
        all.requests = all.requests.saturating_add(figures.requests);
        all.errors = all.errors.saturating_add(figures.errors);
    }

    // A lack of requests does not show that a release has recovered. Whether instances are still
    // missing is known without requests.
    if all.requests == 0 {
        return before.filter(|before| before.fault != RequestFault::NoInstance);
    }
    if !is_failing(all, before.is_some()) {
        return None;
    }

    let fault = if unserved > all.errors / 2 { RequestFault::NoInstance } else { blame(&releases) };
    Some(FailingRequests {
        requests: all.requests,
        errors: all.errors,
        fault,
        ..Default::default()
    })
}

/// Whether requests without an instance may be from before a first start, or from a gap that a
/// successful deploy has closed. If a service stays without instances, its health says so.
fn has_just_started(deployment: &Deployment, now: Timestamp) -> bool {
    let is_recent_deploy = |past: &PastRollout| {
        past.end == RolloutState::Deployed && now.since(past.at) < REPORTED_FOR
    };
    deployment.stable.is_none() || deployment.history.first().is_some_and(is_recent_deploy)
}

fn blame(releases: &[(&ReleaseId, Figures)]) -> RequestFault {
    let is_sound = |figures: &Figures| {
        figures.requests >= SOUND_REQUESTS_MIN && figures.errors <= figures.requests / 100
    };
    let failing: Vec<_> =
        releases.iter().filter(|(_, figures)| is_failing(*figures, true)).collect();
    let [(release, _)] = failing.as_slice() else { return RequestFault::Unknown };

    let is_other_sound = releases.iter().any(|(_, figures)| is_sound(figures));
    RequestFault::Release { number: release.number, is_other_sound }
}
