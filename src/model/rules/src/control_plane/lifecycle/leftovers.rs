//! Reads the progress of an undeploy, a drain, a rename or a removal, for clients that wait for it
//! to finish.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use swell_records::{
    cluster::Cluster,
    fleet::{
        Environment, ObservedSets, ObservedTargets, RegisteredGateway, TargetByName, connected_of,
        members,
        observed::{of_pipeline, running_on},
    },
    lifecycle::Cleanup,
    rollout::{Deployment, deployment_key},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_values::{ids::DeploymentId, subject::Subject};

/// Instances and records that should be gone but still exist.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Leftovers {
    /// Connected targets whose instances are draining or stopping.
    pub stopping: RoaringBitmap,
    /// Disconnected targets, which will stop their instances when their agents reconnect.
    pub unreachable: RoaringBitmap,
    /// Whether the leader is still deleting or moving records.
    pub is_cleaning_up: bool,
    /// A gateway that is disconnected but not yet lost. It may still route to the stopping
    /// instances, so they keep running.
    pub awaited_gateway: Option<String>,
}

impl Leftovers {
    /// Reads the leftovers of a pipeline, a repository or a target. This reads a few records per
    /// 1,024 targets.
    pub fn of<T: ReadTables>(tables: &T, subject: &Subject) -> Result<Self, TablesError> {
        let mut left = RoaringBitmap::new();
        if let Subject::Pipeline(pipeline) = subject {
            let all: RoaringBitmap = (0..Cluster::load(tables)?.next_target).collect();
            let observed = of_pipeline(tables, &all, pipeline)?;
            let reported = BTreeSet::from_iter(observed.iter().map(ObservedTargets::deployment_id));
            for deployment in reported {
                left |= undesired(tables, &deployment, all.clone())?;
            }
        } else if let Subject::Target(name) = subject
            && let Some(TargetByName { index, .. }) = tables.get(&key(name.as_str()))?
        {
            for deployment in running_on(tables, index)? {
                left |= undesired(tables, &deployment, [index].into())?;
            }
        }

        let stopping = connected_of(tables, &left)?;
        Ok(Self {
            unreachable: left - &stopping,
            stopping,
            is_cleaning_up: Cleanup::is_running(tables, subject)?,
            awaited_gateway: awaited_gateway(tables)?,
        })
    }
}

fn awaited_gateway<T: ReadTables>(tables: &T) -> Result<Option<String>, TablesError> {
    let gateways: Vec<RegisteredGateway> = tables.scan(&Scan::all(), SCAN_RECORDS_MAX)?;
    let away = gateways.into_iter().find(|gateway| !gateway.is_connected() && !gateway.is_lost);
    Ok(away.map(|gateway| gateway.name))
}

/// The `targets` that have not stopped the deployment, although they should not run it.
fn undesired<T: ReadTables>(
    tables: &T,
    id: &DeploymentId,
    mut targets: RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let deployment: Option<Deployment> =
        tables.get(&deployment_key(&id.environment, &id.pipeline))?;
    if deployment.is_some_and(|deployment| deployment.is_in_use()) {
        let environment: Option<Environment> = tables.get(&key(id.environment.as_str()))?;
        let leaving = environment.map(|environment| environment.leaving).unwrap_or_default();
        targets -= members(tables, &id.environment)? - leaving;
    }
    Ok(&targets - ObservedSets::of(tables, id, &targets)?.settled_on(None))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_values::{ids::GatewayId, service::ServedServices, testing::name};

    use super::*;
    use crate::testing::World;

    #[test]
    fn disconnected_gateway_is_awaited_until_it_is_lost() {
        let mut world = World::new();
        for is_lost in [false, true] {
            world.put(&RegisteredGateway {
                id: GatewayId("5e".into()),
                name: "edge".into(),
                serves: ServedServices::All,
                revision: 1,
                disconnected_at: Some(world.now),
                is_lost,
            });
            let left = Leftovers::of(&world.tables, &Subject::Pipeline(name("shop"))).unwrap();
            assert_eq!(left.awaited_gateway.is_none(), is_lost);
        }
    }
}
