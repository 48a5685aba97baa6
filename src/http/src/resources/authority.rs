//! `/v1/cluster/ca`: the cluster's certificate authority. No response contains its private key.

use std::{collections::BTreeMap, time::Duration};

use axum::{Json, extract::State};
use hyper::StatusCode;
use tokio::time::{Instant, sleep};

use crate::{
    app::App,
    auth::caller::Caller,
    input::{Body, Guards},
    problem::Problem,
};
use swell_api::{cluster::AuthorityView, request::Why};
use swell_records::{authority::Authority, identity::IdentityAction};
use swell_security::ServerIdentity;

/// Interval at which a request checks whether the servers have a new CA. The request timeout limits
/// the wait for this server itself.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a rotation waits for the other servers to confirm it.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(2);

/// Shows the certificate authority of the cluster.
#[utoipa::path(
    get, path = "/v1/cluster/ca", operation_id = "getAuthority", tag = "cluster", responses((status = OK, body = AuthorityView)),
)]
pub async fn get(State(app): State<App>) -> Result<Json<AuthorityView>, Problem> {
    let (_, Authority { number, hash, root, created_at, .. }) = signer(&app).await?;
    Ok(Json(AuthorityView {
        number,
        hash: hash.to_string(),
        certificate: root,
        created_at: created_at.0,
        unconfirmed_servers: None,
    }))
}

/// Replaces the certificate authority. Servers switch to the new one immediately, and other
/// machines at their next daily renewal.
#[utoipa::path(
    post, path = "/v1/cluster/ca/rotate", operation_id = "rotateAuthority", tag = "cluster",
    request_body = Why, responses((status = OK, body = AuthorityView)),
)]
pub async fn rotate(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(Why { why }): Body<Why>,
) -> Result<Json<AuthorityView>, Problem> {
    app.node.linearizable_view().await?;
    let (server, present) = signer(&app).await?;
    let authority = Box::new(server.next_authority(&present).map_err(Problem::internal)?);
    let outcome =
        app.propose(caller, guards, IdentityAction::SetAuthority { authority, why }).await?;
    let unconfirmed_servers = Some(servers_behind(&app, outcome.index).await?);
    Ok(Json(AuthorityView { unconfirmed_servers, ..get(State(app)).await?.0 }))
}

/// Returns the ids and names of the servers that do not confirm within [`CONFIRMED_WITHIN`] that
/// they have applied the log up to `index`.
async fn servers_behind(app: &App, index: u64) -> Result<BTreeMap<u64, String>, Problem> {
    let deadline = Instant::now() + CONFIRMED_WITHIN;
    loop {
        // Check the deadline before the survey. An unresponsive server prolongs the survey, and the
        // other servers' answers are stale by its end.
        let is_last = Instant::now() >= deadline;
        let survey = app.node.survey().await?;
        let behind = survey.behind(index);
        if behind.is_empty() || is_last {
            let members =
                survey.servers.members.into_iter().filter(|(server, _)| behind.contains(server));
            return Ok(members
                .map(|(server, member)| (server, member.info.name.to_string()))
                .collect());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns this server's identity and the CA, once the server's own certificate is issued by that
/// CA. Otherwise a client that is told to trust the CA would refuse this server.
pub(super) async fn signer(app: &App) -> Result<(&ServerIdentity, Authority), Problem> {
    loop {
        let authority = app.read_here(|view| Ok(Authority::read(view)?))?;
        let Some((server, authority)) = app.options.identity.as_ref().zip(authority) else {
            let hint = "retry once it has caught up, or use another server";
            return Err(Problem::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "no_ca",
                "this server does not have the CA yet",
                hint,
            )
            .retryable());
        };
        if server.identity.authority() == authority.hash {
            return Ok((server, authority));
        }
        sleep(POLL_INTERVAL).await;
    }
}
