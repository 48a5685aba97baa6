//! The first contact with a cluster, whose CA the client knows only by its hash.

use std::time::Duration;

use reqwest::{Url, redirect};

use crate::{
    api,
    client::shown,
    error::{ClientError, ErrorKind, Result},
};
use swell_api::access::sso::SignInOptionsView;
use swell_security::tls::pinned_client_config;
use swell_system::error_chain::chain;
use swell_values::digest::Digest;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Fetches the certificate of the cluster's CA. Uses the first of `servers` that proves that the CA
/// with this hash issued its certificate.
pub async fn fetch_authority(servers: &[Url], hash: Digest) -> Result<String> {
    let mut failure = ClientError::new(
        ErrorKind::Invalid,
        "usage",
        "--ca-hash needs a server address that begins with https://",
    )
    .hint("write --addr https://HOST:PORT");
    for server in servers.iter().filter(|server| server.scheme() == "https") {
        let detail = match fetch_from(server, hash).await {
            Ok(SignInOptionsView { ca: Some(certificate), .. }) => return Ok(certificate),
            Ok(_) => format!("{} does not have the CA yet", shown(server)),
            Err(error) => {
                format!(
                    "failed to fetch the CA with this hash from {}: {}",
                    shown(server),
                    chain(&error.without_url())
                )
            }
        };
        failure = ClientError::new(ErrorKind::NotAllowed, "untrusted", detail)
            .hint("check the address, and the hash that `swell cluster ca show` prints");
    }
    Err(failure)
}

async fn fetch_from(server: &Url, hash: Digest) -> reqwest::Result<SignInOptionsView> {
    let client =
        reqwest::Client::builder().tls_backend_preconfigured(pinned_client_config(hash)).no_proxy();
    let client = client.redirect(redirect::Policy::none()).timeout(ANSWER_WITHIN).build()?;
    client
        .get(format!("{}{}", shown(server), api::get_sign_in_options().target()))
        .send()
        .await?
        .error_for_status()?
        .json()
        .await
}
