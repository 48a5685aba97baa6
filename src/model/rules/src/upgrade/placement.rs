//! Gives each deployment of version 0.1.0 a placement, and binds its data where its instances run.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_pipeline_file::Service;
use swell_records::{
    fleet::{Environment, Target, TargetByName, members},
    rollout::{Deployment, deployment_key},
    tables::{Key, ReadTables, Record, Scan, Table, Tables, TablesError, key},
};
use swell_values::ids::{DeploymentId, EnvironmentName, PipelineName, ServiceName, TargetName};

use crate::placement::{Reported, live_services, place};

/// The fields of a deployment in which version 0.1.0 kept the targets of counted services.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct FormerDeployment {
    environment: EnvironmentName,
    pipeline: PipelineName,
    #[serde(default)]
    chosen: Vec<ChosenTargets>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct ChosenTargets {
    service: ServiceName,
    targets: BTreeSet<TargetName>,
}

impl Record for FormerDeployment {
    const TABLE: Table = Table::Deployments;

    fn key(&self) -> Key {
        deployment_key(&self.environment, &self.pipeline)
    }
}

pub(super) fn convert<T: Tables>(tables: &mut T) -> Result<(), TablesError> {
    let mut all = Vec::new();
    tables.for_each(Scan::all(), |former: FormerDeployment| all.push(former))?;

    let mut drained = Vec::new();
    tables.for_each(Scan::all(), |target: Target| {
        if target.is_drained {
            drained.push(target);
        }
    })?;

    for former in all {
        let id = DeploymentId::new(&former.pipeline, &former.environment);
        let mut deployment = Deployment::load(tables, &id)?;
        bind_data(tables, &former, &drained, &mut deployment)?;
        deployment.placement = place(tables, &deployment, None)?;
        tables.put(&deployment)?;
    }
    Ok(())
}

/// Binds a counted service to the targets that were chosen for it, even if they are away. Any other
/// service is bound to the targets that report it, and to the `drained` ones that would run it.
fn bind_data<T: ReadTables>(
    tables: &T,
    former: &FormerDeployment,
    drained: &[Target],
    deployment: &mut Deployment,
) -> Result<(), TablesError> {
    let members = members(tables, &deployment.environment)?;
    for service in live_services(tables, deployment, None)? {
        if service.settings.data.is_empty() {
            continue;
        }
        let mut targets = chosen_for(tables, former, &service.name)?;
        if targets.is_empty() {
            let reported = Reported::of(tables, &deployment.id(), &members)?;
            targets = reported.service(&service.name).targets;
        }
        if service.settings.instances.is_none() {
            targets |= selected_among(tables, drained, &former.environment, &service.settings)?;
        }
        if !targets.is_empty() {
            deployment.placement.data.entry(service.name).or_default().bind(&targets);
        }
    }
    Ok(())
}

fn chosen_for<T: ReadTables>(
    tables: &T,
    former: &FormerDeployment,
    service: &ServiceName,
) -> Result<RoaringBitmap, TablesError> {
    let mut targets = RoaringBitmap::new();
    let of_service = former.chosen.iter().filter(|chosen| chosen.service == *service);
    for name in of_service.flat_map(|chosen| &chosen.targets) {
        targets.extend(tables.get::<TargetByName>(&key(name.as_str()))?.map(|named| named.index));
    }
    Ok(targets)
}

fn selected_among<T: ReadTables>(
    tables: &T,
    targets: &[Target],
    environment: &EnvironmentName,
    service: &Service,
) -> Result<RoaringBitmap, TablesError> {
    let Some(environment) = tables.get::<Environment>(&key(environment.as_str()))? else {
        return Ok(RoaringBitmap::new());
    };
    let is_selected = |target: &&Target| {
        let mut wanted = environment.selector.iter().chain(&service.select);
        wanted.all(|(label, value)| target.info.labels.get(label) == Some(value))
    };
    Ok(targets.iter().filter(is_selected).map(|target| target.index).collect())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::fleet::FleetAction;
    use swell_values::testing::name;

    use super::*;
    use crate::testing::{FILE, World};

    #[test]
    fn data_on_a_drained_target_is_bound_too() {
        let (mut world, file) =
            World::with_fleet(2, &FILE.replace("ports =", "data = ['db']\nports ="));
        world.deployed(1, &file);
        world.ok(FleetAction::Drain { name: name("web-1"), why: None, allow_outage: true });

        let former = FormerDeployment {
            environment: name("production"),
            pipeline: name("shop"),
            chosen: Vec::new(),
        };
        let mut deployment = Deployment { placement: Default::default(), ..world.deployment() };
        bind_data(&world.tables, &former, &[world.get(key(1_u32))], &mut deployment).unwrap();

        let bound = deployment.placement.data.values().next().unwrap().targets();
        assert_eq!(bound, RoaringBitmap::from([0, 1]));
    }
}
