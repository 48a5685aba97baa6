//! The API's views of the whole fleet, small enough to be asked for every second.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use swell_model::{digest::Digest, fleet::map::FleetMap};

/// The zone of every target.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FleetLayoutView {
    /// Changes whenever the layout does.
    pub tag: String,
    /// Zones by region and name.
    pub zones: Vec<ZoneView>,
}

/// The targets of one zone.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ZoneView {
    /// Name of the region.
    pub region: String,
    /// Name of the zone.
    pub zone: String,
    /// Number of its targets.
    pub count: u64,
    /// Their indexes in ascending order, each as its distance from the one before, in unsigned
    /// LEB128 and then base64.
    pub targets: String,
}

/// The state of every target.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FleetMapView {
    /// `tag` of the present layout.
    pub layout: String,
    /// The newest 30 releases that targets report, newest first. Empty without `pipeline`.
    pub releases: Vec<String>,
    /// The chunks whose tags were not among the known ones.
    pub chunks: Vec<MapChunkView>,
}

/// The state of the 1,024 targets from the index `number` × 1,024 on.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MapChunkView {
    /// Number of the chunk, from 0.
    pub number: u32,
    /// Changes whenever `cells` does.
    pub tag: String,
    /// One byte for each target, in base64. The low three bits: 0 no such target, 1 idle, 2
    /// healthy, 3 starting, 4 unhealthy, 5 unreachable, 6 cordoned. The high five: 0 no release, 31
    /// another one, or else 1 plus the place in `releases`.
    pub cells: String,
}

/// The layout, and the map with all of its chunks.
pub fn views(map: FleetMap) -> (FleetLayoutView, FleetMapView) {
    let zones: Vec<ZoneView> = (map.zones.into_iter())
        .map(|(zone, targets)| ZoneView {
            region: zone.region,
            zone: zone.name,
            count: targets.len(),
            targets: encoded(&targets),
        })
        .collect();
    let layout = tag(&serde_json::to_vec(&zones).unwrap_or_default());
    let chunk = |(number, cells): (u32, Vec<u8>)| MapChunkView {
        number,
        tag: tag(&[&number.to_le_bytes(), cells.as_slice()].concat()),
        cells: STANDARD.encode(cells),
    };
    let (releases, chunks) = (
        map.releases.iter().map(ToString::to_string).collect(),
        map.chunks.into_iter().map(chunk).collect(),
    );
    (FleetLayoutView { tag: layout.clone(), zones }, FleetMapView { layout, releases, chunks })
}

fn tag(bytes: &[u8]) -> String {
    Digest::of(bytes).hex().chars().take(10).collect()
}

fn encoded(targets: &RoaringBitmap) -> String {
    let (mut bytes, mut before) = (Vec::new(), 0);
    for target in targets {
        let mut distance = target - std::mem::replace(&mut before, target);
        while distance >= 0x80 {
            bytes.push(distance as u8 | 0x80);
            distance >>= 7;
        }
        bytes.push(distance as u8);
    }
    STANDARD.encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_are_distances_in_leb128() {
        // 624,485 is the usual example of LEB128.
        assert_eq!(encoded(&[3, 4, 624_489].into()), STANDARD.encode([3, 1, 0xe5, 0x8e, 0x26]));
    }
}
