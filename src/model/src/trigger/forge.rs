//! Forges that admins have registered, and the repositories at them. Knows nothing of their
//! payloads.

use serde::{Deserialize, Serialize};

use crate::{
    ids::{ForgeName, SecretName},
    pipeline::{Address, Transport},
    tables::{Key, Record, Table, key},
};

/// The most forges. A delivery is tried with the secret of each that has its provider.
pub const FORGES_MAX: usize = 32;

/// The program that a forge runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Provider {
    Github,
    Gitlab,
    Gitea,
    Forgejo,
    Gogs,
    BitbucketCloud,
    BitbucketDc,
}

impl Provider {
    /// All providers that are understood.
    pub const ALL: [Self; 7] = [
        Self::Github,
        Self::Gitlab,
        Self::Gitea,
        Self::Forgejo,
        Self::Gogs,
        Self::BitbucketCloud,
        Self::BitbucketDc,
    ];

    /// The stable name, as the paths of hooks have it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Github => "github",
            Self::Gitlab => "gitlab",
            Self::Gitea => "gitea",
            Self::Forgejo => "forgejo",
            Self::Gogs => "gogs",
            Self::BitbucketCloud => "bitbucket-cloud",
            Self::BitbucketDc => "bitbucket-dc",
        }
    }
}

/// A forge, or the part of one that belongs to an owner. Pipelines of its repositories follow their
/// pushes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forge {
    pub name: ForgeName,
    pub provider: Provider,
    /// Address of its front page, such as `https://github.com`.
    pub url: String,
    /// Organization, group or project to which it is limited.
    pub owner: Option<String>,
    /// Host in its addresses for ssh, unless that of `url`.
    pub ssh_host: Option<String>,
    /// Address of its API, unless the provider's usual one.
    pub api_url: Option<String>,
    /// The secret that signs its deliveries. Without one they are refused.
    pub hook_secret: Option<SecretName>,
    /// The secret with which commit statuses are sent. Without one none is.
    pub token_secret: Option<SecretName>,
}

impl Forge {
    /// The full name of the repository at `source` in lower case, such as `team/shop`. None if it
    /// is not at this forge.
    pub(crate) fn repository_at(&self, source: &str) -> Option<String> {
        let (source, root): (Address, Address) =
            (source.to_lowercase().parse().ok()?, self.url.to_lowercase().parse().ok()?);
        let path = if source.transport() == Transport::Ssh {
            let ((host, path), (own, _)) = (source.host_and_path(), root.host_and_path());
            host.eq_ignore_ascii_case(self.ssh_host.as_deref().unwrap_or(own)).then_some(path)?
        } else {
            let path = source
                .as_str()
                .strip_prefix(root.as_str())
                .filter(|_| source.is_below(&root))?
                .trim_start_matches('/');
            if self.provider == Provider::BitbucketDc { path.strip_prefix("scm/")? } else { path }
        };
        let path = path.trim_matches('/');
        let name = path.strip_suffix(".git").unwrap_or(path);
        // A developer writes the source, and it becomes part of a request with the forge's token.
        let parts: Vec<&str> = name.split('/').collect();
        let is_name = (parts.len() == 2 || (parts.len() > 2 && self.provider == Provider::Gitlab))
            && parts.iter().all(|part| !matches!(*part, "" | "." | ".."));
        let is_owned = self
            .owner
            .as_ref()
            .is_none_or(|owner| name.starts_with(&format!("{}/", owner.to_lowercase())));
        (is_name && is_owned).then(|| name.to_owned())
    }

    /// The address below which its API is.
    pub fn api(&self) -> String {
        let url = self.url.trim_end_matches('/');
        match (&self.api_url, self.provider) {
            (Some(given), _) => given.trim_end_matches('/').to_owned(),
            (_, Provider::Github) if url == "https://github.com" => {
                "https://api.github.com".to_owned()
            }
            (_, Provider::Github) => format!("{url}/api/v3"),
            (_, Provider::Gitlab) => format!("{url}/api/v4"),
            (_, Provider::Gitea | Provider::Forgejo | Provider::Gogs) => format!("{url}/api/v1"),
            (_, Provider::BitbucketCloud) => format!("{}/2.0", url.replacen("://", "://api.", 1)),
            (_, Provider::BitbucketDc) => format!("{url}/rest/api/latest"),
        }
    }
}

impl Record for Forge {
    const TABLE: Table = Table::Forges;

    fn key(&self) -> Key {
        key(self.name.as_str())
    }
}
