//! Takes the findings of the watch over a rollout. No other part of the diagnosis reads the watch.

use swell_records::{
    rollout::watch::{ReturnCause, WatchOutcome},
    tables::{ReadTables, TablesError},
};

use super::{Case, Cause};

/// What the watch is doing, and what it has found about failures that go on.
pub(super) fn causes<T: ReadTables>(case: &Case<'_, T>) -> Result<Vec<Cause>, TablesError> {
    let Some(watch) = case.deployment.open_watch() else { return Ok(Vec::new()) };
    let is_elsewhere = watch.outcome == Some(WatchOutcome::Returned(ReturnCause::OldIsNoBetter));

    Ok(match case.deployment.recheck() {
        Some(recheck) if recheck.stage.is_held() => vec![Cause::WithdrawalHeld(watch.rollout)],
        _ if !case.health.has_failures() => Vec::new(),
        Some(_) => vec![Cause::WithdrawalRunning(watch.rollout)],
        None if is_elsewhere => vec![Cause::OutageElsewhere(watch.new.clone())],
        None => Vec::new(),
    })
}
