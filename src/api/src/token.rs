//! The API's views of tokens, and of the browser sessions that are created from them.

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
    /// The token's secret. Present only in the response that creates the token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// Name of the token's holder.
    pub name: String,
    /// Role of the token's holder.
    pub role: Role,
    /// `secret`, `certificate` (a machine that joined) or `join` (a token with which machines
    /// join).
    pub kind: String,
    /// For a join token, its remaining uses and what joining machines may claim, such as
    /// `uses=3 zones=a,b`.
    pub terms: Option<String>,
    /// Current state. Rotating the CA revokes all earlier join tokens.
    pub state: TokenState,
    /// Region with which an agent must join.
    pub region: Option<String>,
    /// Zone with which an agent must join.
    pub zone: Option<String>,
    /// Labels with which an agent must join.
    pub labels: BTreeMap<String, String>,
    /// Addresses that an agent may declare. If empty, only the address that it connects from is
    /// allowed.
    pub addresses: Vec<String>,
    /// Environments whose routes a gateway receives. If empty, it receives all routes.
    pub environments: Vec<String>,
    /// Principal that created the token.
    pub created_by: String,
    /// Time at which the token was created.
    pub created_at: u64,
    /// Time at which the token expires, or at which it ended.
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

/// Identity that a token authenticates.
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
    /// Time at which the code expires if it is not used.
    pub expires_at: u64,
}

/// Session of a browser. Requests need both its `key` and the cookie that this response sets.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct BrowserSessionView {
    /// Secret to send as `Authorization: Session KEY`, or as the WebSocket subprotocol
    /// `swell.session.KEY`.
    pub key: String,
    /// Role of the person.
    pub role: Role,
    /// Name of the person.
    pub name: String,
    /// Time at which the session ends, unless its token is revoked earlier.
    pub expires_at: u64,
}
