//! Tracks which agents are connected, per server and overall, and which targets are lost.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;

use swell_records::{
    change::{AppliedBatch, Change},
    fleet::{self, LostTargets, chunk::TargetChunk},
    tables::{KeyPart, ReadTables, Scan, Table, TablesError},
};

/// The targets that state records as connected, and those that it records as lost.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Presence {
    /// The connected targets of each server that has any.
    servers: BTreeMap<u64, RoaringBitmap>,
    connected: RoaringBitmap,
    lost: RoaringBitmap,
}

impl Presence {
    /// Computes from state which targets are connected, to which server, and which are lost.
    pub fn from_tables<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        let mut all = Self::default();
        tables.for_each(Scan::all(), |presence: fleet::Presence| {
            let connected = presence.connected.bitmap(presence.chunk);
            all.connected |= &connected;
            *all.servers.entry(presence.server).or_default() |= connected;
        })?;
        tables.for_each(Scan::all(), |lost: LostTargets| {
            all.lost |= lost.targets.bitmap(lost.chunk)
        })?;
        Ok(all)
    }

    /// Applies a batch, and returns the targets that connected, disconnected, were lost or were
    /// found again. The cost is proportional to the changed chunks.
    pub fn update(&mut self, batch: &AppliedBatch) -> RoaringBitmap {
        let mut moved = RoaringBitmap::new();
        let mut lost_or_found = RoaringBitmap::new();
        for change in &batch.changes {
            match change {
                Change::Presence(presence) => {
                    moved |= self.put(presence.server, presence.chunk, &presence.connected)
                }
                Change::Removed(Table::Presence, key) => {
                    if let [KeyPart::Number(chunk), KeyPart::Number(server)] = key.0.as_slice() {
                        moved |= self.put(*server, *chunk as u32, &TargetChunk::default());
                    }
                }
                Change::LostTargets(lost) => {
                    lost_or_found |= lost.targets.replace_in(lost.chunk, &mut self.lost)
                }
                Change::Removed(Table::LostTargets, key) => {
                    if let [KeyPart::Number(chunk)] = key.0.as_slice() {
                        lost_or_found |=
                            TargetChunk::default().replace_in(*chunk as u32, &mut self.lost);
                    }
                }
                _ => {}
            }
        }

        let before = &self.connected & &moved;
        self.connected -= &moved;
        for connected in self.servers.values() {
            self.connected |= connected & &moved;
        }
        (before ^ (&self.connected & &moved)) | lost_or_found
    }

    /// The targets whose agents are connected to any server.
    pub fn connected(&self) -> &RoaringBitmap {
        &self.connected
    }

    /// The connected targets of each server that has some.
    pub fn by_server(&self) -> &BTreeMap<u64, RoaringBitmap> {
        &self.servers
    }

    /// The targets that the leader declared lost and that have not connected since.
    pub fn lost(&self) -> &RoaringBitmap {
        &self.lost
    }

    /// Replaces one chunk of a server's targets. Returns the targets that connected to it or
    /// disconnected.
    fn put(&mut self, server: u64, chunk: u32, connected: &TargetChunk) -> RoaringBitmap {
        let targets = self.servers.entry(server).or_default();
        let moved = connected.replace_in(chunk, targets);
        if targets.is_empty() {
            self.servers.remove(&server);
        }
        moved
    }
}
