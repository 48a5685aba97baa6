//! Builds a map of the whole fleet with one byte for each target. Reads a few records for each
//! 1,024 targets.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{
        ObservedTargets, TargetAttributes, Zone,
        chunk::{CHUNK_TARGETS, TargetChunk},
        connected,
    },
    health::TargetHealth,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_values::ids::{PipelineName, ReleaseId};

/// The maximum number of releases that a map distinguishes. All other releases share the next
/// higher number.
const RELEASES_MAX: usize = 30;

/// The number of low bits of a cell that hold the state. The higher bits hold the release.
const STATE_BITS: u8 = 3;

/// The state of a target on the map. If several states apply, the one declared last is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CellState {
    /// The target runs nothing, or does not run the map's pipeline. The value 0 means that no
    /// target has this index.
    Idle = 1,
    Healthy,
    Starting,
    Unhealthy,
    Unreachable,
    Cordoned,
}

impl From<TargetHealth> for CellState {
    fn from(health: TargetHealth) -> Self {
        match health {
            TargetHealth::Healthy => Self::Healthy,
            TargetHealth::Starting => Self::Starting,
            TargetHealth::Unhealthy => Self::Unhealthy,
            TargetHealth::Unreachable => Self::Unreachable,
        }
    }
}

/// The zone and state of every target.
#[derive(Debug, Default, PartialEq)]
pub struct FleetMap {
    pub zones: BTreeMap<Zone, RoaringBitmap>,
    /// The newest releases that targets report, newest first. Empty on a map of all pipelines.
    pub releases: Vec<ReleaseId>,
    /// One byte for each target, by the number of the chunk. The low bits hold the state, and the
    /// high bits hold the index in `releases` plus 1.
    pub chunks: BTreeMap<u32, Vec<u8>>,
}

impl FleetMap {
    /// Reads the map of one pipeline, or of all. With `only`, which is sorted, a map of all
    /// pipelines leaves the others out.
    pub fn of<T: ReadTables>(
        tables: &T,
        pipeline: Option<&PipelineName>,
        only: Option<&[PipelineName]>,
    ) -> Result<Self, TablesError> {
        let mut map = Self::default();
        let connected = connected(tables)?;
        let mut reached: Vec<(ReleaseId, u32, TargetChunk)> = Vec::new();
        for attributes in tables.scan::<TargetAttributes>(&Scan::all(), SCAN_RECORDS_MAX)? {
            let chunk = attributes.chunk;
            let all = attributes.zones.targets();
            for (zone, targets) in attributes.zones.iter() {
                *map.zones.entry(zone.clone()).or_default() |= targets.bitmap(chunk);
            }

            let connected = TargetChunk::of(&connected, chunk);
            let mut by_health: BTreeMap<TargetHealth, TargetChunk> = BTreeMap::new();
            let add = |observed: ObservedTargets| {
                if only.is_some_and(|only| only.binary_search(&observed.pipeline).is_err()) {
                    return;
                }

                let running = (observed.releases.targets() - observed.releases.with(&None)) & all;
                for (health, targets) in TargetHealth::split(&observed, running, connected) {
                    *by_health.entry(health).or_default() |= targets;
                }
                if pipeline.is_some() {
                    reached.extend(observed.releases.iter().filter_map(|(release, targets)| {
                        Some((release.clone()?, chunk, *targets & all))
                    }));
                }
            };

            match pipeline {
                Some(pipeline) => {
                    tables.for_each(Scan::prefix(key(chunk).then(pipeline.as_str())), add)?
                }
                None => {
                    tables.for_each(Scan::prefix(key(chunk)), add)?;
                    by_health.insert(TargetHealth::Unreachable, all - connected);
                }
            }

            let healths = by_health.into_iter().map(|(health, targets)| (health.into(), targets));
            let layers = [(CellState::Idle, all)]
                .into_iter()
                .chain(healths)
                .chain([(CellState::Cordoned, attributes.cordoned)]);
            let mut cells = vec![0; CHUNK_TARGETS as usize];
            for (state, targets) in layers {
                for place in targets.bitmap(0).iter() {
                    cells[place as usize] = state as u8;
                }
            }
            map.chunks.insert(chunk, cells);
        }
        map.add_releases(&reached);
        Ok(map)
    }

    fn add_releases(&mut self, reached: &[(ReleaseId, u32, TargetChunk)]) {
        let all: BTreeSet<&ReleaseId> = reached.iter().map(|(release, ..)| release).collect();
        self.releases = all.into_iter().rev().take(RELEASES_MAX).cloned().collect();
        for (release, chunk, targets) in reached {
            let number =
                self.releases.iter().position(|known| known == release).unwrap_or(RELEASES_MAX)
                    as u8
                    + 1;
            let Some(cells) = self.chunks.get_mut(chunk) else { continue };
            for place in targets.bitmap(0) {
                // A target in several environments shows its newest release.
                let cell = &mut cells[place as usize];
                let shown = *cell >> STATE_BITS;
                if shown == 0 || number < shown {
                    *cell = (*cell % (1 << STATE_BITS)) | (number << STATE_BITS);
                }
            }
        }
    }
}
