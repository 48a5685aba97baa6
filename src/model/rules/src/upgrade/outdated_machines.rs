//! Lists all targets and gateways as outdated. An open rollout then waits from the first moment,
//! before the machines have connected and named their versions.

use swell_records::{
    fleet::{RegisteredGateway, Target, outdated::OutdatedMachines},
    tables::{Scan, Tables, TablesError},
};

pub(super) fn convert<T: Tables>(tables: &mut T) -> Result<(), TablesError> {
    let mut outdated = OutdatedMachines::default();
    tables.for_each(Scan::all(), |target: Target| outdated.targets.extend([target.index]))?;
    tables.for_each(Scan::all(), |gateway: RegisteredGateway| {
        outdated.gateways.extend([gateway.id])
    })?;
    tables.put(&outdated)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use roaring::RoaringBitmap;
    use swell_records::{
        fleet::{FleetAction, outdated::Machine},
        rollout::{Purpose, WaitReason},
    };
    use swell_values::{testing::name, units::Millis};

    use crate::{
        rollout::decide::{Conditions, next},
        testing::{FILE, World},
    };

    #[test]
    fn open_rollout_waits_until_each_target_is_upgraded_cordoned_or_lost() {
        let (mut world, file) = World::with_fleet(3, FILE);
        let release = world.release(1, &file);
        let id = world.start(&release, Purpose::Deploy).unwrap();
        let waits = |world: &World| {
            let rollout = world.rollout(id);
            let seen = Conditions::from_state(&world.tables, &rollout, Millis(0)).unwrap();
            next(&world.tables, &rollout, &seen).unwrap().waits_for == Some(WaitReason::Upgrade)
        };
        assert!(!waits(&world));

        super::convert(&mut world.tables).unwrap();
        let drain = FleetAction::Drain { name: name("web-0"), why: None, allow_outage: true };
        assert_eq!(world.refused(drain), "awaits_upgrade");

        world.ok(FleetAction::RecordVersion { machine: Machine::Target(0), is_outdated: false });
        world.ok(FleetAction::Cordon { name: name("web-1"), why: "later".into() });
        world.connect(1, &RoaringBitmap::from([0, 1]));
        assert!(waits(&world));

        world.ok(FleetAction::DeclareLost { targets: RoaringBitmap::from([2]) });
        assert!(!waits(&world));
    }
}
