//! Builds the view of one service's health.

use swell_api::fleet::services::{ServiceHealthView, shortfall_why};
use swell_records::{
    rollout::{Deployment, SAMPLE_NAMES_MAX},
    tables::{ReadTables, TablesError},
};
use swell_rules::{monitoring::health::ServiceHealth, workload::placement::data_targets};
use swell_values::ids::ServiceName;

use crate::targets::target_set;

/// The view of the service `name` of `deployment`.
pub fn service_health_view<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    name: &ServiceName,
    health: &ServiceHealth,
) -> Result<ServiceHealthView, TablesError> {
    let data = if health.has_data { data_targets(tables, deployment, name)? } else { None };
    let data = data.map(|data| target_set(tables, &data, SAMPLE_NAMES_MAX));
    let shortfall = health.shortfall.as_ref();
    Ok(ServiceHealthView {
        name: name.to_string(),
        wanted: health.wanted,
        placed: health.placed,
        serving: health.serving,
        starting: health.starting,
        unknown: health.unknown,
        scaled: health.is_scaled,
        changing_from: health.count_change.map(|change| change.from),
        changing_to: health.count_change.map(|change| change.to),
        targets: target_set(tables, &health.targets, SAMPLE_NAMES_MAX)?,
        data: data.transpose()?,
        shortfall: shortfall.map(shortfall_why),
    })
}
