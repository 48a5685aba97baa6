//! Reasons why a secret is withheld or cannot be changed, each with its code.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName},
    secret::SecretId,
};

/// Reason why one secret is withheld.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Withheld {
    #[error("is not set")]
    Missing,
    #[error("is set only for the services of other environments (--env)")]
    Environment,
    #[error("is not for this pipeline (--pipeline {0})")]
    Pipeline(PipelineName),
    #[error("is not for builds (--builds)")]
    Builds,
    #[error("is not for services (--services)")]
    Services,
    #[error("is not for webhooks (--webhooks)")]
    Webhooks,
    #[error("may not be sent to this host (--host {0})")]
    Host(String),
    #[error("is only for code and settings that were pushed to certain branches (--branch)")]
    Branch,
    #[error("is not text, so a service can have it only as a `file`")]
    Binary,
}

/// Reason for which an action with secrets is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SecretRejection {
    /// All secrets that are missing or forbidden, by name.
    #[error("{}", listed(.0))]
    Withheld(BTreeMap<String, Withheld>),
    #[error("secret `{0}` has no version {1}, or it is revoked")]
    NoVersion(SecretId, u32),
    #[error("version {1} of secret `{0}` is the current version, so it cannot be revoked")]
    Current(SecretId, u32),
    #[error("{pipeline} uses secret `{name}` in {environment}")]
    InUse { name: SecretId, pipeline: PipelineName, environment: EnvironmentName },
    #[error(
        "only an administrator may do this, because the pipeline's code would get secret `{0}`"
    )]
    Source(SecretId),
    #[error(
        "{accessory} runs with version {version} of secret `{name}`, so it cannot be revoked yet"
    )]
    OfAccessory { name: SecretId, version: u32, accessory: DeploymentId },
}

fn listed(withheld: &BTreeMap<String, Withheld>) -> String {
    withheld
        .iter()
        .map(|(name, why)| format!("secret `{name}` {why}"))
        .collect::<Vec<_>>()
        .join("; ")
}

impl SecretRejection {
    /// The stable code, as the API and `--json` print it.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Withheld(_) | Self::Source(_) => "secret_refused",
            Self::NoVersion(..) => "no_such_version",
            Self::Current(..) => "current_version",
            Self::InUse { .. } | Self::OfAccessory { .. } => "in_use",
        }
    }
}
