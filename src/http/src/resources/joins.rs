//! `/v1/join-tokens`, `/v1/join` and `/v1/renew`: how machines get their certificates. A key is
//! certified only if the machine proved it in the TLS handshake. No body is read until the join
//! token is verified.

use std::{collections::BTreeSet, sync::Arc};

use axum::{Extension, Json, extract::State};

use super::{
    authority::signer,
    tokens::{created, granted_environments, parsed},
};
use crate::{
    app::{Answer, App},
    auth::{caller::Caller, peer::Peer},
    enforcement::authentication::token_of,
    input::{Body, Guards},
    problem::Problem,
};
use swell_api::access::token::{JoinTermsView, NewJoinToken, TokenView};
use swell_records::{
    cluster::Cluster,
    identity::{Applicant, Claims, IdentityAction, IdentityRejection},
    rejection::{Rejection, RuleError},
    server::Servers,
    token::{Credential, Denial, JoinTerms},
};
use swell_rules::authentication::identity::join::Join;
use swell_security::{JoinToken, certificate::PublicKey, tokens};
use swell_values::{
    ids::TokenId,
    principal::{Principal, Role},
    subject::Subject,
    units::Millis,
};
use swell_wire::{
    identity::{Credentials, JoinAnswer},
    interfaces::{Proposal, ProposeError},
};

const DEFAULT_LIFETIME: Millis = Millis::from_secs(3600);

/// Creates a token with which machines join the cluster. Use `/v1/tokens` to list, renew or revoke
/// it.
#[utoipa::path(
    post, path = "/v1/join-tokens", operation_id = "createJoinToken", tag = "tokens",
    request_body = NewJoinToken, responses((status = CREATED, body = TokenView)),
)]
pub async fn create_token(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(new): Body<NewJoinToken>,
) -> Result<Answer<TokenView>, Problem> {
    let terms = Box::new(JoinTerms {
        uses_left: new.uses.unwrap_or(1),
        regions: BTreeSet::from_iter(new.regions),
        zones: BTreeSet::from_iter(new.zones),
        labels: new
            .labels
            .into_iter()
            .map(|(name, values)| (name, BTreeSet::from_iter(values)))
            .collect(),
        addresses: parsed("addresses", &new.addresses)?,
        environments: granted_environments(new.role, &new.environments, new.all_environments)?,
    });

    let secret = tokens::generate(new.role).map_err(Problem::internal)?;
    let hash = tokens::hash(&secret);
    let lifetime = new.lifetime_ms.map_or(DEFAULT_LIFETIME, Millis);
    let action =
        IdentityAction::CreateJoinToken { hash, role: new.role, terms, lifetime, why: new.why };
    let outcome = app.propose(caller, guards, action).await?;
    let (_, authority) = signer(&app).await?;
    let token =
        JoinToken { secret, authority: authority.hash, servers: servers(&app)?.api_addresses() };
    created(&app, &outcome, TokenId::of(&hash), token.to_string())
}

/// Tells the holder of a join token what the token allows, so that `swell join` can write the
/// machine's settings.
pub async fn terms(
    State(app): State<App>,
    Caller(sender): Caller,
    Extension(peer): Extension<Arc<Peer>>,
) -> Result<Json<JoinTermsView>, Problem> {
    let token = token_of(&app, &sender)?;
    let Credential::Join { terms, .. } = &token.credential else {
        return Err(Rejection::NotFound(Subject::Token(token.id())).into());
    };
    Ok(Json(JoinTermsView {
        role: token.grant.role,
        terms: JoinTerms::clone(terms),
        is_expired: app.node.now() >= token.expires_at,
        address: peer.address,
    }))
}

/// Admits a machine to the cluster, and issues a certificate for its key.
pub async fn join(
    State(app): State<App>,
    Caller(sender): Caller,
    Extension(peer): Extension<Arc<Peer>>,
    Body(applicant): Body<Applicant>,
) -> Result<Json<JoinAnswer>, Problem> {
    let key = proved_key(&peer)?;
    let role = applicant.role();
    // Check before proposing, so that an ended token cannot add entries to the log.
    let view = app.node.linearizable_view().await?;
    let token = token_of(&app, &sender)?;
    let join = Join { token: &token, key: key.hash, applicant: &applicant, peer: peer.address };
    if let Err(RuleError::Rejected(rejection)) =
        join.check(&view, app.node.now(), Cluster::load(&view)?.clock.uptime)
    {
        return Err(refuse(&app, sender, rejection));
    }

    let action = IdentityAction::Join {
        token: token.id(),
        key: key.hash,
        applicant: Box::new(applicant.clone()),
        peer: peer.address,
    };
    propose(&app, sender, action).await?;

    let name = match applicant {
        Applicant::Agent { name, .. }
        | Applicant::Runner { name, .. }
        | Applicant::Gateway { name } => name,
        Applicant::Server(_) => {
            let removed = Rejection::from(IdentityRejection::KeyUsed(TokenId::of(&key.hash)));
            servers(&app)?.with_key(key.hash).ok_or(removed)?.to_string()
        }
    };

    let seal_key = match &app.options.identity {
        Some(server) if role == Role::Server => Some(server.seal_key.to_hex()),
        _ => None,
    };
    Ok(Json(JoinAnswer { credentials: certify(&app, key, role, name).await?, seal_key }))
}

/// Issues a new certificate for a machine's key. The leader decides, so a server that has missed a
/// revocation cannot renew the certificate.
pub async fn renew(
    State(app): State<App>,
    Caller(sender): Caller,
    Extension(peer): Extension<Arc<Peer>>,
) -> Result<Json<Credentials>, Problem> {
    let key = proved_key(&peer)?;
    propose(&app, sender.clone(), IdentityAction::Renew { token: TokenId::of(&key.hash) }).await?;
    Ok(Json(certify(&app, key, sender.role, sender.name).await?))
}

fn proved_key(peer: &Peer) -> Result<&PublicKey, Problem> {
    let hint = "connect by TLS with a client certificate, which may be self-signed";
    peer.key.as_ref().filter(|key| key.is_certifiable()).ok_or_else(|| {
        Problem::invalid("the connection has no client certificate with a P-256 key", hint)
    })
}

/// Proposes `action`, and waits until this server has applied it, whether or not it produced an
/// event.
async fn propose(app: &App, sender: Principal, action: IdentityAction) -> Result<(), Problem> {
    let outcome = match app.proposer.propose(Proposal::new(action, sender.clone())).await {
        Err(ProposeError::Rejected(rejection)) => return Err(refuse(app, sender, rejection)),
        proposed => proposed?,
    };
    app.node.wait_applied(outcome.index).await?;
    Ok(())
}

fn refuse(app: &App, sender: Principal, rejection: Rejection) -> Problem {
    let denial = match rejection {
        Rejection::TokenRevoked(_) => Denial::TokenRevoked,
        Rejection::Identity(
            IdentityRejection::Expired(_) | IdentityRejection::FormerAuthority(_),
        ) => Denial::TokenExpired,
        Rejection::Identity(IdentityRejection::UsedUp(_)) => Denial::TokenUsedUp,
        Rejection::Identity(IdentityRejection::Lapsed(_)) => Denial::CertificateExpired,
        _ => Denial::Forbidden,
    };
    app.denials.record(sender, denial, &format!("certificate: {rejection}"));
    rejection.into()
}

async fn certify(
    app: &App,
    key: &PublicKey,
    role: Role,
    name: String,
) -> Result<Credentials, Problem> {
    let (server, authority) = signer(app).await?;
    let credentials = server
        .certify(&authority, key, &Claims { role, name, generation: server.generation })
        .map_err(Problem::internal)?;
    Ok(Credentials { servers: servers(app)?.api_addresses(), ..credentials })
}

fn servers(app: &App) -> Result<Servers, Problem> {
    app.read_here(|view| Ok(Servers::load(view)?))
}
