//! What rollouts ask of a placement: whether a release can be placed, and which targets count for
//! its waves.

use roaring::RoaringBitmap;

use super::{
    assigned::services_of,
    rejection::PlacementRejection,
    state::{Absence, Placement, Shortfall},
};
use crate::{
    apply::context::invalid,
    ids::ReleaseId,
    pipeline_file::Service,
    rejection::RuleError,
    release::Release,
    rollout::{Deployment, Purpose},
    tables::{ReadTables, TablesError},
    token::grant::joined_labels,
};

/// Rejects a release that `placement` leaves without a service, through the release's own settings.
pub(crate) fn check_placeable(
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
                return Err(PlacementRejection::DataNotSelected {
                    deployment: deployment.id(),
                    service: service.clone(),
                    target: target.clone(),
                }
                .into());
            }
            // A rollback with a missing service is better than no rollback.
            Some(Shortfall::NoTarget { select }) if purpose == Purpose::Deploy => {
                let environment = &deployment.environment;
                let needed = match joined_labels(select) {
                    labels if labels.is_empty() => "a connected target".to_owned(),
                    labels => format!("a target with {labels}"),
                };
                let why = format!("service {service} needs {needed}, and {environment} has none");
                return Err(invalid("select", why));
            }
            _ => {}
        }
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
    let why = "the targets of its services are all cordoned, drained or removed; `swell status` \
               says where they are placed";
    Err(invalid(&format!("deploy of {}", release.id), why))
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

    let keeping = &telling - giving_up(tables, deployment, &release.id, targets)?;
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

/// Those of `targets` that stop a service when they get `release`, because it runs elsewhere then.
pub(crate) fn giving_up<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &ReleaseId,
    targets: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let placement = &deployment.placement;
    let mut giving_up = RoaringBitmap::new();
    let Some(stable) = deployment.stable.as_ref().filter(|_| !placement.services.is_empty()) else {
        return Ok(giving_up);
    };

    let next = services_of(tables, release)?;
    for (service, old) in services_of(tables, stable)? {
        let Some(new) = next.get(&service) else { continue };
        let before = placement.running(&service, &old, targets).targets();
        giving_up |= before - placement.running(&service, new, targets).targets();
    }
    Ok(giving_up)
}
