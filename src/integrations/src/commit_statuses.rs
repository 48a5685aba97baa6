//! Sends commit statuses in the API format of each forge.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use reqwest::Client;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use crate::client::{self, Destination};
use swell_records::{
    secret::Purpose,
    trigger::{
        Forge, Provider,
        status::{CommitState, PendingStatus, StatusFailure, StatusSender},
    },
};
use swell_system::error_chain;
use swell_values::digest::Digest;
use swell_wire::interfaces::SecretSource;

/// How long a forge may take to answer. Only the head of its answer is read.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);

/// The client of the forges' APIs.
pub struct CommitStatuses {
    secrets: Arc<dyn SecretSource>,
    /// The clients for http and for https, each built on first use. The system's CA certificates
    /// are loaded only if needed, because a machine may have none.
    clients: [OnceCell<Client>; 2],
}

impl CommitStatuses {
    /// Takes the tokens of forges from `secrets`.
    pub fn new(secrets: Arc<dyn SecretSource>) -> Self {
        Self { secrets, clients: Default::default() }
    }

    async fn post(
        &self,
        forge: &Forge,
        repository: &str,
        status: &PendingStatus,
    ) -> Result<(), StatusFailure> {
        let passing = |why: String| StatusFailure { why, is_final: false };
        let failed = |error: reqwest::Error| passing(error_chain::chain(&error));
        let Some(secret) = &forge.token_secret else { return Ok(()) };
        let token = self
            .secrets
            .open(secret, Purpose::Administration)
            .await
            .map_err(|error| passing(error.to_string()))?;
        let token = String::from_utf8_lossy(token.0.trim_ascii());
        let (path, body) = request(forge, repository, status);
        let url = format!("{}/{path}", forge.api());
        let is_https = url.starts_with("https:");
        let destination = if is_https { Destination::HttpsPublic } else { Destination::Http };
        let build = || async move { client::build(destination, ANSWER_WITHIN) };
        let client =
            self.clients[usize::from(is_https)].get_or_try_init(build).await.map_err(failed)?;
        let request = client.post(&url).json(&body);
        let request = match token.split_once(':') {
            Some((user, password)) => request.basic_auth(user, Some(password)),
            None => request.bearer_auth(&token),
        };
        let answer = request.send().await.map_err(failed)?.status();

        let (is_final, hint) = match answer.as_u16() {
            200..300 => return Ok(()),
            300..=399 => (true, "the repository may have moved; correct the pipeline's source"),
            401 | 403 => (false, "check that the token is valid and may write commit statuses"),
            408 | 409 | 429 | 500.. => (false, "the server will retry"),
            _ => {
                (true, "check that the commit is there, and that the token may see the repository")
            }
        };
        Err(StatusFailure { why: format!("{url} answered {answer}; {hint}"), is_final })
    }
}

impl StatusSender for CommitStatuses {
    fn send<'s>(
        &'s self,
        forge: &'s Forge,
        repository: &'s str,
        status: &'s PendingStatus,
    ) -> BoxFuture<'s, Result<(), StatusFailure>> {
        Box::pin(self.post(forge, repository, status))
    }
}

/// Builds the request's path, relative to the forge's API, and its body.
fn request(forge: &Forge, repository: &str, status: &PendingStatus) -> (String, Value) {
    let PendingStatus { pipeline, commit, git_ref, build, state, .. } = status;
    let name = format!("swell/{pipeline}");
    let description = format!("{state}: swell status {build}");
    // Bitbucket Data Center supports stopped builds only from version 8 on.
    let (github, gitlab, cloud, center) = match CommitState::from(*state) {
        CommitState::Pending => ("pending", "pending", "INPROGRESS", "INPROGRESS"),
        CommitState::Running => ("pending", "running", "INPROGRESS", "INPROGRESS"),
        CommitState::Success => ("success", "success", "SUCCESSFUL", "SUCCESSFUL"),
        CommitState::Failure => ("failure", "failed", "FAILED", "FAILED"),
        CommitState::Stopped => ("error", "canceled", "STOPPED", "FAILED"),
    };

    // Both kinds of Bitbucket require a link.
    let bitbucket = |state: &str, key: &str| json!({ "state": state, "key": key, "name": name, "description": description, "url": forge.url });
    match forge.provider {
        Provider::Gitlab => {
            let mut body = json!({ "state": gitlab, "name": name, "description": description });
            // Without a ref, GitLab looks for a branch that contains the commit, and a fork's
            // commit has none.
            if git_ref != "HEAD" {
                body["ref"] = json!(
                    git_ref
                        .strip_prefix("refs/heads/")
                        .or(git_ref.strip_prefix("refs/tags/"))
                        .unwrap_or(git_ref)
                );
            }
            (format!("projects/{}/statuses/{commit}", repository.replace('/', "%2F")), body)
        }
        Provider::BitbucketCloud => {
            // Bitbucket Cloud limits keys to 40 characters.
            let key = Digest::of(name.as_bytes()).hex();
            (
                format!("repositories/{repository}/commit/{commit}/statuses/build"),
                bitbucket(cloud, &key[..40]),
            )
        }
        Provider::BitbucketDc => (
            format!("projects/{}/commits/{commit}/builds", repository.replace('/', "/repos/")),
            bitbucket(center, &name),
        ),
        Provider::Github | Provider::Gitea | Provider::Forgejo | Provider::Gogs => (
            format!("repos/{repository}/statuses/{commit}"),
            json!({ "state": github, "context": name, "description": description }),
        ),
    }
}
