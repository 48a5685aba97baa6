//! How an agent, runner or gateway authenticates to the servers. It uses an identity that it
//! already has or gets by joining, or a token over loopback.

use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow};
use swell_records::identity::Applicant;
use swell_security::{Identity, JoinToken, MachineKey};
use swell_session::Servers;

use super::misconfigured;

/// The server that a token is sent to, unless another is configured.
const LOCAL_SERVER: &str = "127.0.0.1:7400";

/// A machine's configuration for connecting to its cluster.
pub struct Machine {
    pub data: PathBuf,
    pub applicant: Applicant,
    /// The text of a join token.
    pub join: Option<String>,
    pub token_file: Option<PathBuf>,
    /// Configured servers, as HOST:PORT.
    pub servers: Vec<String>,
}

impl Machine {
    /// Resolves the servers and credentials. Uses the first available of: token file, identity,
    /// join token, SWELL_TOKEN. The variable comes last because it may be meant for client
    /// commands.
    pub async fn servers(mut self) -> Result<Servers> {
        if self.is_once() && !self.will_join()? {
            return Err(misconfigured(anyhow!(
                "a runner with --once must join anew: give it --join and an empty data directory, and no --token-file"
            )));
        }

        fastrand::shuffle(&mut self.servers);
        let identity = if self.token_file.is_some() { None } else { self.identity().await? };
        let servers = match identity {
            Some(identity) => Servers::joined(identity, self.servers, &self.data).await,
            None => {
                let token = self.token().map_err(misconfigured)?;
                Servers::local(
                    if self.servers.is_empty() {
                        vec![LOCAL_SERVER.to_owned()]
                    } else {
                        self.servers
                    },
                    token.trim(),
                )
            }
        };
        servers.map_err(|error| misconfigured(error.into()))
    }

    /// Whether this is a runner for a single build. The servers learn that only when the runner
    /// joins.
    pub fn is_once(&self) -> bool {
        matches!(self.applicant, Applicant::Runner { once: true, .. })
    }

    fn will_join(&self) -> Result<bool> {
        let has_joined =
            Identity::load(&self.data).map_err(|error| misconfigured(error.into()))?.is_some();
        Ok(!has_joined
            && self.token_file.is_none()
            && self.join.as_ref().is_some_and(|text| !text.is_empty()))
    }

    async fn identity(&self) -> Result<Option<Identity>> {
        if let Some(identity) =
            Identity::load(&self.data).map_err(|error| misconfigured(error.into()))?
        {
            let has = identity.claims().role;
            let needs = self.applicant.role();
            let data = self.data.display();
            let wrong = || {
                anyhow!(
                    "{data} has an identity of the role {has}; give the {needs} a directory of its own with --data"
                )
            };
            return if has == needs { Ok(Some(identity)) } else { Err(misconfigured(wrong())) };
        }

        let Some(text) = self.join.as_ref().filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        let mut token = text.parse::<JoinToken>().map_err(|error| misconfigured(error.into()))?;
        if !self.servers.is_empty() {
            token.servers.clone_from(&self.servers);
        }

        let key = MachineKey::open(&self.data).map_err(|error| misconfigured(error.into()))?;
        let joined = swell_session::join(key, &token, self.applicant.clone()).await;
        let identity = joined.map_err(|error| {
            if error.needs_change() { misconfigured(error.into()) } else { error.into() }
        })?;
        tracing::info!(name = identity.claims().name, "joined the cluster");
        Ok(Some(identity))
    }

    fn token(&self) -> Result<String> {
        if let Some(file) = &self.token_file {
            return std::fs::read_to_string(file)
                .with_context(|| format!("failed to read the token in {}", file.display()));
        }
        let role = self.applicant.role();
        std::env::var("SWELL_TOKEN").ok().with_context(|| {
            format!(
                "this {role} has not joined a cluster; start it with --join TOKEN (or SWELL_JOIN, or `join` in its file); an \
                 administrator gets a token with `swell cluster token --role {role}`"
            )
        })
    }
}
