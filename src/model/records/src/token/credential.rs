//! The kinds of tokens, distinguished by the credential that their holders present.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

use serde::{Deserialize, Serialize};
use swell_values::{ids::EnvironmentName, units::Timestamp};

use super::grant::joined;

/// The kind of credential whose hash a token stores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credential {
    /// A secret, sent with each request.
    Secret,
    /// The secret of a sign-in through the identity provider, which alone can renew it.
    SignIn {
        /// No renewal reaches past this time.
        ends_at: Timestamp,
    },
    /// The public key of a machine that joined. The machine proves possession of the key in each
    /// TLS handshake.
    Key,
    /// A secret with which machines of the token's role can join. It allows nothing else.
    Join {
        terms: Box<JoinTerms>,
        /// The number of the CA that was active when the token was created.
        authority: u64,
    },
}

/// The claims that a join token allows. In regions, zones and label values, `*` allows any value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinTerms {
    pub uses_left: u32,
    /// The allowed regions. An empty set allows only `default`.
    pub regions: BTreeSet<String>,
    /// The allowed zones. An empty set allows only `default`.
    pub zones: BTreeSet<String>,
    /// The labels that an agent may claim, with their allowed values. An agent need not claim any
    /// of them. A runner gets all of them.
    pub labels: BTreeMap<String, BTreeSet<String>>,
    /// The addresses that an agent may claim. An empty set allows only the address that the agent
    /// connects from.
    pub addresses: BTreeSet<IpAddr>,
    /// The environments whose routes a gateway gets. None means all environments.
    pub environments: Option<BTreeSet<EnvironmentName>>,
}

impl fmt::Display for JoinTerms {
    /// Formats the terms like `uses=3 zones=a,b labels=role=web`.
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
