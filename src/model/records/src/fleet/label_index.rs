//! An index of targets by label, so that a selector can be evaluated without reading the targets'
//! records.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};

use super::{
    Target,
    chunk::{ChunkRecord, TargetChunk, change_set, read_set},
};
use crate::tables::{Key, ReadTables, Record, Table, Tables, TablesError, key};

/// Name and value of a label.
type Label = (String, String);

/// The targets of one chunk that have a label and are not drained.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TargetsByLabel {
    /// `None` indexes targets regardless of their labels, for the empty selector.
    label: Option<Label>,
    chunk: u32,
    targets: TargetChunk,
}

impl Record for TargetsByLabel {
    const TABLE: Table = Table::TargetsByLabel;

    fn key(&self) -> Key {
        Self::chunk_key(&self.label, self.chunk)
    }
}

impl ChunkRecord for TargetsByLabel {
    type Owner = Option<Label>;

    fn new(label: &Option<Label>, chunk: u32, targets: TargetChunk) -> Self {
        Self { label: label.clone(), chunk, targets }
    }

    fn chunk(&self) -> (u32, &TargetChunk) {
        (self.chunk, &self.targets)
    }

    fn chunk_key(label: &Option<Label>, chunk: u32) -> Key {
        prefix(label.as_ref()).then(chunk)
    }
}

fn prefix(label: Option<&Label>) -> Key {
    // A numeric key cannot collide with the name of a label.
    label.map_or_else(|| key(0u32), |(name, value)| key(name.as_str()).then(value.as_str()))
}

/// Updates the index for a target whose record is about to become `after`, or to be deleted.
pub(super) fn update<T: Tables>(
    tables: &mut T,
    target: u32,
    after: Option<&Target>,
) -> Result<(), TablesError> {
    let before: Option<Target> = tables.get(&key(target))?;
    let [before, after] = [before.as_ref(), after].map(entries);
    let none = RoaringBitmap::new();
    let only = RoaringBitmap::from([target]);
    for label in before.difference(&after) {
        change_set::<TargetsByLabel, T>(tables, label, &none, &only)?;
    }
    for label in after.difference(&before) {
        change_set::<TargetsByLabel, T>(tables, label, &only, &none)?;
    }
    Ok(())
}

fn entries(target: Option<&Target>) -> BTreeSet<Option<Label>> {
    let Some(target) = target.filter(|target| !target.is_drained) else { return BTreeSet::new() };
    target.info.labels.clone().into_iter().map(Some).chain([None]).collect()
}

/// The targets that have `label` and are not drained. If `label` is None, all targets that are not
/// drained.
pub(super) fn with_label<T: ReadTables>(
    tables: &T,
    label: Option<Label>,
) -> Result<RoaringBitmap, TablesError> {
    read_set::<TargetsByLabel, T>(tables, prefix(label.as_ref()))
}
