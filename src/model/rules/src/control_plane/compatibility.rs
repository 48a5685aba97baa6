//! Refuses a release that machines of the previous version could not run or route. This is the only
//! place where their version holds anything back. It does not know what their sessions are sent.

use swell_records::{
    fleet::{RegisteredGateway, members, outdated::OutdatedMachines},
    rejection::{Rejection, RuleError},
    release::Release,
    tables::{ReadTables, key},
};
use swell_values::ids::{DeploymentId, EnvironmentName, ReleaseId};

/// The roles in which a release needs the current protocol version.
#[derive(Debug, Clone, Copy, Default)]
struct Needs {
    agents: bool,
    gateways: bool,
}

/// A feature that older agents or gateways would ignore or misread adds its condition here.
fn needs_of(release: &Release) -> Needs {
    let mut needs = Needs::default();
    for service in release.file.programs() {
        needs.agents |= !service.mounted_files.is_empty() || !service.publish.is_empty();
        needs.gateways |= service.proxy.timeout.is_some();
    }
    needs
}

/// Rejects `release` if a machine that would run or route it in `environment` is too old for it.
pub(crate) fn check_release<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
    release: &Release,
) -> Result<(), RuleError> {
    check_machines(tables, environment, &release.id, needs_of(release))
}

fn check_machines<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
    release: &ReleaseId,
    needs: Needs,
) -> Result<(), RuleError> {
    let mut too_old = OutdatedMachines::default();
    if needs.agents {
        too_old.targets = OutdatedMachines::load(tables)?.targets & members(tables, environment)?;
    }
    if needs.gateways {
        let deployment = DeploymentId::new(&release.pipeline, environment);
        for id in OutdatedMachines::load(tables)?.gateways {
            let gateway = tables.get::<RegisteredGateway>(&key(id.0.as_str()))?;
            if gateway.is_some_and(|gateway| gateway.serves.touches(&deployment)) {
                too_old.gateways.insert(id);
            }
        }
    }

    let machines = too_old.sample(tables)?;
    if machines.count == 0 {
        return Ok(());
    }
    Err(Rejection::AwaitsUpgrade { release: release.clone(), machines }.into())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::{
        fleet::{FleetAction, outdated::Machine},
        release::release_key,
    };
    use swell_values::{ids::GatewayId, service::ServedServices, testing::name};

    use super::*;
    use crate::testing::{FILE, World};

    fn refusal(world: &World, needs: Needs) -> Option<String> {
        let checked = check_machines(&world.tables, &name("production"), &name("shop@1"), needs);
        checked.err().map(|error| error.to_string())
    }

    #[test]
    fn published_port_needs_new_agents_and_a_timeout_needs_new_gateways() {
        for (key, agents, gateways) in [
            ("", false, false),
            ("publish = ['2222:22']", true, false),
            ("proxy.timeout = '2m'", false, true),
        ] {
            let keys = format!("[service.web]\nnetwork = 'private'\n{key}");
            let (mut world, file) = World::with_fleet(1, &FILE.replace("[service.web]", &keys));
            let release = world.release(1, &file);
            let needs = needs_of(&world.get(release_key(&release)));
            assert_eq!((needs.agents, needs.gateways), (agents, gateways), "{key}");
        }
    }

    #[test]
    fn release_is_refused_only_for_the_old_machines_that_it_needs_and_names_them() {
        let mut world = World::with_fleet(2, FILE).0;
        world.ok(FleetAction::RegisterGateway {
            id: GatewayId("edge".into()),
            name: "edge".into(),
            serves: ServedServices::All,
        });
        for machine in [Machine::Target(1), Machine::Gateway(GatewayId("edge".into()))] {
            world.ok(FleetAction::RecordVersion { machine, is_outdated: true });
        }
        let agents = Needs { agents: true, gateways: false };
        let gateways = Needs { agents: false, gateways: true };

        assert_eq!(refusal(&world, Needs::default()), None);
        assert_eq!(
            refusal(&world, agents).unwrap(),
            "shop@1 needs a newer version of swell on target web-1"
        );
        assert_eq!(
            refusal(&world, gateways).unwrap(),
            "shop@1 needs a newer version of swell on gateway edge"
        );

        world.ok(FleetAction::RecordVersion { machine: Machine::Target(1), is_outdated: false });
        assert_eq!(refusal(&world, agents), None);
    }
}
