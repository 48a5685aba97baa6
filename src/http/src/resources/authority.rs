//! `/v1/cluster/ca`: the certificate authority of the cluster. Its key is in no answer.

use std::time::Duration;

use axum::{Json, extract::State};
use hyper::StatusCode;
use serde::Serialize;
use utoipa::ToSchema;

use crate::{
    app::App,
    caller::Caller,
    input::{Body, Guards, Why},
    problem::Problem,
};
use swell_model::identity::{Authority, IdentityAction};
use swell_security::ServerIdentity;

/// How often a request looks whether this server has a certificate of a new CA. The request's time-out bounds the wait.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The certificate authority (CA) that signs the certificates of all machines.
#[derive(Debug, Serialize, ToSchema)]
pub struct AuthorityView {
    /// One more than the number of rotations.
    number: u64,
    /// SHA-256 of its public key, by which clients recognize the cluster.
    hash: String,
    /// Its certificate as PEM, for curl, git and browsers.
    certificate: String,
    /// Time of its creation.
    created_at: u64,
}

/// Shows the certificate authority of the cluster.
#[utoipa::path(
    get, path = "/v1/cluster/ca", operation_id = "getAuthority", tag = "cluster", responses((status = OK, body = AuthorityView)),
)]
pub async fn get(State(app): State<App>) -> Result<Json<AuthorityView>, Problem> {
    let (_, Authority { number, hash, root, created_at, .. }) = signer(&app).await?;
    Ok(Json(AuthorityView { number, hash: hash.to_string(), certificate: root, created_at: created_at.0 }))
}

/// Replaces the certificate authority. Servers follow at once, other machines with their next daily renewal.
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
    app.propose(caller, guards, IdentityAction::SetAuthority { authority, why }).await?;
    get(State(app)).await
}

/// This server and the CA, once the server's own certificate is of that CA: a client that is told to trust it must not refuse the server.
pub(super) async fn signer(app: &App) -> Result<(&ServerIdentity, Authority), Problem> {
    loop {
        let authority = app.read_here(|view| Ok(Authority::read(view)?))?;
        let Some((server, authority)) = app.options.identity.as_ref().zip(authority) else {
            let hint = "retry once it has caught up, or use another server";
            return Err(
                Problem::new(StatusCode::SERVICE_UNAVAILABLE, "no_ca", "this server does not have the CA yet", hint).retryable()
            );
        };
        if server.identity.authority() == authority.hash {
            return Ok((server, authority));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
