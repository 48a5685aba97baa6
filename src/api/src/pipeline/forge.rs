//! The API's views of forges, and of the webhooks that they deliver.

use serde::{Deserialize, Serialize};
use swell_records::trigger::{Forge, ForgeEvent, Provider};
use swell_values::ids::{ForgeName, PipelineName, SecretName};
use utoipa::ToSchema;

use crate::open::Open;

/// A forge, or the part of a forge that belongs to one owner. The forge sends its webhooks to
/// `/hooks/PROVIDER`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForgeView {
    /// Name of the forge.
    #[schema(value_type = String)]
    pub name: ForgeName,
    /// Software that the forge runs.
    #[schema(value_type = String)]
    #[serde(deserialize_with = "provider")]
    pub provider: Provider,
    /// URL of the forge's front page, such as `https://github.com`.
    pub url: String,
    /// Organization, group or project to which this entry is limited.
    pub owner: Option<String>,
    /// Host name in the forge's ssh addresses. Default: the host of `url`.
    pub ssh_host: Option<String>,
    /// URL of the forge's API. Default: the provider's usual one.
    pub api_url: Option<String>,
    /// Name of the secret that signs the forge's webhook deliveries. Without it, deliveries are
    /// refused.
    #[schema(value_type = Option<String>)]
    pub hook_secret: Option<SecretName>,
    /// Name of the secret with which commit statuses are sent: a token, or `USER:PASSWORD`.
    #[schema(value_type = Option<String>)]
    pub token_secret: Option<SecretName>,
}

/// Accepts only a string. serde alone would also accept `{"gitea": null}`.
fn provider<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Provider, D::Error> {
    Provider::deserialize(serde::de::value::StringDeserializer::new(String::deserialize(from)?))
}

impl From<Forge> for ForgeView {
    fn from(
        Forge { name, provider, url, owner, ssh_host, api_url, hook_secret, token_secret }: Forge,
    ) -> Self {
        Self { name, provider, url, owner, ssh_host, api_url, hook_secret, token_secret }
    }
}

/// A [`ForgeView`] as clients read it. That type is also a request, so it refuses the providers and
/// fields that only a newer server knows.
#[derive(Debug, Clone, Deserialize)]
pub struct ForgeSummary {
    pub name: String,
    pub provider: Open<Provider>,
    pub url: String,
    pub owner: Option<String>,
    pub hook_secret: Option<String>,
    pub token_secret: Option<String>,
}

/// The response to a webhook, which the forge shows in its list of deliveries.
#[derive(Debug, Serialize)]
pub struct DeliveryView {
    pub repository: Option<String>,
    pub event: ForgeEvent,
    /// The pipelines that the delivery concerns.
    pub pipelines: Vec<PipelineName>,
}
