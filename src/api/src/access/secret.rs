//! The API's views of secrets. They never include the values.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use swell_records::{
    event::{DataKey, Event, EventKind},
    secret::Scope,
};
use swell_values::ids::{EnvironmentName, PipelineName, SecretName};
use utoipa::{IntoParams, ToSchema};

/// Allowed uses of a value.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SecretScope {
    /// Pipelines that may use the secret.
    #[schema(value_type = Vec<String>)]
    pub pipelines: Vec<PipelineName>,
    /// Branches that builds and services must come from. A trailing `*` matches any suffix.
    /// Default: any branch.
    pub branches: Vec<String>,
    /// Whether the phases of builds may use the secret.
    pub builds: bool,
    /// Whether services may use the secret.
    pub services: bool,
    /// Whether the secret may be used to verify webhook deliveries.
    pub webhooks: bool,
    /// Hosts that the secret may be used to log in to. Include the port if the address has one.
    pub hosts: Vec<String>,
}

impl From<SecretScope> for Scope {
    fn from(
        SecretScope { pipelines, branches, builds, services, webhooks, hosts }: SecretScope,
    ) -> Self {
        let branches = BTreeSet::from_iter(branches);
        let hosts = BTreeSet::from_iter(hosts);
        Self {
            pipelines: BTreeSet::from_iter(pipelines),
            branches,
            builds,
            services,
            webhooks,
            hosts,
        }
    }
}

impl From<Scope> for SecretScope {
    fn from(Scope { pipelines, branches, builds, services, webhooks, hosts }: Scope) -> Self {
        let branches = Vec::from_iter(branches);
        let hosts = Vec::from_iter(hosts);
        Self { pipelines: Vec::from_iter(pipelines), branches, builds, services, webhooks, hosts }
    }
}

/// Named secret, without its values.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SecretView {
    /// Name by which pipelines refer to the secret.
    pub name: String,
    /// Pipeline that the secret belongs to. Null for a shared secret.
    pub pipeline: Option<String>,
    /// The general value, and the values that override it in specific environments.
    pub entries: Vec<SecretEntryView>,
    /// Releases that run with the secret, in the order in which to rotate it. Null in lists.
    pub usages: Option<Vec<SecretUsageView>>,
}

impl SecretView {
    /// The name that no other secret has: `PIPELINE/NAME`, or `NAME` for a shared secret.
    pub fn id(&self) -> String {
        match &self.pipeline {
            Some(pipeline) => format!("{pipeline}/{}", self.name),
            None => self.name.clone(),
        }
    }
}

/// Versions of a secret for one environment, or for all.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SecretEntryView {
    /// Environment whose services get this value. Null for the general value.
    pub environment: Option<String>,
    #[serde(deserialize_with = "crate::tolerant::read::<SecretScope, _, _>")]
    pub scope: SecretScope,
    /// The versions, newest first. Lists include only the current one.
    pub versions: Vec<SecretVersionView>,
}

/// One version of a secret. Its value never changes.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SecretVersionView {
    /// Version number within the secret.
    pub number: u32,
    /// Location of the value in Vault. Null if the cluster stores the value.
    pub vault: Option<String>,
    /// Principal that set the value.
    pub by: String,
    /// Time at which the version was created.
    pub created_at: u64,
    /// Time at which the version was revoked.
    pub revoked_at: Option<u64>,
}

/// Release that runs with a secret.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SecretUsageView {
    /// Name of the pipeline.
    pub pipeline: String,
    /// Environment that runs the release.
    pub environment: String,
    /// Id of the release.
    pub release: String,
    /// Version of the secret that the release pins in this environment. Null if the release still
    /// pins another secret of the same name.
    pub version: Option<u32>,
    /// Whether a reconfiguration would bring a newer version, even if it changed no setting.
    pub outdated: bool,
    /// Whether the release cannot get the current version, because its accessory has another
    /// password.
    #[serde(default)]
    pub held: bool,
}

/// The sentence for an event about a version of a secret.
pub fn secret_sentence(event: &Event) -> Option<String> {
    let data = |key| event.data.get(&key).map_or("", String::as_str);
    let version = data(DataKey::Version);
    let release = data(DataKey::Release);
    let sentence = match event.kind {
        EventKind::SecretVersionAdded | EventKind::SecretVersionRevoked => {
            format!("version {version}")
        }
        EventKind::SecretRead => format!("version {version} for {}", data(DataKey::Purpose)),
        EventKind::SecretGranted => {
            format!("version {version} for {release} in {}", data(DataKey::Environment))
        }
        EventKind::RolloutSecretReplaced => {
            format!(
                "the version of secret `{}` that {release} pins is revoked",
                data(DataKey::Secret)
            )
        }
        _ => return None,
    };
    Some(sentence + &event.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default())
}

/// A new version of a secret, a new scope, or both. Give at most one of `value`, `value_base64` and
/// `vault`.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetSecret {
    /// Name of the secret.
    #[schema(value_type = String)]
    pub name: SecretName,
    /// Pipeline that the secret belongs to. Default: none, which means the shared secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Environment whose services get this value instead of the general one.
    #[schema(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// Value as text, at most 64 KiB.
    pub value: Option<String>,
    /// Binary value in base64, at most 64 KiB when decoded.
    pub value_base64: Option<String>,
    /// Location in Vault, such as `secret/data/shop#password`. The secret refers to the version
    /// that is current there now.
    pub vault: Option<String>,
    /// Replaces the whole scope. By default the scope stays unchanged.
    #[serde(default, deserialize_with = "scope_object")]
    pub scope: Option<SecretScope>,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
}

/// Version to reveal.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RevealSecret {
    /// Pipeline that the secret belongs to. Default: none, which means the shared secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Environment whose current version is revealed.
    #[schema(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// Number of the version. Default: the current one.
    pub version: Option<u32>,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
}

/// Value of a secret.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct RevealedSecretView {
    /// Number of the version.
    pub version: u32,
    /// Bytes of the value, in base64.
    pub value_base64: String,
}

/// Version to revoke.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeSecretVersion {
    /// Pipeline that the secret belongs to. Default: none, which means the shared secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Number of the version.
    pub version: u32,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
}

/// Chooses among the secrets of one name.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SecretOwner {
    /// Pipeline that the secret belongs to. Default: none, which means the shared secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
}

/// Filters of a list of secrets.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SecretFilter {
    /// Returns only secrets of this name.
    #[param(value_type = Option<String>)]
    pub name: Option<SecretName>,
    /// Returns only secrets that belong to this pipeline, or are shared with it.
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Number of items, 1 to 500. Default: 50.
    pub limit: Option<usize>,
    /// The `next` value of the previous page.
    pub cursor: Option<String>,
}

/// Extent of a removal.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RemoveSecret {
    /// Pipeline that the secret belongs to. Default: none, which means the shared secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Removes only the value of this environment.
    #[param(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// Removes the secret even if running releases use it.
    pub force: Option<bool>,
}

/// Accepts only an object or null. serde alone would also accept a list for a struct.
fn scope_object<'de, D: serde::Deserializer<'de>>(
    from: D,
) -> Result<Option<SecretScope>, D::Error> {
    let fields = Option::<Map<String, Value>>::deserialize(from)?;
    let scope = fields.map(|fields| serde_json::from_value(fields.into()));
    scope.transpose().map_err(serde::de::Error::custom)
}
