//! The subject of an event, an answer or a rejection. Knows nothing of what is said about it.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    digest::Digest,
    ids::{
        BuildId, EnvironmentName, ForgeName, PipelineName, ReleaseId, RepositoryName, RolloutId, RunnerName, SecretName,
        TargetName, TokenId,
    },
};

/// Subject of an event, an answer or a rejection. Written `build/b42`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// The cluster as a whole.
    Cluster,
    /// What ended, kept outside state.
    Archive,
    Token(TokenId),
    Secret(SecretName),
    Repository(RepositoryName),
    Forge(ForgeName),
    Pipeline(PipelineName),
    Build(BuildId),
    Artifact(Digest),
    /// An image, by name or digest.
    Image(String),
    Release(ReleaseId),
    Environment(EnvironmentName),
    Target(TargetName),
    Runner(RunnerName),
    Rollout(RolloutId),
    /// What gives queued builds to runners.
    Scheduler,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Cluster => f.write_str("cluster"),
            Subject::Archive => f.write_str("archive"),
            Subject::Scheduler => f.write_str("scheduler"),
            Subject::Token(id) => write!(f, "token/{id}"),
            Subject::Secret(name) => write!(f, "secret/{name}"),
            Subject::Repository(name) => write!(f, "repository/{name}"),
            Subject::Forge(name) => write!(f, "forge/{name}"),
            Subject::Pipeline(name) => write!(f, "pipeline/{name}"),
            Subject::Build(id) => write!(f, "build/{id}"),
            Subject::Artifact(digest) => write!(f, "artifact/{digest}"),
            Subject::Image(name) => write!(f, "image/{name}"),
            Subject::Release(id) => write!(f, "release/{id}"),
            Subject::Environment(name) => write!(f, "environment/{name}"),
            Subject::Target(name) => write!(f, "target/{name}"),
            Subject::Runner(name) => write!(f, "runner/{name}"),
            Subject::Rollout(id) => write!(f, "rollout/{id}"),
        }
    }
}
