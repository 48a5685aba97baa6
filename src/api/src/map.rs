//! The API's views of the whole fleet, compact enough to be requested every second.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use swell_model::{digest::Digest, fleet::map::FleetMap, ids::PipelineName};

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
    /// Number of targets in the zone.
    pub count: u64,
    /// Indexes of the zone's targets in ascending order. Each is stored as its difference from the
    /// previous one, in unsigned LEB128. The bytes are then encoded in base64.
    pub targets: String,
}

/// The state of every target.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FleetMapView {
    /// `tag` of the current layout.
    pub layout: String,
    /// The newest 30 releases that targets report, newest first. Empty unless the request names a
    /// `pipeline`.
    pub releases: Vec<String>,
    /// The chunks whose tags the client did not list as known.
    pub chunks: Vec<MapChunkView>,
}

/// The state of 1,024 targets, starting at the index `number` × 1,024.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MapChunkView {
    /// Number of the chunk, from 0.
    pub number: u32,
    /// Changes whenever `cells` does.
    pub tag: String,
    /// One byte for each target, in base64.
    ///
    /// The low three bits are the state: 0 no such target, 1 idle, 2 healthy, 3 starting, 4
    /// unhealthy, 5 unreachable, 6 cordoned.
    ///
    /// The high five bits are the release: 0 means none, 31 means one that is not in `releases`,
    /// and any other value is 1 plus the index in `releases`.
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
    let releases = map.releases.iter().map(ToString::to_string).collect();
    let chunks = map.chunks.into_iter().map(chunk).collect();
    (FleetLayoutView { tag: layout.clone(), zones }, FleetMapView { layout, releases, chunks })
}

fn tag(bytes: &[u8]) -> String {
    Digest::of(bytes).hex().chars().take(10).collect()
}

fn encoded(targets: &RoaringBitmap) -> String {
    let mut bytes = Vec::new();
    let mut before = 0;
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

/// Options of the fleet map.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct MapQuery {
    /// Shows the health and the release of this pipeline. Default: the worst health of all
    /// pipelines.
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Tags of the chunks that the client has, separated by dots. These chunks are left out.
    pub known: Option<String>,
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
