//! The API's view of accessories, and the request that applies a definition.

use serde::{Deserialize, Serialize};
use swell_values::ids::{EnvironmentName, PipelineName, ReleaseId, SecretName, ServiceName};
use utoipa::ToSchema;

use super::DeploymentView;
use crate::open::Open;

/// The accessories of a pipeline.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct AccessoriesView {
    /// The accessories that run or should run, by environment and name.
    pub items: Vec<AccessoryView>,
}

/// A database or cache beside an application, in one environment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct AccessoryView {
    /// Name of the accessory in the pipeline file.
    pub name: String,
    /// Name of the image that it runs.
    pub image: Option<String>,
    /// How it relates to its definition.
    #[schema(value_type = AccessoryState)]
    pub state: Open<AccessoryState>,
    /// The keys and secrets that applying its definition would change.
    pub changes: Vec<String>,
    /// What waits for a person, in a sentence. Null if nothing does.
    pub notice: Option<String>,
    /// What to do about `notice`.
    pub hint: Option<String>,
    /// Its health and rollouts. Requests for logs, tasks, restarts, moves and undeploys take the
    /// `pipeline` of this deployment, such as `shop+db`.
    pub deployment: DeploymentView,
}

/// How an accessory relates to its definition in the application's release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AccessoryState {
    /// It runs as defined.
    Current,
    /// Its definition or one of its secrets has changed.
    Pending,
    /// A rollout starts or changes it.
    Applying,
    /// It is defined, and does not run.
    Stopped,
    /// It runs, and is no longer defined.
    Unused,
    /// It or its application is detached after a restore.
    Unknown,
}

/// An accessory to start, or to restart with its definition.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateAccessoryRollout {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pub pipeline: PipelineName,
    /// Name of the accessory in the pipeline file.
    #[schema(value_type = String)]
    pub name: ServiceName,
    /// Environment to change.
    #[schema(value_type = String)]
    pub environment: EnvironmentName,
    /// The pipeline's release that has the definition. Default: the one that the environment runs.
    #[schema(value_type = Option<String>)]
    pub release: Option<ReleaseId>,
    /// Applies a definition that is unchanged, or that was rolled back in another environment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Lets the accessory start empty although its data seems to be elsewhere.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_empty_data: bool,
    /// After a restore: allows a definition that may be older than the running one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_older: bool,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
    /// Goes ahead even if that discards a database file that an instance has written outside its
    /// data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_data_loss: bool,
}

/// A new password to store for an accessory that runs PostgreSQL. It has no `Debug`, so that no log
/// can show the password.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreatePasswordChange {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pub pipeline: PipelineName,
    /// Name of the accessory in the pipeline file.
    #[schema(value_type = String)]
    pub name: ServiceName,
    /// Environment to change.
    #[schema(value_type = String)]
    pub environment: EnvironmentName,
    /// The new password. Default: the one that is stored and not in use yet, or else a random one.
    pub password: Option<String>,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
}

/// A password that is stored, and that the database may not have yet.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PasswordChangeView {
    /// Id of the secret, such as `shop/db_password`.
    pub secret: String,
    /// Version to set in the database.
    pub version: u32,
    /// The newest other versions. After an interrupted change, the database may have one of them.
    pub other_versions: Vec<u32>,
    /// Ids of the other secrets that contain the password, and now have a version with the new one.
    pub containing: Vec<String>,
    /// Port on which the database listens.
    pub port: u16,
    /// Time to wait before the password is set, so that the warm release has made room.
    pub wait_ms: u64,
}

/// A password that has been set in the database of an accessory.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfirmPasswordChange {
    /// Name of the pipeline.
    #[schema(value_type = String)]
    pub pipeline: PipelineName,
    /// Name of the accessory in the pipeline file.
    #[schema(value_type = String)]
    pub name: ServiceName,
    /// Environment of the accessory.
    #[schema(value_type = String)]
    pub environment: EnvironmentName,
    /// Name of the secret.
    #[schema(value_type = String)]
    pub secret: SecretName,
    /// Version that the database has now. It must be the current one.
    pub version: u32,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
}
