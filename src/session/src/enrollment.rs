//! Joins a machine to a cluster, and renews its certificate.

use std::time::Duration;

use reqwest::RequestBuilder;
use serde::de::DeserializeOwned;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use crate::{credential, error::SessionError};
use swell_records::identity::Applicant;
use swell_security::{Identity, IdentityError, JoinToken, MachineKey};
use swell_system::backoff::Backoff;
use swell_wire::identity::JoinAnswer;

/// How long a join is retried while no server accepts it.
const JOIN_WITHIN: Duration = Duration::from_secs(60);
/// The initial and the maximum delay after all servers have been tried.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(8));
const ANSWER_WITHIN: Duration = Duration::from_secs(15);
const ANSWER_BYTES_MAX: usize = 256 << 10;

/// The reason why a machine did not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("failed to join: {0}")]
    Refused(SessionError),
    #[error(
        "failed to join within a minute: {0}; check that the servers run, and that this machine reaches them"
    )]
    Unavailable(SessionError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("failed to set up the HTTP client for joining")]
    Client(#[from] reqwest::Error),
    #[error("the process stopped while it joined; start it again")]
    Stopped(#[from] tokio::task::JoinError),
}

impl JoinError {
    /// Whether a person must change something before another try can succeed.
    pub fn needs_change(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::Identity(_))
    }
}

/// Joins the cluster of `token` with `key`, and saves the identity next to the key. The token's
/// secret is sent only to a server of that cluster.
///
/// # Errors
/// Immediately if the cluster refuses, or after a minute in which no server answered.
pub async fn join(
    key: MachineKey,
    token: &JoinToken,
    applicant: Applicant,
) -> Result<Identity, JoinError> {
    let http = credential::http()
        .tls_backend_preconfigured(key.client_config(token.authority)?)
        .build()?;
    let deadline = Instant::now() + JOIN_WITHIN;
    let mut backoff = BACKOFF;
    let mut servers = token.servers.clone();
    fastrand::shuffle(&mut servers);
    loop {
        let mut failed = None;
        for server in &servers {
            match ask::<JoinAnswer>(
                server,
                http.post(format!("https://{server}/v1/join"))
                    .bearer_auth(&token.secret)
                    .json(&applicant),
            )
            .await
            {
                Ok(answer) => return Ok(spawn_blocking(move || key.joined(answer)).await??),
                Err(error @ SessionError::Refused { .. }) => return Err(JoinError::Refused(error)),
                Err(error) => failed = Some(error.or(failed)),
            }
        }

        match failed.ok_or(IdentityError::JoinToken)? {
            error if error.needs_change() => return Err(JoinError::Refused(error)),
            error if Instant::now() >= deadline => return Err(JoinError::Unavailable(error)),
            error => tracing::warn!(%error, "failed to join, trying again"),
        }
        sleep(backoff.next_delay().mul_f64(0.5 + fastrand::f64() / 2.0)).await;
    }
}

/// Asks `server` for a new certificate. The client `http` must present `identity`.
pub(crate) async fn renew(
    http: &reqwest::Client,
    identity: Identity,
    server: &str,
) -> Result<(), SessionError> {
    let credentials = ask(server, http.post(format!("https://{server}/v1/renew"))).await?;
    match spawn_blocking(move || identity.renewed(credentials)).await {
        Ok(Err(error)) => tracing::warn!(%error, "failed to keep the renewed certificate"),
        _ => tracing::info!(%server, "certificate renewed"),
    }
    Ok(())
}

async fn ask<T: DeserializeOwned>(
    server: &str,
    request: RequestBuilder,
) -> Result<T, SessionError> {
    let failed = |error| SessionError::of_request(server, error);
    let mut response = request.timeout(ANSWER_WITHIN).send().await.map_err(failed)?;
    let mut body = Vec::new();
    while body.len() <= ANSWER_BYTES_MAX
        && let Some(chunk) = response.chunk().await.map_err(failed)?
    {
        body.extend_from_slice(&chunk);
    }
    if !response.status().is_success() {
        return Err(SessionError::of_answer(server, response.status(), &body));
    }
    serde_json::from_slice(&body).map_err(|error| SessionError::message(server, error.to_string()))
}
