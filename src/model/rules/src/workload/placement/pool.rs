//! Reads the targets among which an environment's instances are placed.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{Environment, by_zone, connected_of, cordoned_of, lost_of, members, selected},
    tables::{ReadTables, TablesError, key},
};
use swell_values::ids::EnvironmentName;

/// The members of one environment, by their state.
pub(super) struct Pool {
    pub members: RoaringBitmap,
    /// The members that only wait for their instances to be replaced.
    pub leaving: RoaringBitmap,
    pub connected: RoaringBitmap,
    pub cordoned: RoaringBitmap,
    pub lost: RoaringBitmap,
    pub zones: Vec<RoaringBitmap>,
}

impl Pool {
    /// Reads a few records for each 1,024 targets.
    pub fn of<T: ReadTables>(
        tables: &T,
        environment: &EnvironmentName,
    ) -> Result<Self, TablesError> {
        let members = members(tables, environment)?;
        Ok(Self {
            leaving: leaving(tables, environment)?,
            connected: connected_of(tables, &members)?,
            cordoned: cordoned_of(tables, &members)?,
            lost: lost_of(tables, &members)?,
            zones: by_zone(tables, &members)?.into_values().collect(),
            members,
        })
    }

    /// The members that stay, and that have the labels of `select`.
    pub fn eligible<T: ReadTables>(
        &self,
        tables: &T,
        select: &BTreeMap<String, String>,
    ) -> Result<RoaringBitmap, TablesError> {
        let staying = &self.members - &self.leaving;
        Ok(if select.is_empty() { staying } else { staying & selected(tables, select)? })
    }

    /// Those of `targets` that can start a further instance now.
    pub fn ready(&self, targets: &RoaringBitmap) -> RoaringBitmap {
        (targets & &self.connected) - &self.cordoned
    }
}

/// The members that are about to leave `environment`.
pub(super) fn leaving<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
) -> Result<RoaringBitmap, TablesError> {
    let environment: Option<Environment> = tables.get(&key(environment.as_str()))?;
    Ok(environment.map(|environment| environment.leaving).unwrap_or_default())
}
