//! The commands on the identity provider, on people and on their sessions.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_values::{digest::Digest, ids::TokenId, units::Timestamp};

use super::IdentityProvider;
use crate::token::BrowserSession;

/// Actions on people. Administrators propose the first two. A server proposes the others, after it
/// has verified the sender or the provider's answer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PersonAction {
    /// Sets or removes the provider, and emits `cluster.sso-edited` for each changed setting. With
    /// another issuer or client, everyone has to sign in again.
    SetProvider { provider: Option<Box<IdentityProvider>> },
    /// Revokes a person's tokens and grants, frees the name, and emits `person.removed`.
    Remove { name: String, why: Option<String> },
    /// Creates the token of a sign-in, and emits `person.signed-in`.
    SignIn { claims: Box<Claims>, refresh_token: Option<Vec<u8>>, token: Digest },
    /// Ends one session of a browser. Without a session, revokes the token of a sign-in. Emits
    /// `person.signed-out`.
    SignOut { token: TokenId, session: Option<BrowserSession> },
    /// Claims the renewal that was due at `renew_at`, so that only one server uses the refresh
    /// token. Discards that token if the person holds nothing that it could keep valid.
    BeginRenewal { name: String, renew_at: Timestamp },
    /// Records the provider's answer to the sealed refresh token whose hash is `used`. May emit
    /// `person.groups-changed` or `person.access-ended`.
    FinishRenewal { name: String, used: Digest, result: RenewalResult },
    /// Records that the holder of `sign_in` confirmed a code of `swell login`.
    ConfirmLogin { code: Digest, sign_in: TokenId },
    /// Creates the token for a confirmed code, and emits `person.signed-in`.
    RedeemLogin { code: Digest, token: Digest },
}

/// What the provider has verifiably said about an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    pub issuer: String,
    pub subject: String,
    pub name: String,
    /// Whether the provider has verified the email address that serves as the name. None if it
    /// does not say, or if the name is something else.
    pub is_name_verified: Option<bool>,
    pub groups: BTreeSet<String>,
}

/// The provider's answer to a refresh token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RenewalResult {
    Accepted {
        /// The sealed successor, if the provider rotates refresh tokens.
        refresh_token: Option<Vec<u8>>,
        /// None if the claims could not be read or verified. Nothing is extended then.
        groups: Option<BTreeSet<String>>,
    },
    Refused,
}
