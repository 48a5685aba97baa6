//! The commands of a restore, and a person's answers to the questions of a first deploy.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::ids::{DeploymentId, GatewayId};
use utoipa::ToSchema;

use super::{Inventory, Sighting};

/// Actions that reconcile a restored state with the fleet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RestoreAction {
    /// Detaches every deployment, ends their open work, and disconnects every target. Emits
    /// `environment.pipeline-detached`. Applied before the restored server first starts.
    Begin,
    /// Deletes some of the reports of the restored state. Repeated after `Begin` until none is
    /// left.
    ForgetReports,
    /// Records a target's inventory, once for each restore. Emits `environment.pipeline-detached`
    /// for deployments that the state did not know. Proposed by the agent's session.
    SurveyTarget { target: u32, inventory: Inventory },
    /// Records deployments that a gateway routes to, with the same event. The last command for a
    /// gateway names it as `finished`. Proposed by the gateway's session.
    SurveyGateway { sightings: BTreeMap<DeploymentId, Sighting>, finished: Option<GatewayId> },
    /// Attaches a deployment, unless the fleet differs from the state. Emits
    /// `environment.pipeline-attached`. Proposed by the leader.
    Attach { deployment: DeploymentId },
    /// Accepts sign-ins again, and the tokens that `Begin` suspended. Emits
    /// `cluster.access-resumed`, unless access was not suspended.
    ResumeAccess,
}

/// Whether the first deploy after a restore runs its `before` task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MigrationChoice {
    Run,
    /// The migration ran before the restore, and is recorded as done.
    Skip,
}

/// What a person allows the first deploy after a restore to do. Other deploys ignore it, except
/// for the first one that has a migration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Consent {
    pub migration: Option<MigrationChoice>,
    /// Whether a service with data may start although it is not known where its data is.
    pub allows_empty_data: bool,
    /// Whether the release may be older than one that the fleet runs.
    pub allows_older: bool,
}
