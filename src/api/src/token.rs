//! The API's views of tokens, and of the sessions that browsers get for them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use swell_model::{
    principal::Role,
    token::{Credential, Token, TokenState},
};

/// A token of a person or machine.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TokenView {
    /// Id of the token, such as `t3f9a0c51d27e`. Not secret.
    pub id: String,
    /// The secret. Only in the answer that creates the token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// Name of its holder.
    pub name: String,
    /// Role of its holder.
    pub role: Role,
    /// `secret`, `certificate` (a machine that joined) or `join` (a token with which machines
    /// join).
    pub kind: String,
    /// The uses that a join token has left, and what joiners may claim: `uses=3 zones=a,b`.
    pub terms: Option<String>,
    /// Present state. A rotation of the CA revokes the join tokens from before.
    pub state: TokenState,
    /// Region with which an agent must join.
    pub region: Option<String>,
    /// Zone with which an agent must join.
    pub zone: Option<String>,
    /// Labels with which an agent must join.
    pub labels: BTreeMap<String, String>,
    /// Addresses that an agent may name. Empty: only the one that it connects from.
    pub addresses: Vec<String>,
    /// Environments whose routes a gateway gets. Empty: all.
    pub environments: Vec<String>,
    /// Principal that created it.
    pub created_by: String,
    /// Time of its creation.
    pub created_at: u64,
    /// Time at which it expires, or ended.
    pub expires_at: u64,
}

impl TokenView {
    /// The token without its secret.
    pub fn new(token: &Token, state: TokenState) -> Self {
        let target = token.grant.target.as_ref();
        let (kind, terms) = match &token.credential {
            Credential::Secret => ("secret", None),
            Credential::Key => ("certificate", None),
            Credential::Join { terms, .. } => ("join", Some(terms.to_string())),
        };
        Self {
            id: token.id().to_string(),
            token: None,
            name: token.grant.name.clone(),
            role: token.grant.role,
            kind: kind.to_owned(),
            terms,
            state,
            region: target.map(|target| target.region.clone()),
            zone: target.map(|target| target.zone.clone()),
            labels: target.map(|target| target.labels.clone()).unwrap_or_default(),
            addresses: target
                .iter()
                .flat_map(|target| &target.addresses)
                .map(ToString::to_string)
                .collect(),
            environments: token
                .grant
                .environments
                .iter()
                .flatten()
                .map(ToString::to_string)
                .collect(),
            created_by: token.created_by.to_string(),
            created_at: token.created_at.0,
            expires_at: token.expires_at.0,
        }
    }
}

/// Identity that a token proves.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct WhoamiView {
    /// Role of the token.
    pub role: Role,
    /// Name of the person or machine that the token was created for.
    pub name: String,
    /// Id of the token.
    pub token_id: String,
    /// Time at which the token expires.
    pub expires_at: u64,
}

/// Code with which one browser can sign in as the holder of a token.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct SignInLinkView {
    /// The code. The link is the server's address followed by `/#sign-in=` and the code.
    pub code: String,
    /// Time at which it expires unused.
    pub expires_at: u64,
}

/// Session of a browser. Its other half is the cookie that comes with this answer.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct BrowserSessionView {
    /// Secret to send as `Authorization: Session KEY`, or as the WebSocket subprotocol
    /// `swell.session.KEY`.
    pub key: String,
    /// Role of the person.
    pub role: Role,
    /// Name of the person.
    pub name: String,
    /// Time at which the session ends, unless its token is revoked before.
    pub expires_at: u64,
}
