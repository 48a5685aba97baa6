//! The API's view of what the caller may do.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::ids::{EnvironmentName, PipelineName, TeamName};
use utoipa::{IntoParams, ToSchema};

/// The caller's permissions on one resource.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct PermissionsView {
    /// Names of the permissions that the caller has, such as `deploy`.
    pub allowed: Vec<String>,
    /// For each other permission, a sentence that says who has it.
    pub refused: BTreeMap<String, String>,
}

/// The resource that permissions are asked for. Without parameters, it is the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PermissionQuery {
    /// Name of a team.
    #[param(value_type = Option<String>)]
    pub team: Option<TeamName>,
    /// Name of a pipeline.
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// With `pipeline`, asks about its deployment in this environment.
    #[param(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
}
