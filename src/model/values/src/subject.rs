//! The subject of an event, an answer or a rejection: the resource that it is about.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{
    digest::Digest,
    ids::{
        BuildId, EnvironmentName, ForgeName, IdError, PipelineName, ReleaseId, RepositoryName,
        RolloutId, RunnerName, TargetName, TaskId, TeamName, TokenId,
    },
    secret::SecretId,
};

/// Subject of an event, an answer or a rejection. Written `build/b42`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// The cluster as a whole.
    Cluster,
    /// The archive, which keeps finished records outside state.
    Archive,
    Token(TokenId),
    /// A person, by name.
    Person(String),
    Secret(SecretId),
    Repository(RepositoryName),
    Forge(ForgeName),
    Pipeline(PipelineName),
    Build(BuildId),
    Artifact(Digest),
    /// An image, by name or digest.
    Image(String),
    /// The certificate of a host name.
    Certificate(String),
    /// A domain, by its name.
    Domain(String),
    Release(ReleaseId),
    Environment(EnvironmentName),
    Target(TargetName),
    Runner(RunnerName),
    /// The gateways of this name.
    Gateway(String),
    Rollout(RolloutId),
    /// One run of a task.
    Task(TaskId),
    /// The scheduler, which assigns queued builds to runners.
    Scheduler,
    Team(TeamName),
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Cluster => f.write_str("cluster"),
            Subject::Archive => f.write_str("archive"),
            Subject::Scheduler => f.write_str("scheduler"),
            Subject::Token(id) => write!(f, "token/{id}"),
            Subject::Person(name) => write!(f, "person/{name}"),
            Subject::Secret(name) => write!(f, "secret/{name}"),
            Subject::Repository(name) => write!(f, "repository/{name}"),
            Subject::Team(name) => write!(f, "team/{name}"),
            Subject::Forge(name) => write!(f, "forge/{name}"),
            Subject::Pipeline(name) => write!(f, "pipeline/{name}"),
            Subject::Build(id) => write!(f, "build/{id}"),
            Subject::Artifact(digest) => write!(f, "artifact/{digest}"),
            Subject::Certificate(host) => write!(f, "certificate/{host}"),
            Subject::Domain(name) => write!(f, "domain/{name}"),
            Subject::Image(name) => write!(f, "image/{name}"),
            Subject::Release(id) => write!(f, "release/{id}"),
            Subject::Environment(name) => write!(f, "environment/{name}"),
            Subject::Target(name) => write!(f, "target/{name}"),
            Subject::Runner(name) => write!(f, "runner/{name}"),
            Subject::Gateway(name) => write!(f, "gateway/{name}"),
            Subject::Task(id) => write!(f, "task/{id}"),
            Subject::Rollout(id) => write!(f, "rollout/{id}"),
        }
    }
}

impl FromStr for Subject {
    type Err = IdError;

    /// Accepts only the exact text that [`Display`](fmt::Display) writes, since indexes use that
    /// text as their key.
    fn from_str(text: &str) -> Result<Self, IdError> {
        let subject = parse(text).filter(|subject| subject.to_string() == text);
        subject.ok_or_else(|| IdError {
            text: text.to_owned(),
            expected: "a subject, such as `build/b42`",
        })
    }
}

fn parse(text: &str) -> Option<Subject> {
    // A text that ends in a slash is a prefix for many subjects, not one subject.
    if text.ends_with('/') {
        return None;
    }

    Some(match text.split_once('/').unwrap_or((text, "")) {
        ("cluster", _) => Subject::Cluster,
        ("archive", _) => Subject::Archive,
        ("scheduler", _) => Subject::Scheduler,
        ("token", id) => Subject::Token(id.parse().ok()?),
        ("person", name) => Subject::Person(name.to_owned()),
        ("secret", name) => Subject::Secret(name.parse().ok()?),
        ("repository", name) => Subject::Repository(name.parse().ok()?),
        ("team", name) => Subject::Team(name.parse().ok()?),
        ("forge", name) => Subject::Forge(name.parse().ok()?),
        ("pipeline", name) => Subject::Pipeline(name.parse().ok()?),
        ("build", id) => Subject::Build(id.parse().ok()?),
        ("artifact", digest) => Subject::Artifact(digest.parse().ok()?),
        ("certificate", host) => Subject::Certificate(host.to_owned()),
        ("domain", name) => Subject::Domain(name.to_owned()),
        ("image", name) => Subject::Image(name.to_owned()),
        ("release", id) => Subject::Release(id.parse().ok()?),
        ("environment", name) => Subject::Environment(name.parse().ok()?),
        ("target", name) => Subject::Target(name.parse().ok()?),
        ("gateway", name) => Subject::Gateway(name.to_owned()),
        ("runner", name) => Subject::Runner(name.parse().ok()?),
        ("task", id) => Subject::Task(id.parse().ok()?),
        ("rollout", id) => Subject::Rollout(id.parse().ok()?),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subject_of_every_kind_is_read_as_it_is_written() {
        let artifact = Subject::Artifact(Digest::default()).to_string();
        let named = [
            "secret",
            "repository",
            "forge",
            "pipeline",
            "image",
            "environment",
            "target",
            "runner",
        ];

        let others = [
            "cluster",
            "archive",
            "scheduler",
            "token/t3f9a0c51d27e",
            "build/b42",
            "release/shop@12",
            "rollout/r7",
            "image/a/b:1",
        ];

        for text in named
            .map(|kind| format!("{kind}/shop"))
            .into_iter()
            .chain(others.map(str::to_owned))
            .chain([artifact])
        {
            assert_eq!(text.parse::<Subject>().map(|subject| subject.to_string()), Ok(text));
        }
    }

    #[test]
    fn kind_or_other_spelling_is_no_subject() {
        let bare_digest = format!("artifact/{}", Digest::default().hex());
        for text in [
            "",
            "image",
            "image/",
            "image/a/",
            "cluster/a",
            "build/r7",
            "fleet/a",
            bare_digest.as_str(),
        ] {
            assert!(text.parse::<Subject>().is_err(), "{text}");
        }
    }
}
