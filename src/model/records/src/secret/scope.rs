//! The scope of a secret, which lists the uses that are allowed.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};
use swell_values::ids::{EnvironmentName, PipelineName};

use super::Withheld;

/// A use of a secret by the servers themselves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Purpose {
    /// An administrator, or a server's own configuration file, named both the secret and its
    /// destination. This use is always allowed.
    Administration,
    /// Checking the deliveries of a pipeline's webhook.
    Webhook { pipeline: PipelineName },
    /// Logging in at `host` (as in a URL, with its port if it has one) on behalf of a pipeline.
    Login { pipeline: PipelineName, host: String },
}

/// Anything that asks for a secret. `git_ref` is the ref that its code is known to come from.
#[derive(Clone, Copy)]
pub enum Consumer<'a> {
    Server(&'a Purpose),
    Build {
        pipeline: &'a PipelineName,
        git_ref: Option<&'a str>,
    },
    Service {
        pipeline: &'a PipelineName,
        git_ref: Option<&'a str>,
        environment: &'a EnvironmentName,
    },
}

impl<'a> Consumer<'a> {
    /// The pipeline on whose behalf the secret is used.
    pub fn pipeline(self) -> Option<&'a PipelineName> {
        match self {
            Self::Server(Purpose::Administration) => None,
            Self::Server(Purpose::Webhook { pipeline } | Purpose::Login { pipeline, .. }) => {
                Some(pipeline)
            }
            Self::Build { pipeline, .. } | Self::Service { pipeline, .. } => Some(pipeline),
        }
    }
}

/// The allowed uses of a value. By default, only administrators can use it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    pub pipelines: BTreeSet<PipelineName>,
    /// The branches that builds and services must come from, by short or full name. A name that
    /// ends in `*` matches every branch with that prefix. An empty set allows any ref.
    pub branches: BTreeSet<String>,
    pub builds: bool,
    pub services: bool,
    pub webhooks: bool,
    /// Hosts to which the value may be sent as a login credential.
    pub hosts: BTreeSet<String>,
}

impl Scope {
    /// Checks that `consumer` may read the secret. The error says why it may not.
    pub fn check(&self, consumer: Consumer<'_>) -> Result<(), Withheld> {
        let (pipeline, is_of_branch, is_allowed, otherwise) = match consumer {
            Consumer::Server(Purpose::Administration) => return Ok(()),
            Consumer::Server(Purpose::Webhook { pipeline }) => {
                (pipeline, true, self.webhooks, Withheld::Webhooks)
            }
            Consumer::Server(Purpose::Login { pipeline, host }) => (
                pipeline,
                true,
                self.hosts.iter().any(|known| known.eq_ignore_ascii_case(host)),
                Withheld::Host(host.clone()),
            ),
            Consumer::Build { pipeline, git_ref } => {
                (pipeline, self.allows(git_ref), self.builds, Withheld::Builds)
            }
            Consumer::Service { pipeline, git_ref, .. } => {
                (pipeline, self.allows(git_ref), self.services, Withheld::Services)
            }
        };

        let owner = pipeline.owner();
        if !self.pipelines.contains(&owner) {
            return Err(Withheld::Pipeline(owner));
        }
        if !is_allowed {
            return Err(otherwise);
        }
        if is_of_branch { Ok(()) } else { Err(Withheld::Branch) }
    }

    fn allows(&self, git_ref: Option<&str>) -> bool {
        self.branches.is_empty()
            || git_ref.is_some_and(|git_ref| matches_branch(&self.branches, git_ref))
    }
}

/// Whether one of `patterns` matches `git_ref`. A pattern is a branch's short name or any ref's
/// full name, and a final `*` matches any suffix.
pub fn matches_branch(patterns: &BTreeSet<String>, git_ref: &str) -> bool {
    patterns.iter().any(|pattern| {
        let name = if pattern.starts_with("refs/") {
            Some(git_ref)
        } else {
            git_ref.strip_prefix("refs/heads/")
        };
        name.is_some_and(|name| {
            pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
        })
    })
}

/// Formats the scope like `builds, branch main, pipeline shop`.
impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.pipelines.is_empty() {
            return f.write_str("administrators");
        }
        let uses =
            [(self.builds, "builds"), (self.services, "services"), (self.webhooks, "webhooks")];
        let mut parts: Vec<String> = uses
            .iter()
            .filter(|(is_allowed, _)| *is_allowed)
            .map(|(_, name)| (*name).to_owned())
            .collect();
        parts.extend(self.hosts.iter().map(|host| format!("host {host}")));
        parts.extend(self.branches.iter().map(|branch| format!("branch {branch}")));
        parts.extend(self.pipelines.iter().map(|pipeline| format!("pipeline {pipeline}")));
        f.write_str(&parts.join(", "))
    }
}
