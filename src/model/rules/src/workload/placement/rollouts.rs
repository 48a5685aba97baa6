//! What rollouts ask of a placement: whether a release can be placed, and which targets count for
//! its waves.

use roaring::RoaringBitmap;
use swell_pipeline_file::Service;
use swell_records::{
    fleet::Environment,
    placement::{Absence, PlacedService, Placement, PlacementRejection, Shortfall},
    rejection::{InvalidValue, RuleError},
    release::Release,
    rollout::{Deployment, Purpose, Rollout},
    tables::{ReadTables, TablesError},
};
use swell_values::ids::ReleaseId;

use super::assigned::services_of;

/// Rejects a release that `placement` leaves without a service, through the release's own settings.
pub(crate) fn check_placeable(
    environment: &Environment,
    deployment: &Deployment,
    placement: &Placement,
    release: &Release,
    purpose: Purpose,
) -> Result<(), RuleError> {
    for (service, settings) in &release.file.service {
        let Some(entry) = placement.entry(service, settings) else { continue };
        let is_new = deployment.placement.entry(service, settings).is_none();
        match &entry.shortfall {
            Some(Shortfall::DataAway { target, absence: Absence::NotSelected }) if is_new => {
                let mut select = settings.select.clone();
                select.extend(environment.selector.clone());
                return Err(PlacementRejection::DataNotSelected {
                    deployment: deployment.id(),
                    service: service.clone(),
                    target: target.clone(),
                    select,
                }
                .into());
            }
            // A rollback with a missing service is better than no rollback.
            Some(Shortfall::NoTarget { select }) if purpose == Purpose::Deploy => {
                return Err(InvalidValue::NoSelectedTarget {
                    service: service.clone(),
                    environment: deployment.environment.clone(),
                    select: select.clone(),
                }
                .into());
            }
            _ => check_lower_count(&deployment.placement, entry)?,
        }
    }
    Ok(())
}

/// Rejects a count that stops a bound instance while it keeps one that is away.
pub(crate) fn check_lower_count(
    before: &Placement,
    after: &PlacedService,
) -> Result<(), RuleError> {
    let is_away =
        matches!(after.shortfall, Some(Shortfall::DataAway { .. } | Shortfall::DataRemoved));
    let is_known = before.entries(&after.service).any(|old| old.wanted == after.wanted);
    let stops = before.entries(&after.service).any(|old| old.placed.surplus(&after.placed) > 0);
    if is_away && stops && !is_known {
        return Err(PlacementRejection::KeepsAbsent(after.service.clone()).into());
    }
    Ok(())
}

/// Those of `targets` that go through the waves: the ones that will run a service. The others would
/// pass every gate without running anything. They follow when the rollout has ended, so a service
/// that moves away from them keeps its old instances until then.
pub(crate) fn planned_targets(
    placement: &Placement,
    release: &Release,
    targets: RoaringBitmap,
    purpose: Purpose,
) -> Result<RoaringBitmap, RuleError> {
    let carriers = carriers(placement, release, &targets, |_| true);
    if !carriers.is_empty() {
        return Ok(carriers);
    }
    if release.file.service.is_empty() || purpose == Purpose::Rollback {
        return Ok(targets);
    }
    Err(InvalidValue::TargetsWithdrawn(release.id.clone()).into())
}

/// Whether a deploy would test nothing on one of its `planned` targets, because services have been
/// placed elsewhere since the plan was made.
pub(crate) fn misses_services(
    placement: &Placement,
    release: &Release,
    planned: &RoaringBitmap,
) -> bool {
    !release.file.service.is_empty() && carriers(placement, release, planned, |_| true) != *planned
}

/// The `targets` on which a canary of `release` is informative: those that run an HTTP service, or
/// any service if none speaks HTTP. Targets that give up a service should not go first.
pub(crate) fn telling_targets<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &Release,
    targets: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let has_users = release.file.service.values().any(Service::speaks_http);
    let tells = |service: &Service| service.speaks_http() == has_users;
    let telling = carriers(&deployment.placement, release, targets, tells);

    let keeping = &telling
        - giving_up(
            tables,
            &deployment.placement,
            deployment.stable.as_ref(),
            Some(&release.id),
            targets,
        )?;
    Ok(if keeping.is_empty() { telling } else { keeping })
}

/// Those of `targets` that run a service of `release` for which `counts` is true.
pub(crate) fn carriers(
    placement: &Placement,
    release: &Release,
    targets: &RoaringBitmap,
    counts: impl Fn(&Service) -> bool,
) -> RoaringBitmap {
    let mut carriers = RoaringBitmap::new();
    for (service, settings) in release.file.service.iter().filter(|(_, service)| counts(service)) {
        carriers |= placement.running(service, settings, targets).targets();
    }
    carriers
}

/// Those of `targets` that stop a service when they go from one release to another, because the
/// service runs elsewhere then.
fn giving_up<T: ReadTables>(
    tables: &T,
    placement: &Placement,
    from: Option<&ReleaseId>,
    to: Option<&ReleaseId>,
    targets: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let mut giving_up = RoaringBitmap::new();
    if placement.services.is_empty() {
        return Ok(giving_up);
    }
    let Some((from, to)) = from.zip(to) else {
        return Ok(giving_up);
    };

    let next = services_of(tables, to)?;
    for (service, old) in services_of(tables, from)? {
        let Some(new) = next.get(&service) else { continue };
        let before = placement.running(&service, &old, targets).targets();
        giving_up |= before - placement.running(&service, new, targets).targets();
    }
    Ok(giving_up)
}

/// The `open` targets that must wait, because they give up a service that other open targets have
/// yet to take over.
pub(crate) fn waiting_givers<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    open: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let placement = Deployment::load(tables, &rollout.deployment_id())?.placement;
    let old = rollout.stable.as_ref();
    let new = Some(&rollout.release);
    let givers = if rollout.state.is_forward() {
        giving_up(tables, &placement, old, new, open)?
    } else {
        giving_up(tables, &placement, new, old, open)?
    };
    Ok(if givers == *open { RoaringBitmap::new() } else { givers })
}

/// Whether all healthy targets of `rollout` have lost their instances, and so prove nothing.
pub(crate) fn is_vacuous<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
) -> Result<bool, TablesError> {
    let placement = Deployment::load(tables, &rollout.deployment_id())?.placement;
    let healthy = &rollout.sets.healthy;
    if placement.services.is_empty() || healthy.is_empty() {
        return Ok(false);
    }
    let services = services_of(tables, &rollout.release)?;
    let mut running =
        services.iter().map(|(name, settings)| placement.running(name, settings, healthy));
    Ok(!services.is_empty() && running.all(|counts| counts.is_empty()))
}
