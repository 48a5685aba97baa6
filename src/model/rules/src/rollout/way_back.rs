//! Names the last release that worked (invariant 21), and checks the way back to it.

use swell_analysis::{Finding, Symptom};
use swell_records::{
    failing_requests::FailureRate,
    fleet::Environment,
    rejection::RuleError,
    release::{Release, release_key},
    rollout::{
        Deployment, Evidence, Purpose, RolloutHead, RolloutState, default_goal,
        finding::{FindingKind, Rates},
    },
    tables::{ReadTables, TablesError, key},
};
use swell_values::ids::ReleaseId;

use super::{planning::check_requested_release, watch::compare::is_old_worse};

/// The release to which one command takes a failing deployment back. That command is a rollback, or
/// a deploy if the release is still the stable one because a rollback failed to leave it.
///
/// None if no other release has worked, or if none can be deployed any more. Also None for a
/// detached deployment, whose history may be incomplete.
pub fn way_back<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Option<ReleaseId>, TablesError> {
    if deployment.is_detached() || deployment.running_rollout().is_some() {
        return default_goal(tables, deployment);
    }

    // A rollback can be the change that broke the deployment, for example by bringing back an old
    // password. Even older releases would then fail too, so the release that it left comes first.
    // Each release that turns out to fail is left without that mark, so the search ends.
    let deploys = deployment.history.iter().filter(|past| past.is_distinct_deploy());
    let earlier = deploys.map(|past| &past.release).filter(|id| is_untainted(deployment, id));
    for id in deployment.left_working().into_iter().chain(earlier) {
        if is_accepted(tables, deployment, id)? {
            return Ok(Some(id.clone()));
        }
    }
    Ok(None)
}

/// Whether a verdict with `evidence` would send the users of `rollout` to a release that does worse
/// than the one that they would leave.
///
/// A release whose instances fail, or which answers wrongly, serves nobody however the old one
/// does. So only failed requests are weighed against each other.
pub(crate) fn is_worse_than_staying<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
    evidence: &Evidence,
) -> Result<bool, TablesError> {
    if rollout.purpose == Purpose::Rollback || rollout.settings.irreversible {
        return Ok(false);
    }
    Ok(match evidence {
        Evidence::Traffic(traffic) => {
            let assessment = traffic.assessment;
            let rates = Rates { old: assessment.old.into(), new: assessment.new.into() };
            let is_about_failures = matches!(
                assessment.finding,
                Finding::Worse(Symptom::Errors) | Finding::Suspect(Symptom::Errors)
            );
            is_about_failures && is_old_worse(rates)
        }
        Evidence::Process(_) | Evidence::Http { .. } | Evidence::Query { .. } => {
            let deployment = Deployment::load(tables, &rollout.deployment_id())?;
            deployment.open_watch().is_some_and(|watch| {
                watch.old_is_worse.is_some() || watch.finds(&FindingKind::MigrationBrokeOld)
            })
        }
        _ => false,
    })
}

/// The requests that `release` failed during the last rollout, if that speaks against going back.
pub fn known_failures(deployment: &Deployment, release: &ReleaseId) -> Option<FailureRate> {
    let watch = deployment.watch.as_ref().filter(|watch| watch.old == *release)?;
    let of_migration = watch.lasting_finding().filter(|finding| finding.migration.is_some());
    let rates = watch.old_is_worse.or(of_migration.map(|finding| finding.rates))?;
    (rates.old.errors > 0).then_some(rates.old)
}

/// Whether `release` is an earlier one that has neither been quarantined nor failed to come back.
fn is_untainted(deployment: &Deployment, release: &ReleaseId) -> bool {
    let last = deployment.history.iter().find(|past| past.release == *release);
    deployment.stable.as_ref() != Some(release)
        && !deployment.is_quarantined(release)
        && last.is_none_or(|last| last.end != RolloutState::Failed)
}

/// Whether the command that leads back to the release `id` would be accepted.
pub(crate) fn is_accepted<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    id: &ReleaseId,
) -> Result<bool, TablesError> {
    let environment: Option<Environment> = tables.get(&key(deployment.environment.as_str()))?;
    let Some(environment) = environment else { return Ok(false) };
    let Some(release) = tables.get::<Release>(&release_key(id))? else { return Ok(false) };

    let is_stable = deployment.stable.as_ref() == Some(id);
    let purpose = if is_stable { Purpose::Deploy } else { Purpose::Rollback };
    match check_requested_release(tables, &environment, &release, Some(deployment), purpose) {
        Ok(_) => Ok(true),
        Err(RuleError::Rejected(_)) => Ok(false),
        Err(RuleError::Tables(error)) => Err(error),
    }
}
