//! Converts the state of the previous release, once, before any current rule reads it. This module
//! does not know when the conversion runs, or where the state came from.
//!
//! Each step is a file of this directory with a function `convert`, and one line in [`convert`].
//! After a release, delete its steps.
//! - A step is pure and deterministic. It appends no event, and takes the time from the record of
//!   the cluster.
//! - A step sees the writes of the steps before it. All steps are one transaction, so none has to
//!   be repeatable.
//! - A step accepts every state that the previous release could reach, with open rollouts and
//!   unfinished cleanups.
//! - A step that needs a record's former shape or key declares a private
//!   [`Record`](swell_records::tables::Record) for the same table. Writing the current type drops
//!   the former fields, so the step must come before all other steps that write this table.

pub mod election;
#[cfg(test)]
mod leftovers;
pub(crate) mod rechecks;

use swell_records::{
    build::Runner,
    fleet::{
        RegisteredGateway, Target,
        outdated::{MachineSample, OutdatedMachines},
    },
    server::{STATE_FORMAT, Servers},
    tables::{ReadTables, Scan, Tables, TablesError},
};
use swell_values::event_seq::EventSeq;

/// One step of the conversion.
type Step<T> = fn(&mut T) -> Result<(), TablesError>;

/// Converts the state of the previous release to the current format.
///
/// # Errors
/// When state cannot be read or written. The caller must then discard all writes.
pub fn convert<T: Tables>(tables: &mut T) -> Result<(), TablesError> {
    let steps: &[Step<T>] = &[
        // In the order in which they run.
        rechecks::convert,
    ];

    steps.iter().try_for_each(|step| step(tables))
}

/// The age of a state's format, as this version sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Age {
    /// An earlier release has to convert the state first.
    TooOld,
    /// This version converts the state.
    Previous,
    Current,
    TooNew,
}

impl Age {
    /// The age of `format`.
    pub fn of(format: u32) -> Self {
        match STATE_FORMAT.checked_sub(format) {
            None => Self::TooNew,
            Some(0) => Self::Current,
            Some(1) => Self::Previous,
            Some(_) => Self::TooOld,
        }
    }
}

/// The targets and gateways that an unconverted state lists as awaiting the previous upgrade. This
/// version would refuse them, and their users would lose the service.
pub fn left_behind<T: ReadTables>(tables: &T) -> Result<MachineSample, TablesError> {
    let mut outdated = OutdatedMachines::load(tables)?;
    outdated.runners.clear();
    outdated.sample(tables)
}

/// Records that the state was converted after the event `after`. Between [`convert`] and this call,
/// the caller applies the commands that the previous release had accepted and not yet applied.
pub fn finish<T: Tables>(tables: &mut T, after: EventSeq) -> Result<(), TablesError> {
    // Every machine counts as outdated until it connects with the new protocol. This comes after
    // those commands, because "upgraded" meant the previous release in them.
    let mut outdated = OutdatedMachines::default();
    tables.for_each(Scan::all(), |one: Target| outdated.targets.extend([one.index]))?;
    tables.for_each(Scan::all(), |one: RegisteredGateway| outdated.gateways.extend([one.id]))?;
    tables.for_each(Scan::all(), |one: Runner| outdated.runners.extend([one.name]))?;
    tables.put(&outdated)?;

    let mut servers = Servers::load(tables)?;
    servers.format = STATE_FORMAT;
    servers.converted_after = Some(after);
    tables.put(&servers)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::{
        fleet::{FleetAction, outdated::Machine},
        rollout::{Purpose, RolloutState},
    };

    use super::*;
    use crate::testing::{FILE, World};

    #[test]
    fn only_the_format_before_the_current_one_is_converted() {
        assert_eq!(Age::of(STATE_FORMAT - 2), Age::TooOld);
        assert_eq!(Age::of(STATE_FORMAT - 1), Age::Previous);
        assert_eq!(Age::of(STATE_FORMAT), Age::Current);
        assert_eq!(Age::of(STATE_FORMAT + 1), Age::TooNew);
    }

    #[test]
    fn open_rollout_ends_while_every_target_awaits_its_upgrade() {
        let (mut world, file) = World::with_fleet(3, FILE);
        let release = world.release(1, &file);
        let id = world.start(&release, Purpose::Deploy).unwrap();

        convert(&mut world.tables).unwrap();
        finish(&mut world.tables, EventSeq::default()).unwrap();
        world.drive(id);

        assert_eq!(world.rollout(id).state, RolloutState::Deployed);
        assert_eq!(OutdatedMachines::load(&world.tables).unwrap().targets.len(), 3);
    }

    #[test]
    fn target_that_missed_the_previous_upgrade_is_named() {
        let mut world = World::with_fleet(2, FILE).0;
        assert_eq!(left_behind(&world.tables).unwrap().count, 0);

        world.ok(FleetAction::RecordVersion { machine: Machine::Target(1), is_outdated: true });
        assert_eq!(left_behind(&world.tables).unwrap().to_string(), "target web-1");
    }
}
