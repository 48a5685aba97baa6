//! Forges that admins have registered, and how repository addresses are matched to them.

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};
use swell_values::ids::{ForgeName, SecretName};

use super::{PullRequest, Trigger};
use crate::{
    pipeline::{Address, ConsideredRef, Transport, considered_key},
    repository::CommitId,
    tables::{Key, ReadTables, Record, Table, TablesError, key},
};

/// Maximum number of forges. A delivery's signature is tried against the secret of every forge with
/// the same provider.
pub const FORGES_MAX: usize = 32;

/// The software that a forge runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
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
    /// All supported providers.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.as_array().expect("same length");

    /// The stable name, as used in the URL paths of hooks.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// A forge, or the part of a forge that belongs to one owner. Pipelines whose repositories are on
/// the forge build the pushes to those repositories.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forge {
    pub name: ForgeName,
    pub provider: Provider,
    /// URL of the forge's front page, such as `https://github.com`.
    pub url: String,
    /// The organization, group or project to which this registration is limited.
    pub owner: Option<String>,
    /// The host in the forge's ssh addresses, if it differs from the host of `url`.
    pub ssh_host: Option<String>,
    /// URL of the forge's API, if it differs from the provider's usual one.
    pub api_url: Option<String>,
    /// The secret that signs the forge's webhook deliveries. Without a secret, deliveries are
    /// refused.
    pub hook_secret: Option<SecretName>,
    /// The secret that holds the token for sending commit statuses. Without it, no statuses are
    /// sent.
    pub token_secret: Option<SecretName>,
}

impl Forge {
    /// The lowercase full name of the repository at `source`, such as `team/shop`. None if the
    /// repository is not on this forge.
    pub fn repository_at(&self, source: &str) -> Option<String> {
        let source: Address = source.to_lowercase().parse().ok()?;
        let root: Address = self.url.to_lowercase().parse().ok()?;
        let path = if source.transport() == Transport::Ssh {
            let (host, path) = source.host_and_path();
            let (own, _) = root.host_and_path();
            if !host.eq_ignore_ascii_case(self.ssh_host.as_deref().unwrap_or(own)) {
                return None;
            }
            path
        } else {
            if !source.is_below(&root) {
                return None;
            }
            let path = source.as_str().strip_prefix(root.as_str())?.trim_start_matches('/');
            if self.provider == Provider::BitbucketDc { path.strip_prefix("scm/")? } else { path }
        };

        let path = path.trim_matches('/');
        let name = path.strip_suffix(".git").unwrap_or(path);
        // Validate strictly: a developer chooses the source, and the name becomes part of a request
        // that carries the forge's token.
        let parts: Vec<&str> = name.split('/').collect();
        let is_name = (parts.len() == 2 || (parts.len() > 2 && self.provider == Provider::Gitlab))
            && parts.iter().all(|part| !matches!(*part, "" | "." | ".."));
        let is_owned = self
            .owner
            .as_ref()
            .is_none_or(|owner| name.starts_with(&format!("{}/", owner.to_lowercase())));
        (is_name && is_owned).then(|| name.to_owned())
    }

    /// The base URL of the forge's API.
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

/// An event at a forge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ForgeEvent {
    /// The forge tests the hook.
    Ping,
    /// Refs were created, moved or deleted. The list is empty if it is not known which refs.
    Push(Vec<PushedRef>),
    PullRequest(PullRequest),
    /// Comments, issues, reviews and any other event that moves no ref.
    Ignored,
}

/// A branch or tag that was created, moved or deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PushedRef {
    /// The ref's full name.
    pub git_ref: String,
    /// The ref's new commit. None if the ref was deleted or the forge does not report the commit.
    pub commit: Option<CommitId>,
    pub is_deleted: bool,
}

impl ForgeEvent {
    /// Whether this event may give the pipeline of `trigger` something new to consider.
    pub fn is_news<T: ReadTables>(
        &self,
        tables: &T,
        trigger: &Trigger,
    ) -> Result<bool, TablesError> {
        let refs = match self {
            Self::Ignored => return Ok(false),
            Self::Ping => return Ok(true),
            Self::PullRequest(pull_request) => {
                return Ok(trigger.settings.forks || !pull_request.is_of_fork);
            }
            Self::Push(refs) => refs,
        };

        for pushed in refs.iter().filter(|pushed| !crate::build::is_fork_ref(&pushed.git_ref)) {
            let considered: Option<ConsideredRef> =
                tables.get(&considered_key(&trigger.pipeline, &pushed.git_ref))?;
            if considered
                .map_or(!pushed.is_deleted, |considered| pushed.commit != Some(considered.commit))
            {
                return Ok(true);
            }
        }
        Ok(refs.is_empty())
    }
}
