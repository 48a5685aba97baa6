//! Records of tokens.
//!
//! Token times are wall-clock times, because the cluster's clock does not advance between commands
//! and a token must expire even then. The keys of machines age with the cluster's uptime instead,
//! so that neither a wrong clock nor an outage can lock out a fleet.

use serde::{Deserialize, Serialize};
use swell_values::{
    check::{Check, is_enforced},
    digest::Digest,
    ids::TokenId,
    principal::{Principal, Role},
    units::{Millis, Timestamp},
};
use utoipa::ToSchema;

use super::{Credential, Denial, EndedSessions, Grant};
use crate::{
    authority::Authority,
    tables::{Key, ReadTables, Record, Scan, Table, TablesError, key},
};

/// How long before a token expires a warning is shown: 14 days.
pub const EXPIRY_WARNING: Millis = Millis::from_secs(14 * 86_400);

/// How long after its expiry a machine's key can still be renewed: 90 days.
pub const RENEWAL_GRACE: Millis = Millis::from_secs(90 * 86_400);

/// A token without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// SHA-256 of the key or of the secret. A secret has 256 random bits, so it needs neither a
    /// salt nor a slow hash.
    pub hash: Digest,
    pub credential: Credential,
    pub grant: Grant,
    pub created_by: Principal,
    pub created_at: Timestamp,
    /// Time from the token's creation or last renewal to its expiry.
    pub lifetime: Millis,
    /// Time at which the token expires. For a revoked token, this is no later than the revocation.
    pub expires_at: Timestamp,
    /// The cluster's uptime at which the token's lifetime is over.
    pub expires_at_uptime: Millis,
    pub is_revoked: bool,
    /// Whether the token is refused after a restore, because it may have been revoked since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_suspended: bool,
    #[serde(default, skip_serializing_if = "EndedSessions::is_empty")]
    pub ended_sessions: EndedSessions,
}

/// State of a token at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TokenState {
    Active,
    /// The token is valid, but expires within [`EXPIRY_WARNING`].
    Expiring,
    Expired,
    /// The token is from before a restore, and no administrator has resumed access yet.
    Suspended,
    Revoked,
}

impl Token {
    /// Reads the token whose secret has `hash`, whether it is valid or not. The lookup's timing may
    /// leak information about hashes, but a hash does not reveal a secret.
    pub fn find<T: ReadTables>(tables: &T, hash: &Digest) -> Result<Option<Self>, TablesError> {
        Ok(tables.get::<Self>(&key(TokenId::of(hash).0))?.filter(|token| token.hash == *hash))
    }

    /// The id by which people and events refer to the token.
    pub fn id(&self) -> TokenId {
        TokenId::of(&self.hash)
    }

    /// Whether the token comes from a sign-in through the identity provider.
    pub fn is_sign_in(&self) -> bool {
        matches!(self.credential, Credential::SignIn { .. })
    }

    /// The state at `now`.
    pub fn state(&self, now: Timestamp) -> TokenState {
        match self.expires_at.since(now) {
            _ if self.is_revoked => TokenState::Revoked,
            Millis(0) => TokenState::Expired,
            _ if self.is_suspended => TokenState::Suspended,
            // Warn only about secrets. Keys renew themselves, and join tokens are meant to be
            // short-lived.
            left if left <= EXPIRY_WARNING && self.credential == Credential::Secret => {
                TokenState::Expiring
            }
            _ => TokenState::Active,
        }
    }

    /// The state at `now` as it is shown to people. A join token that a CA rotation has invalidated
    /// is shown as revoked.
    pub fn shown_state<T: ReadTables>(
        &self,
        tables: &T,
        now: Timestamp,
    ) -> Result<TokenState, TablesError> {
        Ok(if self.is_of_former_authority(tables)? { TokenState::Revoked } else { self.state(now) })
    }

    /// The reason why the token is not accepted at `now`. None while it is valid.
    pub fn denial(&self, now: Timestamp) -> Option<Denial> {
        match self.state(now) {
            TokenState::Active | TokenState::Expiring => None,
            TokenState::Expired => Some(Denial::TokenExpired),
            TokenState::Suspended => Some(Denial::TokenSuspended),
            TokenState::Revoked => Some(Denial::TokenRevoked),
        }
    }

    /// The time until which the token's sessions and streams may continue. None if they must end
    /// now.
    pub fn sessions_end(&self, now: Timestamp) -> Option<Timestamp> {
        let end =
            if self.credential == Credential::Key { Timestamp(u64::MAX) } else { self.expires_at };
        (now < end && !self.is_revoked).then_some(end)
    }

    /// The time from which a server renews this token while its machine is connected. None for the
    /// tokens of people, and for one that was given less than the default lifetime in order to end.
    pub fn renewal_due(&self) -> Option<Timestamp> {
        let role = self.grant.role;
        let is_renewed = self.credential == Credential::Secret
            && !role.is_person()
            && self.lifetime >= super::default_lifetime(role);
        is_renewed.then(|| Timestamp(self.expires_at.0.saturating_sub(self.lifetime.0 / 2)))
    }

    /// Whether the token's lifetime is over, measured in the cluster's uptime.
    pub fn is_outlived(&self, uptime: Millis) -> bool {
        uptime >= self.expires_at_uptime
    }

    /// Whether this is a join token from before the last CA rotation. Such a token names the former
    /// CA. Someone who stole that CA's key could pose as a server and obtain the token's secret.
    pub fn is_of_former_authority<T: ReadTables>(&self, tables: &T) -> Result<bool, TablesError> {
        let Credential::Join { authority, .. } = self.credential else { return Ok(false) };
        Ok(authority != Authority::present_number(tables)?)
    }

    /// Whether this key is past its renewal grace period, so that only an administrator can renew
    /// it.
    pub fn has_lapsed(&self, uptime: Millis) -> bool {
        let grace = if is_enforced(Check::RenewalGrace) { RENEWAL_GRACE } else { Millis(0) };
        self.is_outlived(Millis(uptime.0.saturating_sub(grace.0)))
    }

    /// This token's entry in the index of names.
    pub fn by_name(&self) -> TokenByName {
        TokenByName { name: self.grant.name.clone(), token: self.id() }
    }

    /// This token's entry in the index of expiry times. A key expires by the cluster's uptime.
    pub fn by_expiry(&self) -> TokenByExpiry {
        let (group, expires_at) = match self.credential {
            Credential::Secret if self.grant.role.is_person() => {
                (ExpiryGroup::People, self.expires_at)
            }
            Credential::Secret => (ExpiryGroup::Machines, self.expires_at),
            Credential::SignIn { .. } => (ExpiryGroup::SignIns, self.expires_at),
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

/// The groups into which [`TokenByExpiry`] is divided.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpiryGroup {
    Machines,
    People,
    JoinTokens,
    /// Keys of machines, which are ordered by the cluster uptime at which they lapse.
    Keys,
    SignIns,
}

/// Index of tokens by expiry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenByExpiry {
    pub group: ExpiryGroup,
    pub expires_at: Timestamp,
    pub token: TokenId,
}

impl TokenByExpiry {
    /// The key prefix of all entries of a group.
    pub fn prefix(group: ExpiryGroup) -> Key {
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
pub fn next_machine_expiry<T: ReadTables>(
    tables: &T,
    now: Timestamp,
) -> Result<Option<Timestamp>, TablesError> {
    let machines = TokenByExpiry::prefix(ExpiryGroup::Machines);
    let later = Scan::prefix(machines.clone()).after(machines.then(now.0).then(u64::MAX));
    Ok(tables.scan::<TokenByExpiry>(&later, 1)?.first().map(|first| first.expires_at))
}

/// Maximum number of tokens of machines, and of people, that [`expiring_tokens`] reads.
const EXPIRING_READ_MAX: usize = 1000;

/// The tokens that expire soon and that the cluster depends on: those of machines, and those of
/// administrators unless they were meant to be short-lived.
pub fn expiring_tokens<T: ReadTables>(
    tables: &T,
    now: Timestamp,
) -> Result<Vec<Token>, TablesError> {
    let mut tokens: Vec<Token> = Vec::new();
    for group in [ExpiryGroup::Machines, ExpiryGroup::People] {
        let prefix = TokenByExpiry::prefix(group);
        let later = Scan::prefix(prefix.clone()).after(prefix.then(now.0).then(u64::MAX));
        for listed in tables.scan::<TokenByExpiry>(&later, EXPIRING_READ_MAX)? {
            if listed.expires_at.since(now) > EXPIRY_WARNING {
                break;
            }
            tokens.extend(tables.get::<Token>(&key(listed.token.0))?);
        }
    }

    tokens.retain(|token| match token.grant.role {
        _ if token.is_revoked => false,
        Role::Admin => token.lifetime > EXPIRY_WARNING,
        role => !role.is_person(),
    });
    Ok(tokens)
}
