//! Builds HTTP clients according to the crate's rule for proxies and certificates.

use std::{error::Error as _, io, iter, time::Duration};

use reqwest::{Certificate, Client, Response, redirect};

use swell_values::units::Millis;

/// The kind of address that a client is for.
pub(crate) enum Destination {
    /// Plain HTTP. The system's authorities are not read, since a machine may have none.
    Http,
    /// https, verified by the system's authorities.
    Https,
    /// https, verified by these authorities alone.
    HttpsVerifiedBy(Vec<Certificate>),
    /// https to a forge or a public certificate authority, reached through `https_proxy`.
    HttpsPublic,
}

impl Destination {
    /// The destination for a URL's scheme, if that is http or https.
    pub(crate) fn of_scheme(scheme: &str) -> Option<Self> {
        match scheme {
            "http" => Some(Self::Http),
            "https" => Some(Self::Https),
            _ => None,
        }
    }
}

/// Builds a client. `timeout` covers a whole request, from connecting to the end of the body.
pub(crate) fn build(destination: Destination, timeout: Duration) -> reqwest::Result<Client> {
    // Do not pool connections: a pooled connection would die with the threads of the leadership
    // term that opened it.
    let client = Client::builder().redirect(redirect::Policy::none()).pool_max_idle_per_host(0);
    let client = match destination {
        Destination::Http => client.no_proxy().tls_certs_only([]),
        Destination::Https => client.no_proxy(),
        Destination::HttpsVerifiedBy(authorities) => client.no_proxy().tls_certs_only(authorities),
        Destination::HttpsPublic => client,
    };
    client.timeout(timeout).user_agent(concat!("swell/", env!("CARGO_PKG_VERSION"))).build()
}

/// Reads the body of a response. Returns `None` as soon as it is longer than `bytes_max`.
pub(crate) async fn body(
    mut response: Response,
    bytes_max: usize,
) -> reqwest::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if bytes.len() + chunk.len() > bytes_max {
            return Ok(None);
        }
        bytes.extend(chunk);
    }
    Ok(Some(bytes))
}

/// Says in a few words why a request failed. Leaves out the URL, which may hold a secret.
pub(crate) fn describe(error: reqwest::Error, timeout: Millis) -> String {
    if error.is_timeout() {
        return format!("no answer within {timeout}");
    }
    let error = error.without_url();
    let cause = iter::successors(error.source(), |&cause| cause.source()).last().unwrap_or(&error);
    match cause.downcast_ref::<io::Error>() {
        Some(cause) if cause.kind() == io::ErrorKind::ConnectionRefused => {
            "connection refused".to_owned()
        }
        Some(cause) if cause.kind() == io::ErrorKind::ConnectionReset => {
            "connection reset".to_owned()
        }
        _ => cause.to_string(),
    }
}
