//! The operations on tokens and secrets.

use serde::de::IgnoredAny;

use crate::request::Request;
use swell_api::{
    access::{
        secret::{
            RemoveSecret, RevealSecret, RevealedSecretView, RevokeSecretVersion, SecretFilter,
            SecretOwner, SecretView, SetSecret,
        },
        token::{
            NewJoinToken, NewToken, Renewal, SignInLinkView, TokenFilter, TokenView, WhoamiView,
        },
    },
    page::Page,
    request::Why,
};

/// Creates a token with which machines join the cluster.
pub fn create_join_token(body: &NewJoinToken) -> Request<TokenView> {
    Request::post("/v1/join-tokens", &[]).json(body)
}

/// Lists secrets by name, without their values.
pub fn list_secrets(query: &SecretFilter) -> Request<Page<SecretView>> {
    Request::get("/v1/secrets", &[]).query(query)
}

/// Creates or changes a secret.
pub fn set_secret(body: &SetSecret) -> Request<SecretView> {
    Request::post("/v1/secrets", &[]).json(body)
}

/// Shows the versions of a secret and the releases that run with them.
pub fn get_secret(name: &str, query: &SecretOwner) -> Request<SecretView> {
    Request::get("/v1/secrets/{name}", &[name]).query(query)
}

/// Destroys all versions of a secret.
pub fn remove_secret(name: &str, query: &RemoveSecret) -> Request<IgnoredAny> {
    Request::delete("/v1/secrets/{name}", &[name]).query(query)
}

/// Reveals a value, after recording who asked.
pub fn reveal_secret(name: &str, body: &RevealSecret) -> Request<RevealedSecretView> {
    Request::post("/v1/secrets/{name}/reveal", &[name]).json(body)
}

/// Destroys an earlier version of a secret.
pub fn revoke_secret_version(name: &str, body: &RevokeSecretVersion) -> Request<SecretView> {
    Request::post("/v1/secrets/{name}/revoke", &[name]).json(body)
}

/// Creates the code for a sign-in link.
pub fn create_sign_in_link() -> Request<SignInLinkView> {
    Request::post("/v1/sign-in-links", &[])
}

/// Lists tokens by the names of their holders.
pub fn list_tokens(query: &TokenFilter) -> Request<Page<TokenView>> {
    Request::get("/v1/tokens", &[]).query(query)
}

/// Creates a token.
pub fn create_token(body: &NewToken) -> Request<TokenView> {
    Request::post("/v1/tokens", &[]).json(body)
}

/// Changes the expiry of a token, even if it has already expired.
pub fn renew_token(id: &str, body: &Renewal) -> Request<TokenView> {
    Request::post("/v1/tokens/{id}/renew", &[id]).json(body)
}

/// Permanently revokes a token, and closes its sessions and streams.
pub fn revoke_token(id: &str, body: &Why) -> Request<TokenView> {
    Request::post("/v1/tokens/{id}/revoke", &[id]).json(body)
}

/// Shows the identity of the caller's token.
pub fn get_identity() -> Request<WhoamiView> {
    Request::get("/v1/whoami", &[])
}

/// Shows a token, without its secret.
pub fn get_token(id: &str) -> Request<TokenView> {
    Request::get("/v1/tokens/{id}", &[id])
}
