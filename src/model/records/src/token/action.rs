//! The commands on tokens, and the command that records requests denied because of their token.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_values::{digest::Digest, ids::TokenId, units::Millis};

use super::Grant;

/// Actions on tokens. They are proposed by admins, and by a server for the tokens in its data
/// directory. A change is rejected if the proposer's own token has been revoked in the meantime.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenAction {
    /// Creates a token whose secret has this hash, and emits `token.created`. Also removes a few
    /// tokens that expired or were revoked long ago.
    Create { hash: Digest, grant: Box<Grant>, lifetime: Millis, why: Option<String> },
    /// Sets a token to expire after `lifetime` from now, even if it has already expired. Emits
    /// `token.renewed`. Ends a suspension. Rejected if the token is revoked.
    Renew {
        token: TokenId,
        /// The new lifetime. None reuses the lifetime from the token's creation or last renewal.
        lifetime: Option<Millis>,
        why: Option<String>,
    },
    /// Revokes a token permanently, and emits `token.revoked`. Revoking it again changes nothing.
    Revoke { token: TokenId, why: Option<String> },
    /// Records that a browser signed in with a link that was created with `token`. Emits
    /// `token.link-used`. Rejected if the token is revoked.
    RecordLinkUse { token: TokenId },
    /// Records that requests of the principal were denied, and emits `access.denied`. Proposed by
    /// the server that denied them, which also rate-limits this action.
    RecordDenial {
        /// Reason why the most recent request was denied.
        denial: Denial,
        /// The most recent denied request: its method and path, or the identity that a machine
        /// claimed.
        request: String,
        count: u64,
    },
}

/// Reason why a request is denied because of its token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Denial {
    UnknownToken,
    TokenExpired,
    TokenRevoked,
    /// The token is from before a restore.
    TokenSuspended,
    /// The identity provider does not vouch for the token's holder.
    AccessEnded,
    /// A join token has no use left.
    TokenUsedUp,
    /// The cluster does not know the key of the certificate.
    UnknownCertificate,
    CertificateExpired,
    /// A machine sent its token secret from an address other than loopback, where a certificate is
    /// required.
    CertificateNeeded,
    /// A server belongs to a different generation, which means that a restore or recovery separates
    /// it from this server.
    OtherGeneration,
    /// A webhook delivery is not signed with the hook's secret.
    BadSignature,
    /// The token is valid, but does not allow the request.
    Forbidden,
}

impl Denial {
    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}
