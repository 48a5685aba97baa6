//! Lets deployments follow a change of their domains. Running instances keep the address that they
//! started with, so their targets are marked for a restart.

use std::collections::BTreeMap;

use swell_pipeline_file::Service;
use swell_records::{
    domain::{DomainTarget, PublicAddresses},
    fleet::members,
    rejection::RuleError,
    release::Release,
    rollout::{Deployment, OutdatedSetting, Setting, deployed::deployments_in, deployment_key},
    tables::Tables,
};
use swell_values::ids::ServiceName;

use crate::network::addresses::{Frontends, public};
use crate::{context::Context, network::service_names::callable::present_releases};

/// Renews the addresses of the deployments to which a domain with this `target` leads, or led.
pub(super) fn follow<T: Tables>(
    context: &mut Context<'_, T>,
    target: &DomainTarget,
) -> Result<(), RuleError> {
    let environment = target.environment();
    let deployments = match target.pipeline() {
        Some(pipeline) => {
            Vec::from_iter(context.tables.get(&deployment_key(environment, pipeline))?)
        }
        None => deployments_in(context.tables, environment)?,
    };

    let frontends = Frontends::load(context.tables)?;
    // An accessory restarts only on request, and gets its addresses then.
    for mut deployment in deployments.into_iter().filter(|it| !it.pipeline.is_accessory()) {
        let addresses = public::current(context.tables, &frontends, &deployment)?;
        if addresses == deployment.addresses {
            continue;
        }
        let is_affected = |release: &Release| {
            release.file.uses_address(&deployment.environment)
                && told(release, &deployment, &addresses)
                    != told(release, &deployment, &deployment.addresses)
        };
        if present_releases(context.tables, &deployment)?.iter().any(is_affected) {
            let earlier = &deployment.outdated;
            let setting = if earlier.is_empty() { Setting::Address } else { earlier.setting };
            let targets = members(context.tables, environment)?;
            deployment.outdated = OutdatedSetting { targets, since: context.at, setting };
        }
        deployment.addresses = addresses;
        context.put_deployment(&mut deployment)?;
    }
    Ok(())
}

/// The texts of each service of `release`, with `addresses` filled in.
fn told(
    release: &Release,
    deployment: &Deployment,
    addresses: &PublicAddresses,
) -> BTreeMap<ServiceName, Vec<String>> {
    let file = &release.file;
    let mut texts = BTreeMap::new();
    for (name, service) in &file.service {
        let mut settings =
            Service { env: file.env_of(name, &deployment.environment), ..service.clone() };
        addresses.fill(&deployment.id(), file, name, &mut settings);
        texts.insert(name.clone(), settings.texts().cloned().collect());
    }
    texts
}
