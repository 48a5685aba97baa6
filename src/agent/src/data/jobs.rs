//! Carries out one job, and removes what earlier ones have left. Blocking.

use super::{
    error::DataError,
    inspection, install,
    places::{Places, Purpose, remove},
    postgres,
    progress::{Ending, Progress, State},
    site::Site,
    snapshot, stage,
};
use swell_records::data::{Cause, JobReport, Work};
use swell_sandbox::shim::reap;
use swell_system::error_chain::chain;

/// Does `work`, and returns the report that ends it.
///
/// # Errors
/// When an install is incomplete. No report would be true then, so the job must be repeated.
pub(super) fn carry_out(site: &Site, work: &Work) -> Result<JobReport, DataError> {
    let done = |()| JobReport::Done;
    let ended = match work {
        Work::Snapshot { is_stopped: false, cause: Cause::Deploy(_) } => {
            inspection::before_deploy(site);
            snapshot::take(site)
        }
        Work::Snapshot { is_stopped: false, .. } => snapshot::take(site),
        Work::Snapshot { is_stopped: true, cause } => snapshot::take_stopped(site, *cause),
        Work::Mark => mark(site),
        Work::Inspect => inspection::fingerprint(site).map(JobReport::Inspected),
        Work::Prefetch { root, bytes } => stage::prefetch(site, *root, *bytes).map(done),
        Work::Stage(source) => stage::stage(site, source).map(done),
        Work::Install { are_saved } => {
            let begun = install::begin(site, *are_saved);
            // A record that was reported as not written may be there all the same.
            match install::complete(&site.context, &site.volume)? {
                Some(Ending::Installed) => Ok(JobReport::Done),
                Some(Ending::Unchanged(error)) => Err(error),
                None => begun.map(done),
            }
        }
    };
    Ok(ended.unwrap_or_else(JobReport::from))
}

/// Makes a restore point. That is a write, so the fingerprint for a deploy comes after it.
fn mark(site: &Site) -> Result<JobReport, DataError> {
    let position = postgres::mark(site)?;
    if site.orders.transfer.is_none() {
        inspection::before_deploy(site);
    }
    Ok(JobReport::Marked { position })
}

/// Removes the processes and files that only a running job needs.
pub(super) fn clear_job(places: &Places) -> Result<(), DataError> {
    let job = places.own.join("job");
    reap(&job.join("shim")).map_err(|error| DataError::other(chain(&error)))?;
    remove(&job)?;
    places.clear(Purpose::Copy)
}

/// Removes all that was downloaded, staged or replaced, unless the transfer `open` still needs it.
pub(super) fn clear_transfers(places: &Places, open: Option<u64>) -> Result<(), DataError> {
    let state = match Progress::load(places)? {
        Some(Progress { state: State::Installing(_), .. }) => return Ok(()),
        Some(Progress { transfer, state }) if Some(transfer) == open => Some(state),
        _ => None,
    };
    if state.is_none() {
        Progress::forget(places)?;
    }
    if !matches!(state, Some(State::Staged { .. })) {
        places.clear(Purpose::Staged)?;
    }
    if open.is_none() || state.is_some() {
        places.clear(Purpose::Chunks)?;
    }
    places.clear(Purpose::Old)
}
