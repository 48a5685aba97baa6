//! Records of people. Their times are wall-clock times, like those of tokens.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_values::{digest::Digest, ids::TokenId, units::Timestamp};

use crate::tables::{Key, ReadTables, Record, Table, TablesError, key};

/// An account at the identity provider that has signed in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Person {
    /// The name that the account reserved at its first sign-in. It never changes, and every
    /// person's token with this name belongs to the account.
    pub name: String,
    pub issuer: String,
    pub subject: String,
    pub groups: BTreeSet<String>,
    /// When the provider last confirmed the account and its groups.
    pub confirmed_at: Timestamp,
    /// From this time on, no token of the person is accepted.
    pub access_until: Timestamp,
    /// The sealed refresh token of the latest sign-in.
    pub refresh_token: Option<Vec<u8>>,
    /// When the refresh token is used next.
    pub renew_at: Timestamp,
    /// The tokens of the latest sign-ins, oldest first.
    pub sign_ins: Vec<TokenId>,
    /// The code of the person's latest [`ConfirmedLogin`].
    pub login: Option<Digest>,
}

impl Person {
    /// Reads the person who has reserved `name`.
    pub fn get<T: ReadTables>(tables: &T, name: &str) -> Result<Option<Self>, TablesError> {
        tables.get(&key(name))
    }

    /// This person's entry in the index of accounts.
    pub fn by_account(&self) -> PersonByAccount {
        PersonByAccount {
            issuer: self.issuer.clone(),
            subject: self.subject.clone(),
            name: self.name.clone(),
        }
    }

    /// This person's entry in the index of renewals.
    pub fn by_renewal(&self) -> PersonByRenewal {
        PersonByRenewal { renew_at: self.renew_at, name: self.name.clone() }
    }
}

impl Record for Person {
    const TABLE: Table = Table::People;

    fn key(&self) -> Key {
        key(self.name.as_str())
    }
}

/// Index of people by issuer and subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersonByAccount {
    pub issuer: String,
    pub subject: String,
    pub name: String,
}

impl PersonByAccount {
    /// The key of an account.
    pub fn key_of(issuer: &str, subject: &str) -> Key {
        key(issuer).then(subject)
    }
}

impl Record for PersonByAccount {
    const TABLE: Table = Table::PeopleByAccount;

    fn key(&self) -> Key {
        Self::key_of(&self.issuer, &self.subject)
    }
}

/// Index of the people who have a refresh token, by the time of its next use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersonByRenewal {
    pub renew_at: Timestamp,
    pub name: String,
}

impl Record for PersonByRenewal {
    const TABLE: Table = Table::PeopleByRenewal;

    fn key(&self) -> Key {
        key(self.renew_at.0).then(self.name.as_str())
    }
}

/// A code of `swell login` that a person has confirmed, and that the command has yet to redeem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmedLogin {
    /// Hash of the code.
    pub code: Digest,
    /// The sign-in in which the person confirmed the code.
    pub sign_in: TokenId,
}

impl ConfirmedLogin {
    /// The key of the login whose code has this hash.
    pub fn key_of(code: &Digest) -> Key {
        key(code.hex().as_str())
    }
}

impl Record for ConfirmedLogin {
    const TABLE: Table = Table::ConfirmedLogins;

    fn key(&self) -> Key {
        Self::key_of(&self.code)
    }
}
