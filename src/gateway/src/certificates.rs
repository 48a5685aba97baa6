//! The certificates that a gateway serves, chosen by the name that a client asks for. `keeper`
//! knows where they come from.

pub mod keeper;

use std::{collections::HashMap, sync::Arc};

use arc_swap::ArcSwap;
use rustls::{
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use swell_model::units::Timestamp;

/// The path below which an authority asks for the answer to its challenge (RFC 8555, 8.3).
pub const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// One source of a certificate, for metrics.
#[derive(Debug, Clone)]
pub struct Status {
    /// The path of a file, or a host that the cluster orders for.
    pub source: String,
    /// The end of the certificate in use.
    pub not_after: Timestamp,
    /// Whether a person should look: its file cannot be used, or it ends soon.
    pub has_problem: bool,
}

#[derive(Debug, Default)]
struct Live {
    /// By host name or wildcard.
    by_name: HashMap<String, Arc<CertifiedKey>>,
    /// For clients that name no host: that of the first file.
    unnamed: Option<Arc<CertifiedKey>>,
    /// The thumbprints of the cluster's accounts, by the hosts that it orders for.
    thumbprints: HashMap<String, String>,
    statuses: Vec<Status>,
}

/// The certificates in use. A change applies to the next handshake, and no connection is touched.
#[derive(Debug, Default)]
pub struct Certificates(ArcSwap<Live>);

impl Certificates {
    /// The certificate for `host`, which is in lower case. A wildcard matches one label.
    pub fn of(&self, host: &str) -> Option<Arc<CertifiedKey>> {
        let live = self.0.load();
        live.by_name
            .get(host)
            .or_else(|| live.by_name.get(&format!("*.{}", host.split_once('.')?.1)))
            .cloned()
    }

    /// The answer to a request for `path` at `host`, if it is the challenge of an order of this
    /// cluster.
    pub fn challenge_answer(&self, host: &str, path: &str) -> Option<String> {
        let is_token = |token: &&str| {
            (1..=512).contains(&token.len())
                && token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        let token = path.strip_prefix(CHALLENGE_PATH).filter(is_token)?;
        Some(format!("{token}.{}", self.0.load().thumbprints.get(host)?))
    }

    /// The state of each certificate.
    pub fn statuses(&self) -> Vec<Status> {
        self.0.load().statuses.clone()
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        hello.server_name().map_or_else(
            || self.0.load().unnamed.clone(),
            |name| self.of(&name.to_ascii_lowercase()),
        )
    }
}
