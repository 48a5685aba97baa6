//! `/v1/cluster/ca`: the certificate authority of the cluster. Its key is in no answer.

use std::{collections::BTreeMap, time::Duration};

use axum::{Json, extract::State};
use hyper::StatusCode;
use tokio::time::{Instant, sleep};

use crate::{
    app::App,
    auth::caller::Caller,
    input::{Body, Guards, Why},
    problem::Problem,
};
use swell_api::cluster::AuthorityView;
use swell_model::identity::{Authority, IdentityAction};
use swell_security::ServerIdentity;

/// How often a request looks whether servers have a new CA. The request's time-out bounds the wait
/// for this one.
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

/// Replaces the certificate authority. Servers follow at once, other machines with their next daily
/// renewal.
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

/// The names of the servers that do not say within [`CONFIRMED_WITHIN`] that they have applied the
/// log up to `index`, by id.
async fn servers_behind(app: &App, index: u64) -> Result<BTreeMap<u64, String>, Problem> {
    let deadline = Instant::now() + CONFIRMED_WITHIN;
    loop {
        // Before the survey: a silent server makes it last, and the answers of the others are old
        // by then.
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

/// This server and the CA, once the server's own certificate is of that CA: a client that is told
/// to trust it must not refuse the server.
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
