//! Stores in chunks the attributes of targets that rollouts depend on. A step of a rollout then
//! reads one record for each 1,024 targets, instead of every target's own record.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};

use super::{
    PortRange, Target,
    chunk::{TargetChunk, chunk_numbers, chunk_of},
    chunk_values::ChunkValues,
    label_index,
};
use crate::tables::{Key, ReadTables, Record, Table, Tables, TablesError, key};

/// Zone of a target. Zones of the same name in two regions are different zones.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Zone {
    pub region: String,
    pub name: String,
}

/// Attributes of the targets of one chunk, copied from their own records.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TargetAttributes {
    pub chunk: u32,
    pub cordoned: TargetChunk,
    pub port_ranges: ChunkValues<PortRange>,
    pub zones: ChunkValues<Zone>,
}

impl TargetAttributes {
    fn new(chunk: u32) -> Self {
        Self {
            chunk,
            cordoned: TargetChunk::default(),
            port_ranges: ChunkValues::default(),
            zones: ChunkValues::default(),
        }
    }
}

impl Record for TargetAttributes {
    const TABLE: Table = Table::TargetAttributes;

    fn key(&self) -> Key {
        key(self.chunk)
    }
}

/// Writes a target, its attributes and its entries in the index by label.
pub fn put_target<T: Tables>(tables: &mut T, target: &Target) -> Result<(), TablesError> {
    label_index::update(tables, target.index, Some(target))?;
    tables.put(target)?;
    change_attributes(tables, target.index, |attributes, only| {
        let Target { index, info, cordoned, .. } = target;
        attributes.cordoned.set(*index, cordoned.is_some());
        attributes.port_ranges.set(only, Some(info.ports));
        attributes
            .zones
            .set(only, Some(Zone { region: info.region.clone(), name: info.zone.clone() }));
    })
}

/// Deletes a target, its attributes and its entries in the index by label.
pub fn delete_target<T: Tables>(tables: &mut T, target: u32) -> Result<(), TablesError> {
    label_index::update(tables, target, None)?;
    tables.delete::<Target>(&key(target))?;
    change_attributes(tables, target, |attributes, only| {
        attributes.cordoned.remove(target);
        attributes.port_ranges.set(only, None);
        attributes.zones.set(only, None);
    })
}

fn change_attributes<T: Tables>(
    tables: &mut T,
    target: u32,
    change: impl FnOnce(&mut TargetAttributes, TargetChunk),
) -> Result<(), TablesError> {
    let chunk = chunk_of(target);
    let before: Option<TargetAttributes> = tables.get(&key(chunk))?;
    let mut attributes = before.clone().unwrap_or_else(|| TargetAttributes::new(chunk));
    let mut only = TargetChunk::default();
    only.insert(target);
    change(&mut attributes, only);
    if attributes.port_ranges.is_empty() {
        tables.delete::<TargetAttributes>(&key(chunk))
    } else if before.as_ref() != Some(&attributes) {
        tables.put(&attributes)
    } else {
        Ok(())
    }
}

/// The cordoned targets among `targets`.
pub fn cordoned_of<T: ReadTables>(
    tables: &T,
    targets: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    select(tables, targets, |attributes| attributes.cordoned)
}

/// The existing targets among `targets`. The others were removed or never joined.
pub fn existing_of<T: ReadTables>(
    tables: &T,
    targets: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    select(tables, targets, |attributes| attributes.zones.targets())
}

/// Groups `targets` by zone.
pub fn by_zone<T: ReadTables>(
    tables: &T,
    targets: &RoaringBitmap,
) -> Result<BTreeMap<Zone, RoaringBitmap>, TablesError> {
    let mut zones: BTreeMap<Zone, RoaringBitmap> = BTreeMap::new();
    for chunk in chunk_numbers(targets) {
        let Some(attributes) = tables.get::<TargetAttributes>(&key(chunk))? else { continue };
        for (zone, there) in attributes.zones.iter() {
            *zones.entry(zone.clone()).or_default() |= there.bitmap(chunk) & targets;
        }
    }
    zones.retain(|_, there| !there.is_empty());
    Ok(zones)
}

fn select<T: ReadTables>(
    tables: &T,
    targets: &RoaringBitmap,
    of: impl Fn(&TargetAttributes) -> TargetChunk,
) -> Result<RoaringBitmap, TablesError> {
    let mut selected = RoaringBitmap::new();
    for chunk in chunk_numbers(targets) {
        if let Some(attributes) = tables.get(&key(chunk))? {
            selected |= of(&attributes).bitmap(chunk);
        }
    }
    Ok(selected & targets)
}
