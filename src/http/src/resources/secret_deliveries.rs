//! Delivers the values of secrets to machines, as a MessagePack map by name. A runner gets the
//! secrets of its live attempt. An agent gets those of a release that runs in its environment.

use axum::{
    body::Bytes,
    extract::State,
    response::{IntoResponse as _, Response},
};
use futures::future::try_join_all;
use hyper::StatusCode;

use super::attempts::{runner_of, stale};
use crate::{
    app::App, auth::caller::Caller, enforcement::authentication::token_of, input::At,
    problem::Problem,
};
use swell_rules::{
    build::assignment::assigned_build,
    workload::secret::access::{self, Granted},
};
use swell_values::{
    ids::{EnvironmentName, ReleaseId, SecretName},
    secret::{AttemptSecrets, SET_AT_HEADER, SecretValue},
    subject::Subject,
};
use swell_wire::build::assignment::AttemptKey;

/// Maximum number of names in a request. It is more than the phases of a pipeline file can use.
const NAMES_MAX: usize = 256;

/// Returns the values for a list of names. Each read is recorded as an event.
pub async fn to_runner(
    State(app): State<App>,
    Caller(by): Caller,
    At(attempt): At<AttemptKey>,
    body: Bytes,
) -> Result<Vec<u8>, Problem> {
    let runner = runner_of(&by)?;
    let names = rmp_serde::from_slice::<Vec<SecretName>>(&body)
        .ok()
        .filter(|names| names.len() <= NAMES_MAX);
    let names = names.ok_or_else(|| {
        Problem::invalid(
            "failed to parse the names of secrets",
            "upgrade the older of runner and server",
        )
    })?;

    let granted = app
        .read_latest(move |view| {
            let build = assigned_build(view, &runner, attempt)?.ok_or_else(|| stale(attempt))?;
            Ok(access::for_build(view, &build, &names)?)
        })
        .await?;
    let reads: Vec<_> = granted
        .iter()
        .map(|one| app.secrets.read(one, by.clone(), Subject::Build(attempt.0)))
        .collect();
    encode(&granted, try_join_all(reads).await?)
}

/// Returns the secrets of a release. No event is recorded here, because the rollout's event covers
/// all of its targets.
pub async fn to_agent(
    State(app): State<App>,
    Caller(by): Caller,
    At((environment, release)): At<(EnvironmentName, ReleaseId)>,
) -> Result<Response, Problem> {
    let grant = token_of(&app, &by)?.grant;
    // Read the latest state, because the agent keeps what it receives, and a version may have just
    // been revoked.
    let granted = app
        .read_latest(move |view| {
            let Some(granted) = access::for_target(view, &grant, &environment, &release)? else {
                let detail = format!("{by} is not a target that runs {release} in {environment}");
                return Err(Problem::new(
                    StatusCode::FORBIDDEN,
                    "forbidden",
                    detail,
                    "`swell fleet show` says what it should run",
                ));
            };
            tracing::info!(agent = by.name, %release, %environment, "giving secrets");
            Ok(granted)
        })
        .await?;
    let reads: Vec<_> = granted.iter().map(|one| app.secrets.value(one)).collect();
    let body = encode(&granted, try_join_all(reads).await?)?;
    let set_at = Vec::from_iter(granted.iter().map(|one| one.version.created_at.0.to_string()));
    Ok(([(SET_AT_HEADER, set_at.join(","))], body).into_response())
}

pub(super) fn encode(granted: &[Granted], values: Vec<SecretValue>) -> Result<Vec<u8>, Problem> {
    let by_name: AttemptSecrets =
        granted.iter().map(|one| one.id.name.to_string()).zip(values).collect();
    rmp_serde::to_vec(&by_name).map_err(Problem::internal)
}
