//! The routes that a gateway had before a restore. They fill the gaps in what the cluster knows
//! about detached deployments: targets that have not reported, and a split of the lost history.

use std::{collections::BTreeMap, sync::Arc};

use swell_pipeline_file::ProxySettings;
use swell_records::rollout::Split;
use swell_values::{ids::ReleaseId, service::ServiceKey};
use swell_wire::routing::table::{Instance, InstanceState, ServiceRoute};

use super::projection::{Routes, Whereabouts};

/// Routes by service, as a gateway showed them at the start of its session.
pub type HeldRoutes = BTreeMap<ServiceKey, Arc<ServiceRoute>>;

/// Adds to `route`, which the reports yield, the parts of `inherited` that no report contradicts.
pub(super) fn complete(
    routes: &Routes,
    service: &ServiceKey,
    mut route: ServiceRoute,
    inherited: &ServiceRoute,
) -> ServiceRoute {
    // A split between two other releases would starve the release of the first deploy.
    let is_deploying = routes.detachment(service).is_some_and(|known| known.has_deploy_started);
    route.split = if is_deploying { None } else { inherited.split.clone() };
    let idle =
        if is_deploying { inherited.split.as_deref().and_then(Split::idle_release) } else { None };

    // The restored state may lack the running release, and with it the settings.
    route.proxy = if is_deploying {
        ProxySettings::shared_by([&inherited.proxy, &route.proxy])
    } else {
        let internal = inherited.proxy.internal || route.proxy.internal;
        ProxySettings { internal, ..inherited.proxy.clone() }
    };

    for (release, instances) in
        inherited.releases.iter().filter(|(release, _)| Some(*release) != idle)
    {
        for instance in instances {
            let split = route.split.as_deref();
            let Some(state) = state_now(routes, service, split, release, instance) else {
                continue;
            };
            let listed = route.releases.entry(release.clone()).or_default();
            listed.push(Instance { state, ..instance.clone() });
        }
    }
    route
}

/// The state in which an inherited instance stays listed. `None` if the reports decide about it.
fn state_now(
    routes: &Routes,
    service: &ServiceKey,
    split: Option<&Split>,
    release: &ReleaseId,
    instance: &Instance,
) -> Option<InstanceState> {
    let takes_warm = split.is_some_and(|split| split.keeps(&service.service, release));
    match routes.whereabouts(service, release, instance) {
        Whereabouts::Unreported => Some(instance.state),
        Whereabouts::Warm if takes_warm => Some(InstanceState::Serving),
        Whereabouts::Warm | Whereabouts::Settled => None,
        Whereabouts::Outside(state) => Some(state),
    }
}
