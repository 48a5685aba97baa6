//! The API's views of the whole fleet, compact enough to be requested every second.

use serde::{Deserialize, Serialize};
use swell_values::ids::PipelineName;
use utoipa::{IntoParams, ToSchema};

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
