//! The requests that change where instances run: scaling, moving data and relabeling. Each supports
//! a dry run, and responds with the instances that start and stop.

use std::collections::BTreeMap;

use serde::Deserialize;
use utoipa::ToSchema;

use super::lifecycle::{Change, DryRun, Impact};
use crate::input::{At, Body};
use swell_api::lifecycle::ImpactView;
use swell_model::{
    command::FleetAction,
    ids::{DeploymentId, EnvironmentName, PipelineName, ServiceName, TargetName},
    placement::{DataMove, MovedData, PlacementAction},
};

/// New numbers of instances.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScaleServices {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pipeline: PipelineName,
    /// Number of instances by name of the service, each from 1 to 1000.
    #[schema(value_type = BTreeMap<String, u32>)]
    instances: BTreeMap<ServiceName, u32>,
    /// Reason, recorded in the event log.
    why: Option<String>,
}

/// Changes the number of instances of services, without a release or a bake. A number holds until
/// the number in the pipeline file changes.
#[utoipa::path(
    post, path = "/v1/environments/{name}/scale", operation_id = "scaleServices", tag = "environments",
    params(("name" = String, Path), DryRun), request_body = ScaleServices, responses((status = OK, body = ImpactView)),
)]
pub async fn scale(
    change: Change,
    At(environment): At<EnvironmentName>,
    Body(ScaleServices { pipeline, instances, why }): Body<ScaleServices>,
) -> Impact {
    let deployment = DeploymentId { pipeline, environment };
    change.make(PlacementAction::Scale { deployment, instances, why }.into()).await
}

/// An instance with data to bind to another target.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveInstance {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pipeline: PipelineName,
    /// Name of the service.
    #[schema(value_type = String)]
    service: ServiceName,
    /// The instance's present target. Needed only if several instances could be meant.
    #[schema(value_type = Option<String>)]
    from: Option<TargetName>,
    /// The instance's new target.
    #[schema(value_type = String)]
    to: TargetName,
    /// What the instance finds on its new target.
    data: MovedData,
    /// Reason, recorded in the event log.
    why: Option<String>,
}

/// Binds an instance with data to another target, once it has stopped or its target is removed. No
/// data is copied or deleted.
#[utoipa::path(
    post, path = "/v1/environments/{name}/move", operation_id = "moveInstance", tag = "environments",
    params(("name" = String, Path), DryRun), request_body = MoveInstance, responses((status = OK, body = ImpactView)),
)]
pub async fn move_instance(
    change: Change,
    At(environment): At<EnvironmentName>,
    Body(MoveInstance { pipeline, service, from, to, data, why }): Body<MoveInstance>,
) -> Impact {
    let deployment = DeploymentId { pipeline, environment };
    let request = DataMove { deployment, service, from, to, data, why };
    change.make(PlacementAction::Move(request).into()).await
}

/// Changes to the labels of a target. Labels that are not named stay.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RelabelTarget {
    /// Labels to add or replace.
    #[serde(default)]
    labels: BTreeMap<String, String>,
    /// Names of labels to remove.
    #[serde(default)]
    remove: Vec<String>,
    /// Changes the labels even if a service goes down, or an instance with data stops.
    #[serde(default)]
    allow_outage: bool,
}

/// Changes the labels of a target. Its agent keeps running, with the same settings and token.
#[utoipa::path(
    post, path = "/v1/targets/{name}/relabel", operation_id = "relabelTarget", tag = "fleet",
    params(("name" = String, Path), DryRun), request_body = RelabelTarget, responses((status = OK, body = ImpactView)),
)]
pub async fn relabel(
    change: Change,
    At(name): At<TargetName>,
    Body(RelabelTarget { labels, remove, allow_outage }): Body<RelabelTarget>,
) -> Impact {
    let removed = remove.into_iter().map(|label| (label, None));
    let set = labels.into_iter().map(|(label, value)| (label, Some(value)));
    let labels = removed.chain(set).collect();
    change.make(FleetAction::Relabel { name, labels, allow_outage }.into()).await
}
