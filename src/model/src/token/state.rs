//! Records of tokens. Their times are those of wall clocks: the adopted time stands still between
//! commands, and a token must expire then too. The keys of machines age with the cluster's uptime
//! instead, so that no clock and no outage locks a fleet out.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{action::Denial, credential::Credential, grant::Grant};
use crate::{
    check::{Check, is_enforced},
    digest::Digest,
    identity::Authority,
    ids::TokenId,
    principal::Principal,
    tables::{Key, ReadTables, Record, Scan, Table, TablesError, key},
    units::{Millis, Timestamp},
};

/// Time before its expiry from which a token is warned of: 14 days.
pub const EXPIRY_WARNING: Millis = Millis::from_secs(14 * 86_400);

/// Time after its expiry for which a key may still renew: 90 days.
pub const RENEWAL_GRACE: Millis = Millis::from_secs(90 * 86_400);

/// A token without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// SHA-256 of the key, or of the secret, which has 256 random bits and so needs neither salt
    /// nor a slow hash.
    pub hash: Digest,
    pub credential: Credential,
    pub grant: Grant,
    pub created_by: Principal,
    pub created_at: Timestamp,
    /// Time from its creation or last renewal to its expiry.
    pub lifetime: Millis,
    /// For a revoked token, no later than its revocation.
    pub expires_at: Timestamp,
    /// The cluster's uptime at which its lifetime is over.
    pub expires_at_uptime: Millis,
    pub is_revoked: bool,
}

/// State of a token at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TokenState {
    Active,
    /// Valid for no longer than [`EXPIRY_WARNING`].
    Expiring,
    Expired,
    Revoked,
}

impl Token {
    /// Reads the token whose secret has `hash`, valid or not. The time that this takes may tell of
    /// hashes, which lead to no secret.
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
            // Keys renew themselves, and join tokens are meant to end soon.
            left if left <= EXPIRY_WARNING && self.credential == Credential::Secret => {
                TokenState::Expiring
            }
            _ => TokenState::Active,
        }
    }

    /// The same as people are shown it: a join token that a rotation of the CA has ended counts as
    /// revoked.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn shown_state<T: ReadTables>(
        &self,
        tables: &T,
        now: Timestamp,
    ) -> Result<TokenState, TablesError> {
        Ok(if self.is_of_former_authority(tables)? { TokenState::Revoked } else { self.state(now) })
    }

    /// The reason for which it proves nothing at `now`. None while it is valid.
    pub fn denial(&self, now: Timestamp) -> Option<Denial> {
        match self.state(now) {
            TokenState::Active | TokenState::Expiring => None,
            TokenState::Expired => Some(Denial::TokenExpired),
            TokenState::Revoked => Some(Denial::TokenRevoked),
        }
    }

    /// The time until which its sessions and streams may go on. None if they must end.
    pub fn sessions_end(&self, now: Timestamp) -> Option<Timestamp> {
        let end =
            if self.credential == Credential::Key { Timestamp(u64::MAX) } else { self.expires_at };
        (now < end && !self.is_revoked).then_some(end)
    }

    /// Whether the cluster has run for all of its lifetime.
    pub(crate) fn is_outlived(&self, uptime: Millis) -> bool {
        uptime >= self.expires_at_uptime
    }

    /// Whether it is a join token from before the last rotation. Its text names the former CA,
    /// whose thief could pass for a server and be given the secret.
    pub(crate) fn is_of_former_authority<T: ReadTables>(
        &self,
        tables: &T,
    ) -> Result<bool, TablesError> {
        let Credential::Join { authority, .. } = self.credential else { return Ok(false) };
        Ok(authority != Authority::present_number(tables)?)
    }

    /// Whether only an administrator can renew this key.
    pub(crate) fn has_lapsed(&self, uptime: Millis) -> bool {
        let grace = if is_enforced(Check::RenewalGrace) { RENEWAL_GRACE } else { Millis(0) };
        self.is_outlived(Millis(uptime.0.saturating_sub(grace.0)))
    }

    pub(super) fn by_name(&self) -> TokenByName {
        TokenByName { name: self.grant.name.clone(), token: self.id() }
    }

    pub(super) fn by_expiry(&self) -> TokenByExpiry {
        let (group, expires_at) = match self.credential {
            Credential::Secret if self.grant.role.is_person() => {
                (ExpiryGroup::People, self.expires_at)
            }
            Credential::Secret => (ExpiryGroup::Machines, self.expires_at),
            Credential::Join { .. } => (ExpiryGroup::JoinTokens, self.expires_at),
            Credential::Key => {
                (ExpiryGroup::Keys, Timestamp(self.expires_at_uptime.0).plus(RENEWAL_GRACE))
            }
        };
        TokenByExpiry { group, expires_at, token: self.id() }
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

/// The parts of [`TokenByExpiry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ExpiryGroup {
    Machines,
    People,
    JoinTokens,
    /// Listed by the uptime at which they lapse.
    Keys,
}

/// Index of tokens by expiry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenByExpiry {
    pub(super) group: ExpiryGroup,
    pub expires_at: Timestamp,
    pub token: TokenId,
}

impl TokenByExpiry {
    pub(super) fn prefix(group: ExpiryGroup) -> Key {
        key(group as u64)
    }
}

impl Record for TokenByExpiry {
    const TABLE: Table = Table::TokensByExpiry;

    fn key(&self) -> Key {
        Self::prefix(self.group).then(self.expires_at.0).then(self.token.0)
    }
}

/// The first time after `now` at which the token of an agent, runner or gateway expires.
///
/// # Errors
/// When state cannot be read.
pub fn next_machine_expiry<T: ReadTables>(
    tables: &T,
    now: Timestamp,
) -> Result<Option<Timestamp>, TablesError> {
    let machines = TokenByExpiry::prefix(ExpiryGroup::Machines);
    let later = Scan::prefix(machines.clone()).after(machines.then(now.0).then(u64::MAX));
    Ok(tables.scan::<TokenByExpiry>(&later, 1)?.first().map(|first| first.expires_at))
}
