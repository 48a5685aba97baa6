//! Encodes the map of the fleet.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use roaring::RoaringBitmap;
use swell_api::fleet::map::{FleetLayoutView, FleetMapView, MapChunkView, ZoneView};
use swell_rules::fleet::map::FleetMap;
use swell_values::digest::Digest;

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

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::STANDARD};

    use super::encoded;

    #[test]
    fn indexes_are_distances_in_leb128() {
        // 624,485 is the usual example of LEB128.
        assert_eq!(encoded(&[3, 4, 624_489].into()), STANDARD.encode([3, 1, 0xe5, 0x8e, 0x26]));
    }
}
