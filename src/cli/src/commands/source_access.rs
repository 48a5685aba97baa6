//! The flags of `swell pipeline edit` for private repositories.

use std::path::{Path, PathBuf};

use crate::{
    failure::{Failure, Result, file_error},
    input::parse,
};
use swell_records::pipeline::GitLogin;

/// Access of a pipeline to private repositories.
#[derive(Debug, clap::Args)]
pub struct SourceAccessArgs {
    /// URL of a private repository, or of a group of repositories, that needs a login; applies to
    /// the source and to submodules
    #[arg(long, group = "edits", value_name = "URL", requires = "login_secret")]
    login: Option<String>,
    /// Name of the secret that holds the token, or the deploy key for ssh
    #[arg(long, value_name = "NAME", requires = "login")]
    login_secret: Option<String>,
    /// User name that goes with the token [default: oauth2]
    #[arg(long, value_name = "NAME", requires = "login")]
    login_user: Option<String>,
    /// File with the public keys of the ssh host, as printed by `ssh-keyscan`
    #[arg(long, value_name = "FILE", requires = "login")]
    host_keys: Option<PathBuf>,
    /// Remove the login for this URL
    #[arg(long, group = "edits", value_name = "URL")]
    pub logout: Option<String>,
    /// Hosted repositories that may be submodules, separated by commas; omit the value to clear the
    /// list
    #[arg(long, group = "edits", value_name = "NAMES", value_delimiter = ',', num_args = 0..=1)]
    pub submodule_repos: Option<Vec<String>>,
}

impl SourceAccessArgs {
    /// The login to add, as the API takes it.
    pub fn login(&self) -> Result<Option<GitLogin>> {
        let Some(address) = &self.login else { return Ok(None) };
        let host_keys =
            self.host_keys.as_deref().map(read_host_keys).transpose()?.unwrap_or_default();
        Ok(Some(GitLogin {
            address: address.clone(),
            secret: parse(self.login_secret.as_deref().unwrap_or_default())?,
            user: self.login_user.clone(),
            host_keys,
        }))
    }
}

/// Reads lines of the form `[HOST] TYPE BASE64`. Refuses a file with keys of several hosts, because
/// each of those hosts could then impersonate the intended one.
fn read_host_keys(path: &Path) -> Result<Vec<String>> {
    let text = std::fs::read_to_string(path).map_err(|error| file_error("read", path, &error))?;
    let wrong = || {
        Failure::usage(format!("{} does not hold the public keys of one host", path.display()))
            .hint("write it with `ssh-keyscan HOST`, and compare the keys with those that the host's operator publishes")
    };
    let mut keys = Vec::new();
    let mut first_host = None;
    for line in
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        keys.push(match line.split_whitespace().collect::<Vec<_>>()[..] {
            [kind, key, ..] if key.starts_with("AAAA") => format!("{kind} {key}"),
            [host, kind, key, ..]
                if key.starts_with("AAAA") && *first_host.get_or_insert(host) == host =>
            {
                format!("{kind} {key}")
            }
            _ => return Err(wrong()),
        });
    }
    Ok(keys)
}
