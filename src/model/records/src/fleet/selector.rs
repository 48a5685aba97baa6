//! Finds the targets that match a selector of labels.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;

use super::{Target, label_index::with_label};
use crate::{
    cluster::Cluster,
    tables::{ReadTables, Scan, TablesError},
};

/// The targets for which [`Target::is_selected_by`] holds. Reads one record for each label of
/// `selector` and chunk in which it occurs.
pub fn selected<T: ReadTables>(
    tables: &T,
    selector: &BTreeMap<String, String>,
) -> Result<RoaringBitmap, TablesError> {
    if !Cluster::load(tables)?.has_label_index {
        return scan_targets(tables, selector);
    }
    let mut labels = selector.clone().into_iter();
    let mut selected = with_label(tables, labels.next())?;
    while !selected.is_empty()
        && let Some(label) = labels.next()
    {
        selected &= with_label(tables, Some(label))?;
    }
    Ok(selected)
}

fn scan_targets<T: ReadTables>(
    tables: &T,
    selector: &BTreeMap<String, String>,
) -> Result<RoaringBitmap, TablesError> {
    let mut selected = RoaringBitmap::new();
    tables.for_each(Scan::all(), |target: Target| {
        if target.is_selected_by(selector) {
            selected.insert(target.index);
        }
    })?;
    Ok(selected)
}
