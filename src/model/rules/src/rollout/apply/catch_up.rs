//! Decides which targets become stragglers when a rollout ends, and applies the steps that move
//! them to the stable release. `reconcile` decides the steps.

use roaring::RoaringBitmap;
use swell_records::{
    event::{DataKey, EventKind},
    fleet::{ObservedSets, cordoned_of},
    rejection::{Rejection, RuleError},
    rollout::{Deployment, Rollout},
    tables::Tables,
};
use swell_values::{
    check::{Check, is_enforced},
    ids::{EnvironmentName, PipelineName, ReleaseId},
    subject::Subject,
};

use crate::{
    context::{Context, invalid},
    rollout::budget::Budget,
    workload::{
        assignment::assigned_release,
        precedence::{self, Activity},
    },
};

/// Whether `target` is serving `release`, so that an in-place change to the stable release would
/// interrupt it.
fn is_straggler(observed: &ObservedSets, target: u32, release: Option<&ReleaseId>) -> bool {
    let runs = |release: &ReleaseId| {
        observed
            .releases
            .get(&Some(release.clone()))
            .is_some_and(|targets| targets.contains(target))
    };
    observed.serving.contains(target) && release.is_some_and(runs)
}

/// Assigns the stable release to stragglers. Rejects a step that makes more targets unavailable
/// than allowed. The `given_up` targets missed the deadline of their step and no longer count as
/// unavailable.
pub(crate) fn catch_up<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    pipeline: &PipelineName,
    targets: &RoaringBitmap,
    given_up: &RoaringBitmap,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(name.clone());
    let mut deployment = context.deployment(name, pipeline)?;
    // A step without targets only corrects the count, which belongs to a rollout while that runs.
    if !targets.is_empty() || deployment.rollout.is_some() {
        precedence::check(&deployment, Activity::CatchUp)?;
    }

    let Some(mut budget) = Budget::of(context.tables, &deployment)? else {
        return Err(Rejection::NotFound(subject).into());
    };
    if !targets.is_subset(&deployment.stragglers) {
        return Err(invalid(
            "targets",
            "some of the targets are not waiting to catch up with the stable release",
        ));
    }
    if !cordoned_of(context.tables, targets)?.is_empty() {
        return Err(invalid("targets", "a cordoned target keeps its release"));
    }

    let observed = ObservedSets::of(context.tables, &deployment.id(), targets)?;
    let mut stopping = RoaringBitmap::new();
    for index in targets {
        let retained = deployment.retained.iter().find(|(_, targets)| targets.contains(index));
        let release = retained.and_then(|(release, _)| release.clone());
        let serves_kept = deployment.keeps(index) && observed.serving.contains(index);
        if serves_kept || is_straggler(&observed, index, release.as_ref()) {
            stopping.insert(index);
        }
        deployment.stop_retaining(index);
    }

    budget.give_up(given_up);
    if is_enforced(Check::Availability)
        && let Some(bound) = budget.violation(context.tables, &stopping)?
    {
        return Err(Rejection::TooManyUnavailable { subject, bound }.into());
    }

    deployment.catching_up &= budget.unavailable | budget.lost;
    deployment.catching_up |= stopping;
    context.put_deployment(&mut deployment)?;
    if !targets.is_empty() {
        let event = context.event(subject.clone(), EventKind::EnvironmentTargetsCaughtUp);
        event.data(DataKey::Pipeline, pipeline).data(DataKey::Targets, targets.len());
    }
    Ok(subject)
}

/// Moves `target`, which `rollout` did not move, to the stable release when the rollout ends. The
/// target changes at once, unless that would stop a release that it serves. In that case it becomes
/// a straggler.
///
/// Without a stable release every target stops at once, because stragglers would never take a step.
/// `observed` must include the target.
pub(super) fn follow_stable(
    deployment: &mut Deployment,
    rollout: &Rollout,
    observed: &ObservedSets,
    stable: Option<&ReleaseId>,
    target: u32,
) {
    let assigned = assigned_release(deployment, Some(rollout), target);
    let stops = rollout.settings.in_place && stable.is_some() && assigned.as_ref() != stable;
    // A target that has been away since a restore may serve without any report.
    if stops && (deployment.is_detached() || is_straggler(observed, target, assigned.as_ref())) {
        deployment.retain(target, assigned);
        deployment.stragglers.insert(target);
    } else {
        deployment.stop_retaining(target);
    }
}

/// Moves `target`, which was uncordoned, to the stable release. The target becomes a straggler if
/// the change would stop a release that it serves, or if a rollback is leaving the stable release.
/// Otherwise it changes at once. Returns whether the target had been retained on a release.
pub(crate) fn follow_again<T: Tables>(
    context: &Context<'_, T>,
    deployment: &mut Deployment,
    target: u32,
) -> Result<bool, RuleError> {
    let Some((release, _)) =
        deployment.retained.iter().find(|(_, targets)| targets.contains(target)).cloned()
    else {
        return Ok(false);
    };
    let mut in_place = false;
    for id in release.iter().chain(&deployment.stable) {
        in_place |= context.release(id)?.file.starts_in_place();
    }

    let observed = ObservedSets::of(context.tables, &deployment.id(), &[target].into())?;
    // A waiting rollback needs its own check, because it quarantines the stable release only when
    // it starts.
    let is_suspect = deployment.rollback.is_some() || deployment.quarantine_of_stable().is_some();
    let serves = deployment.keeps(target) || is_straggler(&observed, target, release.as_ref());
    let must_wait = is_suspect || in_place && serves;
    if must_wait && release != deployment.stable {
        deployment.stragglers.insert(target);
    } else {
        deployment.stop_retaining(target);
    }
    Ok(true)
}
