//! Bounds the images that the cluster keeps because of one team: those that servers pulled for its
//! pipelines, and those that it imported.

use std::collections::BTreeMap;

use swell_records::{
    image::StoredImage,
    tables::{ReadTables, Scan, TablesError},
};
use swell_values::{ids::TeamName, units::ByteSize};

/// The number of images at which a team gets no further one.
pub const TEAM_IMAGES_MAX: usize = 500;
/// The stored size at which a team gets no further image. A layer counts once.
pub const TEAM_BYTES_MAX: ByteSize = ByteSize(50 << 30);

/// Whether `team` may not add an image. Reads every image.
pub(super) fn is_reached<T: ReadTables>(tables: &T, team: &TeamName) -> Result<bool, TablesError> {
    let mut images = 0;
    let mut sizes = BTreeMap::new();
    tables.for_each(Scan::all(), |stored: StoredImage| {
        let is_imported = stored.teams.is_some_and(|teams| teams.contains(team));
        if is_imported || stored.pulled_for.as_ref() == Some(team) {
            images += 1;
            sizes.extend(stored.image.layers.iter().map(|layer| (layer.digest, layer.size)));
        }
    })?;
    let bytes = sizes.into_values().fold(0, u64::saturating_add);
    Ok(images >= TEAM_IMAGES_MAX || bytes >= TEAM_BYTES_MAX.0)
}
