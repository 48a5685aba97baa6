//! Looks up the names of targets.

use roaring::RoaringBitmap;
use swell_api::fleet::targets::{NAMED_MAX, TargetSet};
use swell_records::{
    fleet::Target,
    tables::{ReadTables, TablesError, key},
};

/// The set with at most `named_max` names.
pub fn target_set<T: ReadTables>(
    tables: &T,
    targets: &RoaringBitmap,
    named_max: usize,
) -> Result<TargetSet, TablesError> {
    let names: Result<Vec<String>, TablesError> =
        targets.iter().take(named_max.min(NAMED_MAX)).map(|index| name_of(tables, index)).collect();
    Ok(TargetSet { count: targets.len(), names: names? })
}

/// The name of a target, or its number if it is unknown.
pub fn name_of<T: ReadTables>(tables: &T, index: u32) -> Result<String, TablesError> {
    let target: Option<Target> = tables.get(&key(index))?;
    Ok(target.map_or_else(|| format!("target {index}"), |target| target.info.name.to_string()))
}
