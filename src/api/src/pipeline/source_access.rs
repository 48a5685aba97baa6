//! The API's views of a pipeline's access to private repositories.

use serde::{Deserialize, Serialize};
use swell_records::pipeline::GitLogin;
use utoipa::ToSchema;

/// Deploy key or token for private repositories.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GitLoginView {
    /// Address of a repository, or of a group of them.
    pub address: String,
    /// Name of the secret that holds the token, or the private key for ssh. The secret's scope must
    /// include the pipeline and the host.
    pub secret: String,
    /// User name that goes with a token. Default: `oauth2`.
    pub user: Option<String>,
    /// Public keys of an ssh host, such as `ssh-ed25519 AAAA…`.
    #[serde(default)]
    pub host_keys: Vec<String>,
}

impl From<GitLogin> for GitLoginView {
    fn from(GitLogin { address, secret, user, host_keys }: GitLogin) -> Self {
        Self { address, secret: secret.to_string(), user, host_keys }
    }
}
