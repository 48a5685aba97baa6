//! The commands on tokens, and on requests that were refused for theirs.

use serde::{Deserialize, Serialize};

use super::grant::Grant;
use crate::{digest::Digest, ids::TokenId, units::Millis};

/// Actions on tokens. Proposed by admins, and by a server for the tokens in its data folder.
/// Changes are rejected if the proposer's own token was revoked meanwhile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenAction {
    /// Creates a token whose secret has this hash: `token.created`. Also forgets a few that ended
    /// long ago.
    Create { hash: Digest, grant: Box<Grant>, lifetime: Millis, why: Option<String> },
    /// Lets a token expire after `lifetime` from now, also one that has expired: `token.renewed`.
    /// Rejected once it is revoked.
    Renew {
        token: TokenId,
        /// None: as long as when it was created or last renewed.
        lifetime: Option<Millis>,
        why: Option<String>,
    },
    /// Ends a token for good: `token.revoked`. Changes nothing the second time.
    Revoke { token: TokenId, why: Option<String> },
    /// Records that a browser was signed in with a link that `token` made: `token.link-used`.
    /// Rejected once the token is revoked.
    RecordLinkUse { token: TokenId },
    /// Records that requests of the principal were refused: `access.denied`. Proposed by the server
    /// that refused them, which bounds how often.
    RecordDenial {
        /// Reason for the last of them.
        denial: Denial,
        /// The last of them: method and path, or what a machine claimed to be.
        request: String,
        count: u64,
    },
}

/// Reason for which a request is refused for its token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Denial {
    UnknownToken,
    TokenExpired,
    TokenRevoked,
    /// A join token has no use left.
    TokenUsedUp,
    /// The cluster does not know the key of the certificate.
    UnknownCertificate,
    CertificateExpired,
    /// The secret of a machine came from another address than loopback.
    CertificateNeeded,
    /// A server is from before or after a restore or recovery.
    OtherGeneration,
    /// A delivery to a hook is not signed with its secret.
    BadSignature,
    /// The token is valid and does not allow this.
    Forbidden,
}

impl Denial {
    /// The stable name.
    pub const fn name(self) -> &'static str {
        match self {
            Denial::UnknownToken => "unknown-token",
            Denial::TokenExpired => "token-expired",
            Denial::TokenRevoked => "token-revoked",
            Denial::TokenUsedUp => "token-used-up",
            Denial::UnknownCertificate => "unknown-certificate",
            Denial::CertificateExpired => "certificate-expired",
            Denial::CertificateNeeded => "certificate-needed",
            Denial::OtherGeneration => "other-generation",
            Denial::BadSignature => "bad-signature",
            Denial::Forbidden => "forbidden",
        }
    }
}
