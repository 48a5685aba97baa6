//! The kinds of tokens, by what their holders show. Knows nothing of how that is checked.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

use super::grant::joined;
use crate::ids::EnvironmentName;

/// The thing whose hash a token has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credential {
    /// A secret, sent with each request.
    Secret,
    /// The public key of a machine that joined, proved in each TLS handshake.
    Key,
    /// A secret with which machines of the token's role join, and do nothing else.
    Join {
        terms: Box<JoinTerms>,
        /// The number of the CA that signed when it was created.
        authority: u64,
    },
}

/// The claims that a join token allows. Among regions, zones and values of labels, `*` stands for
/// any.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinTerms {
    pub uses_left: u32,
    /// Empty: only `default`.
    pub regions: BTreeSet<String>,
    /// Empty: only `default`.
    pub zones: BTreeSet<String>,
    /// The labels that an agent may have, with their values. It need not have any. A runner gets
    /// them all.
    pub labels: BTreeMap<String, BTreeSet<String>>,
    /// Empty: only the one that an agent connects from.
    pub addresses: BTreeSet<IpAddr>,
    /// The environments whose routes gateways get. None: all.
    pub environments: Option<BTreeSet<EnvironmentName>>,
}

impl fmt::Display for JoinTerms {
    /// Writes `uses=3 zones=a,b labels=role=web`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels = self
            .labels
            .iter()
            .flat_map(|(name, values)| values.iter().map(move |value| format!("{name}={value}")));
        let lists = [
            ("regions", joined(&self.regions)),
            ("zones", joined(&self.zones)),
            ("labels", joined(labels)),
            ("addresses", joined(&self.addresses)),
            ("environments", joined(self.environments.iter().flatten())),
        ];
        write!(f, "uses={}", self.uses_left)?;
        lists
            .iter()
            .filter(|(_, list)| !list.is_empty())
            .try_for_each(|(name, list)| write!(f, " {name}={list}"))
    }
}
