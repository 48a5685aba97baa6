//! Converts the state of version 0.1.0, once, before any current rule reads it. This module does
//! not know when the conversion runs, or where the state came from.
//!
//! Each step is a file of this directory with a function `convert`, and one line in [`convert`].
//! - A step is pure and deterministic. It appends no event, and takes the time from the record of
//!   the cluster.
//! - A step sees the writes of the steps before it. All steps are one transaction, so none has to
//!   be repeatable.
//! - A step accepts every state that 0.1.0 could reach, with open rollouts and unfinished cleanups.
//! - A step that needs a record's former shape or key declares a private
//!   [`Record`](swell_records::tables::Record) for the same table. Writing the current type drops
//!   the former fields, so the step must come before all other steps that write this table.

mod data_in_place;
mod default_team;
mod deployment_keys;
pub mod election;
mod host_networks;
mod outdated_machines;
mod placement;
mod protections;
pub(crate) mod refusals;

use swell_records::{
    server::{FeatureLevels, Servers},
    tables::{ReadTables, Tables, TablesError},
};
use swell_values::event_seq::EventSeq;

/// One step of the conversion.
type Step<T> = fn(&mut T) -> Result<(), TablesError>;

/// Converts the state of version 0.1.0 to the current format.
///
/// # Errors
/// When state cannot be read or written. The caller must then discard all writes.
pub fn convert<T: Tables>(tables: &mut T) -> Result<(), TablesError> {
    let steps: &[Step<T>] = &[
        // In the order in which they run.
        deployment_keys::convert,
        placement::convert,
        data_in_place::convert,
        default_team::convert,
        protections::convert,
        host_networks::convert,
    ];

    steps.iter().try_for_each(|step| step(tables))
}

/// Whether the state is that of version 0.1.0.
pub fn is_needed<T: ReadTables>(tables: &T) -> Result<bool, TablesError> {
    Ok(Servers::load(tables)?.feature_level < FeatureLevels::SUPPORTED.min)
}

/// Records that the state was converted after the event `after`. Between [`convert`] and this call,
/// the caller applies the commands that version 0.1.0 had accepted and not yet applied.
pub fn finish<T: Tables>(tables: &mut T, after: EventSeq) -> Result<(), TablesError> {
    // This comes last, because outdated machines make the rules reject some of those commands.
    outdated_machines::convert(tables)?;

    let mut servers = Servers::load(tables)?;
    servers.feature_level = FeatureLevels::SUPPORTED.min;
    servers.converted_after = Some(after);
    tables.put(&servers)
}
