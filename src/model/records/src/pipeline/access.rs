//! The private repositories that a pipeline's checkouts may read. Logins refer to secrets by name;
//! the secrets' scopes are checked elsewhere.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest,
    ids::{PipelineName, RepositoryName, SecretName},
    secret::SecretValue,
};

use super::Address;
use crate::secret::Purpose;

/// A deploy key or token for the repositories at and below an address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GitLogin {
    pub address: String,
    /// The secret that holds the token, or the private key for ssh.
    pub secret: SecretName,
    /// The user name that goes with a token.
    #[serde(default)]
    pub user: Option<String>,
    /// Public keys of an ssh host, each as `TYPE BASE64`.
    #[serde(default)]
    pub host_keys: Vec<String>,
}

/// Logins with the values of their secrets.
pub type OpenLogins = Vec<(GitLogin, SecretValue)>;

/// A pipeline's access to repositories, beyond what the operator grants to all pipelines.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceAccess {
    /// At most one login per address, sorted by address.
    pub logins: Vec<GitLogin>,
    /// Hosted repositories that the pipeline may use as submodules, and that its runners may
    /// therefore read.
    pub submodule_repositories: BTreeSet<RepositoryName>,
}

/// The remote addresses that may be fetched with what the site has set up for all pipelines: the
/// credentials and roots in the files of servers and runners.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AllowedSources {
    #[default]
    All,
    /// Only these addresses, and those below them.
    Below(BTreeSet<String>),
}

impl AllowedSources {
    /// Whether there is no limit.
    pub fn is_all(&self) -> bool {
        *self == Self::All
    }

    /// Whether the repository or image at `address` is allowed. Only whole path segments match.
    pub fn contains(&self, address: &str) -> bool {
        let Self::Below(prefixes) = self else { return true };
        let address = address.trim_start_matches("file://");
        let is_below = |prefix: &String| {
            let Some(rest) = address.strip_prefix(prefix.trim_start_matches("file://")) else {
                return false;
            };
            rest.is_empty() || rest.starts_with('/') || prefix.ends_with(['/', ':'])
        };
        prefixes.iter().any(is_below) && !address.split('/').any(|part| part == "..")
    }
}

/// A change of [`SourceAccess`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceAccessEdit {
    /// A login to add. It replaces any login with the same address.
    pub login: Option<GitLogin>,
    /// Address whose login is removed.
    pub logout: Option<String>,
    pub submodule_repositories: Option<BTreeSet<RepositoryName>>,
}

impl GitLogin {
    /// The purpose that the scope of the login's secret must allow.
    pub fn purpose(&self, pipeline: &PipelineName) -> Purpose {
        let host = self
            .address
            .parse::<Address>()
            .map(|address| address.host().to_owned())
            .unwrap_or_default();
        Purpose::Login { pipeline: pipeline.clone(), host }
    }
}

impl SourceAccess {
    /// The login whose address is the longest prefix of `url`.
    pub fn login_for(&self, url: &str) -> Option<&GitLogin> {
        let url: Address = url.parse().ok()?;
        self.logins.iter().rfind(|login| {
            login.address.parse::<Address>().is_ok_and(|prefix| url.is_below(&prefix))
        })
    }

    /// A description of the access for events. Any change of the access changes the text.
    pub fn summary(&self) -> String {
        let login = |login: &GitLogin| match &login.user {
            Some(user) => format!("{} as {user} with {}", login.address, login.secret),
            None if login.host_keys.is_empty() => {
                format!("{} with {}", login.address, login.secret)
            }
            None => {
                let keys = Digest::of(login.host_keys.concat().as_bytes()).hex();
                format!("{} with {} (host keys {})", login.address, login.secret, &keys[..12])
            }
        };
        let repositories =
            self.submodule_repositories.iter().map(|name| format!("repository/{name}"));
        self.logins.iter().map(login).chain(repositories).collect::<Vec<_>>().join(", ")
    }
}
