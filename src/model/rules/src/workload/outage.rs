//! Finds out whether the running release serves hardly anybody, so that its fix must not wait.

use roaring::RoaringBitmap;
use swell_records::{
    failing_requests::LastMinute,
    fleet::{ObservedTargets, chunk::chunk_numbers, members},
    release::{Release, release_key},
    rollout::Deployment,
    tables::{ReadTables, TablesError},
};

use crate::workload::reported::Reported;

/// The fewest failed requests that can show an outage.
pub(crate) const OUTAGE_ERRORS_MIN: u64 = 5;
/// The fewest restarts of a target's instances that show a crash loop.
const CRASHES_MIN: u32 = 2;

/// Whether state alone shows an outage: most requests fail, or no instance serves.
pub(crate) fn is_failing<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<bool, TablesError> {
    let fails_most = deployment.failing.as_ref().is_some_and(|it| it.errors > it.requests / 2);
    Ok(fails_most || is_down(tables, deployment, None)?)
}

/// Whether most of the `recent` requests have failed.
pub(crate) fn fails_most(recent: Option<LastMinute>) -> bool {
    let rate = recent.map(|minute| minute.serving);
    rate.is_some_and(|rate| rate.errors >= OUTAGE_ERRORS_MIN && rate.share() > 0.5)
}

/// Whether no instance of the stable release's HTTP services serves, or of any service if it has
/// none of those. While most requests fail, an instance that keeps crashing does not count, because
/// it only seems to serve between its crashes.
pub(crate) fn is_down<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    recent: Option<LastMinute>,
) -> Result<bool, TablesError> {
    let Some(stable) = &deployment.stable else { return Ok(false) };
    let Some(stable) = tables.get::<Release>(&release_key(stable))? else { return Ok(false) };
    let mut members = members(tables, &deployment.environment)?;
    let count = members.len();
    if fails_most(recent) {
        members -= crashing(tables, deployment, &members)?;
    }
    // Missing reports of instances are no evidence of an outage.
    if count > 0 && count_serving(tables, deployment, &members)? == count {
        return Ok(false);
    }
    let reported = Reported::of(tables, &deployment.id(), &members)?;

    let services = &stable.file.service;
    let has_http = services.values().any(|service| service.speaks_http());
    let mut facing_users = services.iter().filter(|(_, service)| service.speaks_http() == has_http);
    Ok(!services.is_empty()
        && facing_users.all(|(name, _)| reported.service(name).serving.is_empty()))
}

/// How many of `targets` report that all of their services serve.
fn count_serving<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    targets: &RoaringBitmap,
) -> Result<u64, TablesError> {
    let mut count = 0;
    for chunk in chunk_numbers(targets) {
        let observed = ObservedTargets::load(tables, chunk, &deployment.id())?;
        count += observed.serving.bitmap(chunk).intersection_len(targets);
    }
    Ok(count)
}

/// The `targets` whose instances have been restarted again and again.
pub(crate) fn crashing<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    targets: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let mut crashing = RoaringBitmap::new();
    for chunk in chunk_numbers(targets) {
        let restarts = ObservedTargets::load(tables, chunk, &deployment.id())?.restarts;
        let repeated = restarts.iter().filter(|(_, restarts)| **restarts >= CRASHES_MIN);
        crashing.extend(repeated.map(|(target, _)| *target));
    }
    Ok(crashing)
}
