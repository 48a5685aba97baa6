//! The requests that change where instances run: scaling, moving data and relabeling. Each supports
//! a dry run, and responds with the instances that start and stop.

use super::lifecycle::{Change, Impact};
use crate::input::{At, Body};
use swell_api::fleet::{
    lifecycle::{DryRun, ImpactView},
    requests::RelabelTarget,
    services::{MoveInstance, ScaleServices},
};
use swell_records::{
    command::Action,
    fleet::FleetAction,
    placement::{DataMove, PlacementAction},
};
use swell_values::ids::{DeploymentId, EnvironmentName, TargetName};

/// Changes the number of instances of services, without a release or a bake. A number holds until
/// the number in the pipeline file changes.
#[utoipa::path(
    post, path = "/v1/environments/{name}/scale", operation_id = "scaleServices", tag = "environments",
    params(("name" = String, Path), DryRun), request_body = ScaleServices, responses((status = OK, body = ImpactView)),
)]
pub async fn scale(
    change: Change,
    At(environment): At<EnvironmentName>,
    Body(ScaleServices { pipeline, instances, why, allow_data_loss }): Body<ScaleServices>,
) -> Impact {
    let deployment = DeploymentId { pipeline, environment };
    let scale = PlacementAction::Scale { deployment, instances, why };
    change.make(Action::with_data_loss(scale, allow_data_loss)).await
}

/// Binds an instance with data to another target, once it has stopped or its target is lost or
/// removed. No data is copied or deleted.
#[utoipa::path(
    post, path = "/v1/environments/{name}/move", operation_id = "moveInstance", tag = "environments",
    params(("name" = String, Path), DryRun), request_body = MoveInstance, responses((status = OK, body = ImpactView)),
)]
pub async fn move_instance(
    change: Change,
    At(environment): At<EnvironmentName>,
    Body(MoveInstance { pipeline, service, from, to, data, why, allow_data_loss }): Body<
        MoveInstance,
    >,
) -> Impact {
    let deployment = DeploymentId { pipeline, environment };
    let request = DataMove { deployment, service, from, to, data, why };
    change.make(Action::with_data_loss(PlacementAction::Move(request), allow_data_loss)).await
}

/// Changes the labels of a target. Its agent keeps running, with the same settings and token.
#[utoipa::path(
    post, path = "/v1/targets/{name}/relabel", operation_id = "relabelTarget", tag = "fleet",
    params(("name" = String, Path), DryRun), request_body = RelabelTarget, responses((status = OK, body = ImpactView)),
)]
pub async fn relabel(
    change: Change,
    At(name): At<TargetName>,
    Body(RelabelTarget { labels, remove, allow_outage, allow_data_loss }): Body<RelabelTarget>,
) -> Impact {
    let removed = remove.into_iter().map(|label| (label, None));
    let set = labels.into_iter().map(|(label, value)| (label, Some(value)));
    let labels = removed.chain(set).collect();
    let relabel = FleetAction::Relabel { name, labels, allow_outage };
    change.make(Action::with_data_loss(relabel, allow_data_loss)).await
}
