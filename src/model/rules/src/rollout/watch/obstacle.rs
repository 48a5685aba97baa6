//! Decides whether users may be sent back to the old release without a person.

use swell_pipeline_file::AnalysisMode;
use swell_records::{
    fleet::Environment,
    rejection::RuleError,
    release::{Release, release_key},
    rollout::{
        Deployment, Purpose, RolloutHead,
        watch::{Obstacle, RECHECKS_MAX, Watch},
    },
    tables::{ReadTables, TablesError, key},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::FlagName,
    units::{Millis, Timestamp},
};

use crate::{
    rollout::{planning::check_release, warm::is_warm_enough},
    workload::secret::access::replacements,
};

/// Failures that rise this soon after a flag's change are put down to the flag.
const FLAG_ACTS_WITHIN: Millis = Millis::from_secs(60);

/// What forbids a new recheck at the wall-clock time `now`.
pub(crate) fn to_recheck<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    rollout: &RolloutHead,
    watch: &Watch,
    now: Timestamp,
) -> Result<Option<Obstacle>, TablesError> {
    if let Some(obstacle) = to_old_release(tables, deployment, rollout, watch)? {
        return Ok(Some(obstacle));
    }
    if let Some(flag) = likely_flag(deployment, watch, now) {
        return Ok(Some(Obstacle::Flag(flag.clone())));
    }
    let are_used = watch.rechecks >= RECHECKS_MAX && is_enforced(Check::RechecksBounded);
    Ok(are_used.then_some(Obstacle::RechecksUsed))
}

/// What forbids giving more users to the old release.
pub(crate) fn to_old_release<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    rollout: &RolloutHead,
    watch: &Watch,
) -> Result<Option<Obstacle>, TablesError> {
    Ok(if rollout.settings.irreversible && is_enforced(Check::WatchSparesIrreversible) {
        Some(Obstacle::Irreversible)
    } else if rollout.settings.analysis.mode == AnalysisMode::Shadow {
        Some(Obstacle::Shadow)
    } else if let Some(task) = watch.task {
        Some(Obstacle::Task(task))
    } else if !replacements(tables, &watch.old, &deployment.environment)?.is_empty() {
        Some(Obstacle::RevokedSecret)
    } else if !is_warm_enough(tables, deployment)? {
        Some(Obstacle::NotWarm)
    } else if !is_deployable(tables, deployment, watch)? {
        Some(Obstacle::NotDeployable)
    } else {
        None
    })
}

fn is_deployable<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    watch: &Watch,
) -> Result<bool, TablesError> {
    let environment: Option<Environment> = tables.get(&key(deployment.environment.as_str()))?;
    let old: Option<Release> = tables.get(&release_key(&watch.old))?;
    let Some((environment, old)) = environment.zip(old) else { return Ok(false) };
    match check_release(tables, &environment, &old, Some(deployment), Purpose::Rollback) {
        Ok(()) => Ok(true),
        Err(RuleError::Rejected(_)) => Ok(false),
        Err(RuleError::Tables(error)) => Err(error),
    }
}

/// A flag that changed after the switch, and just before the failures rose. The old release may
/// not know the flag, so going back would in effect undo the change.
fn likely_flag<'d>(
    deployment: &'d Deployment,
    watch: &Watch,
    now: Timestamp,
) -> Option<&'d FlagName> {
    let flags = deployment.flag_watch.as_ref()?;
    let (name, changed_at) = flags.changes.iter().max_by_key(|(_, at)| **at)?;
    let rose_at = flags.rose_at.unwrap_or(now);
    let is_likely =
        *changed_at >= watch.switched_at? && rose_at.since(*changed_at) <= FLAG_ACTS_WITHIN;
    is_likely.then_some(name)
}
