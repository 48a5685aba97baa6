//! The settings of the site's OpenID Connect provider.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_values::units::Millis;

use crate::tables::{Key, ReadTables, Record, Table, TablesError, key};

/// The provider through which people sign in. A cluster has at most one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityProvider {
    pub issuer: String,
    pub client_id: String,
    /// The sealed client secret. None for a public client.
    pub client_secret: Option<Vec<u8>>,
    /// The only CA certificates that are trusted, as PEM. None trusts those of the system.
    pub ca: Option<String>,
    /// The scopes beside `openid`. An empty set asks for the usual ones that the provider has.
    pub scopes: BTreeSet<String>,
    /// Whether `prompt=consent` accompanies `offline_access`, as the standard requires.
    pub prompts_consent: bool,
    pub name_claim: String,
    pub groups_claim: String,
    /// The groups whose members are administrators.
    pub admin_groups: BTreeSet<String>,
    /// The groups that may sign in, beside administrators. An empty set allows everyone.
    pub allowed_groups: BTreeSet<String>,
    /// How long a sign-in lasts after the provider last confirmed it.
    pub lifetime: Millis,
    pub renew_every: Millis,
}

impl IdentityProvider {
    /// A provider with the default settings.
    pub fn new(issuer: &str, client_id: &str) -> Self {
        Self {
            issuer: issuer.to_owned(),
            client_id: client_id.to_owned(),
            client_secret: None,
            ca: None,
            scopes: BTreeSet::new(),
            prompts_consent: true,
            name_claim: "email".to_owned(),
            groups_claim: "groups".to_owned(),
            admin_groups: BTreeSet::new(),
            allowed_groups: BTreeSet::new(),
            lifetime: Millis::from_secs(12 * 3600),
            renew_every: Millis::from_secs(20 * 60),
        }
    }

    /// Reads the cluster's provider.
    pub fn get<T: ReadTables>(tables: &T) -> Result<Option<Self>, TablesError> {
        tables.get(&key(0_u64))
    }

    /// Whether secrets and refresh tokens of this provider are valid for `other`.
    pub fn is_same_client(&self, other: &Self) -> bool {
        self.issuer == other.issuer && self.client_id == other.client_id
    }
}

impl Record for IdentityProvider {
    const TABLE: Table = Table::IdentityProvider;

    fn key(&self) -> Key {
        key(0_u64)
    }
}
