//! The uses that an administrator allows for a secret. Knows nothing of versions or values.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use super::rejection::Withheld;
use crate::ids::{EnvironmentName, PipelineName};

/// A use of a secret by the servers themselves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Purpose {
    /// An administrator or a server's own file named both the secret and where it goes. Always
    /// allowed.
    Administration,
    /// Checking the deliveries of a pipeline's webhook.
    Webhook { pipeline: PipelineName },
    /// Logging in at `host` (as in a URL, with its port if it has one) on behalf of a pipeline.
    Login { pipeline: PipelineName, host: String },
}

/// Anything that asks for a secret. `git_ref` is the ref that its code is known to come from.
#[derive(Clone, Copy)]
pub(super) enum Consumer<'a> {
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

/// The allowed uses of a value. By default there are none but those of administrators.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    pub pipelines: BTreeSet<PipelineName>,
    /// Branches, by short or full name, from which builds and services must be; a final `*` matches
    /// any rest. Empty: any.
    pub branches: BTreeSet<String>,
    pub builds: bool,
    pub services: bool,
    pub webhooks: bool,
    /// Hosts to which it may be sent to log in.
    pub hosts: BTreeSet<String>,
}

impl Scope {
    pub(super) fn check(&self, consumer: Consumer<'_>) -> Result<(), Withheld> {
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
        if !self.pipelines.contains(pipeline) {
            return Err(Withheld::Pipeline(pipeline.clone()));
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

/// Whether one of `patterns` names `git_ref`: a branch by its short name or any ref by its full
/// name. A final `*` matches any rest.
pub(crate) fn matches_branch(patterns: &BTreeSet<String>, git_ref: &str) -> bool {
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

/// Writes `builds, branch main, pipeline shop`.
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
