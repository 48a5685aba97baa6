//! Reasons why a join, a renewal or a new CA is refused, each with its code.

use serde::{Deserialize, Serialize};
use swell_values::{ids::TokenId, units::Millis};

/// Reason for which an action on identities is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IdentityRejection {
    #[error("the join token {0} has expired")]
    Expired(TokenId),
    #[error("the join token {0} is used up")]
    UsedUp(TokenId),
    #[error("the join token does not allow the {property} `{claimed}`")]
    NotAllowed { property: String, claimed: String },
    #[error("the name `{name}` belongs to another machine")]
    NameTaken { name: String, holder: TokenId },
    #[error(
        "the key of this machine has joined before, as {0}, and was revoked or had other properties"
    )]
    KeyUsed(TokenId),
    #[error("the certificate {0} expired more than 90 days ago")]
    Lapsed(TokenId),
    #[error("the cluster's CA was replaced while this request was in progress")]
    AuthorityChanged,
    #[error(
        "the CA cannot be rotated again yet: offline machines could no longer verify the \
         servers"
    )]
    RotatedTooOften { wait: Millis },
    #[error("the join token {0} is from before the CA was rotated")]
    FormerAuthority(TokenId),
}

impl IdentityRejection {
    /// The stable code, as the API and `--json` print it.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Expired(_) => "join_token_expired",
            Self::UsedUp(_) => "join_token_used_up",
            Self::NotAllowed { .. } => "not_granted",
            Self::NameTaken { .. } => "name_taken",
            Self::KeyUsed(_) => "key_used",
            Self::Lapsed(_) => "certificate_lapsed",
            Self::AuthorityChanged => "ca_changed",
            Self::RotatedTooOften { .. } => "rotated_too_often",
            Self::FormerAuthority(_) => "join_token_of_former_ca",
        }
    }
}
