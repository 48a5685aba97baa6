//! The CA certificates with which the client verifies servers. It uses those in `ca_file` if that
//! is set, otherwise those that `swell login` stored, otherwise the system's.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use reqwest::{Certificate, Url, redirect};

use super::{
    client::shown,
    config::{Settings, user_folder},
    credentials::write_secret,
    failure::{Exit, Failure, Result, file_error},
};
use swell_api::cluster::AuthorityView;
use swell_model::digest::Digest;
use swell_security::tls::pinned_client_config;
use swell_system::error_chain::chain;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// The file of CA certificates for the configured servers. `None` if the system's CAs apply.
pub fn file(settings: &Settings, var: &dyn Fn(&str) -> Option<String>) -> Option<PathBuf> {
    let encrypted: Vec<Url> =
        settings.servers().into_iter().filter(|server| server.scheme() == "https").collect();
    let first = encrypted.first()?;
    settings
        .value("ca_file")
        .map(PathBuf::from)
        .or_else(|| stored_file(first, var).filter(|path| path.exists()))
}

/// Reads a file of CA certificates.
pub fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).map_err(|error| file_error("read", path, &error))
}

/// The certificates in `pem`; at least one.
pub fn parse(pem: &str) -> Result<Vec<Certificate>> {
    let parsed = Certificate::from_pem_bundle(pem.as_bytes())
        .ok()
        .filter(|certificates| !certificates.is_empty());
    let hint =
        "name a PEM file with --ca-file, such as the output of `swell cluster ca show --pem`";
    parsed.ok_or_else(|| {
        Failure::usage("the file of the authorities holds no certificate").hint(hint)
    })
}

/// Stores the CA certificates in `pem` for each of `servers`.
pub fn store(servers: &[Url], pem: &str, var: &dyn Fn(&str) -> Option<String>) -> Result<()> {
    let mut files = servers.iter().filter_map(|server| stored_file(server, var));
    files.try_for_each(|path| {
        write_secret(&path, pem).map_err(|error| file_error("write", &path, &error))
    })
}

fn stored_file(server: &Url, var: &dyn Fn(&str) -> Option<String>) -> Option<PathBuf> {
    Some(user_folder(var)?.join(format!(
        "ca/{}_{}.pem",
        server.host_str()?,
        server.port_or_known_default()?
    )))
}

/// Fetches the certificate of the cluster's CA. Uses the first of `servers` that proves that the CA
/// with this hash issued its certificate.
pub async fn fetch(servers: &[Url], hash: Digest, token: &str) -> Result<String> {
    let mut failure =
        Failure::usage("--ca-hash is for a server with TLS").hint("write --addr https://HOST:PORT");
    for server in servers.iter().filter(|server| server.scheme() == "https") {
        let detail = match fetch_from(server, hash, token).await {
            Ok(authority) => return Ok(authority.certificate),
            Err(error) => {
                format!(
                    "failed to fetch the CA with this hash from {}: {}",
                    shown(server),
                    chain(&error.without_url())
                )
            }
        };
        failure = Failure::new(Exit::NotAllowed, "untrusted", detail)
            .hint("check the address, the token, and the hash that `swell cluster ca show` prints");
    }
    Err(failure)
}

async fn fetch_from(server: &Url, hash: Digest, token: &str) -> reqwest::Result<AuthorityView> {
    let client =
        reqwest::Client::builder().tls_backend_preconfigured(pinned_client_config(hash)).no_proxy();
    let client = client.redirect(redirect::Policy::none()).timeout(ANSWER_WITHIN).build()?;
    client
        .get(format!("{}/v1/cluster/ca", shown(server)))
        .bearer_auth(token)
        .send()
        .await?
        .error_for_status()?
        .json()
        .await
}
