//! Records of tokens. Their times are those of wall clocks: the adopted time stands still between commands, and a token must expire then too.

use serde::{Deserialize, Serialize};

use super::{action::Denial, grant::Grant};
use crate::{
    digest::Digest,
    ids::TokenId,
    principal::Principal,
    tables::{Key, ReadTables, Record, Scan, Table, TablesError, key},
    units::{Millis, Timestamp},
};

/// Time before its expiry from which a token is warned of: 14 days.
pub const EXPIRY_WARNING: Millis = Millis::from_secs(14 * 86_400);

/// A token without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// SHA-256 of the secret, which has 256 random bits and so needs neither salt nor a slow hash.
    pub hash: Digest,
    pub grant: Grant,
    pub created_by: Principal,
    pub created_at: Timestamp,
    /// Time from its creation or last renewal to its expiry.
    pub lifetime: Millis,
    /// For a revoked token, no later than its revocation.
    pub expires_at: Timestamp,
    pub is_revoked: bool,
}

/// State of a token at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TokenState {
    Active,
    /// Valid for no longer than [`EXPIRY_WARNING`].
    Expiring,
    Expired,
    Revoked,
}

impl Token {
    /// Reads the token whose secret has `hash`, valid or not. The time that this takes may tell of hashes, which lead to no secret.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn find<T: ReadTables>(tables: &T, hash: &Digest) -> Result<Option<Self>, TablesError> {
        Ok(tables.get::<Self>(&key(TokenId::of(hash).0))?.filter(|token| token.hash == *hash))
    }

    /// The id by which people and events name it.
    pub fn id(&self) -> TokenId {
        TokenId::of(&self.hash)
    }

    /// The state at `now`.
    pub fn state(&self, now: Timestamp) -> TokenState {
        match self.expires_at.since(now) {
            _ if self.is_revoked => TokenState::Revoked,
            Millis(0) => TokenState::Expired,
            left if left <= EXPIRY_WARNING => TokenState::Expiring,
            _ => TokenState::Active,
        }
    }

    /// The reason for which it proves nothing at `now`. None while it is valid.
    pub fn denial(&self, now: Timestamp) -> Option<Denial> {
        match self.state(now) {
            TokenState::Active | TokenState::Expiring => None,
            TokenState::Expired => Some(Denial::TokenExpired),
            TokenState::Revoked => Some(Denial::TokenRevoked),
        }
    }

    pub(super) fn by_name(&self) -> TokenByName {
        TokenByName { name: self.grant.name.clone(), token: self.id() }
    }

    pub(super) fn by_expiry(&self) -> TokenByExpiry {
        TokenByExpiry { is_of_person: self.grant.role.is_person(), expires_at: self.expires_at, token: self.id() }
    }
}

impl Record for Token {
    const TABLE: Table = Table::Tokens;

    fn key(&self) -> Key {
        key(self.id().0)
    }
}

/// Index of tokens by the name of their holder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenByName {
    pub name: String,
    pub token: TokenId,
}

impl Record for TokenByName {
    const TABLE: Table = Table::TokensByName;

    fn key(&self) -> Key {
        key(self.name.as_str()).then(self.token.0)
    }
}

/// Index of tokens by expiry, those of machines apart from those of people.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenByExpiry {
    pub is_of_person: bool,
    pub expires_at: Timestamp,
    pub token: TokenId,
}

impl TokenByExpiry {
    pub(super) fn prefix(is_of_person: bool) -> Key {
        key(u64::from(is_of_person))
    }
}

impl Record for TokenByExpiry {
    const TABLE: Table = Table::TokensByExpiry;

    fn key(&self) -> Key {
        Self::prefix(self.is_of_person).then(self.expires_at.0).then(self.token.0)
    }
}

/// The first time after `now` at which the token of an agent, runner or gateway expires.
///
/// # Errors
/// When state cannot be read.
pub fn next_machine_expiry<T: ReadTables>(tables: &T, now: Timestamp) -> Result<Option<Timestamp>, TablesError> {
    let machines = TokenByExpiry::prefix(false);
    let later = Scan::prefix(machines.clone()).after(machines.then(now.0).then(u64::MAX));
    Ok(tables.scan::<TokenByExpiry>(&later, 1)?.first().map(|first| first.expires_at))
}
