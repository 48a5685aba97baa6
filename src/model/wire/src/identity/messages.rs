//! The bodies of `POST /v1/join` and `POST /v1/renew`, and the claims in certificates. No body
//! contains a machine's key. The server uses the key that the machine proves in the TLS handshake.

use serde::{Deserialize, Serialize};
use swell_values::{
    principal::Role,
    units::{Millis, Timestamp},
};

/// Age at which a certificate is renewed: a day.
pub const RENEW_EVERY: Millis = Millis::from_secs(86_400);

/// The lifetime of a certificate: 7 days for servers, 30 for other machines.
pub const fn certificate_lifetime(role: Role) -> Millis {
    Millis::from_secs(86_400 * if matches!(role, Role::Server) { 7 } else { 30 })
}

/// Whether a certificate is due for renewal. Only the holder's own clock is used, and that clock
/// may have jumped in either direction since the certificate was received.
pub fn is_renewal_due(received_at: Timestamp, now: Timestamp) -> bool {
    received_at.0.abs_diff(now.0) >= RENEW_EVERY.0
}

/// The answer to `POST /v1/join`.
#[derive(Clone, Serialize, Deserialize)]
pub struct JoinAnswer {
    pub credentials: Credentials,
    /// The cluster's seal key, in hexadecimal. Only a joining server gets it. The server's id is in
    /// its certificate.
    pub seal_key: Option<String>,
}

/// Everything that a machine needs in addition to its key. This is also the response to
/// `POST /v1/renew`, whose request has no body.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// The machine's certificate, as PEM. A server's certificate is followed by the certificates of
    /// the CAs.
    pub chain: String,
    /// The self-signed certificate of the CA to trust from now on, as PEM.
    pub authority: String,
    /// The sequence number of that CA, which is the number of earlier rotations plus one.
    pub authority_number: u64,
    /// HOST:PORT of each server's API.
    pub servers: Vec<String>,
}
