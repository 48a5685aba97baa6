//! Reasons why a join, a renewal or a new CA is refused, each with its code and a hint.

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

    /// A hint on how to resolve the rejection.
    pub fn hint(&self) -> String {
        match self {
            Self::Expired(_) | Self::UsedUp(_) | Self::FormerAuthority(_) => {
                "create a new join token with `swell cluster token`".into()
            }
            Self::NotAllowed { property, .. } if property == "address" => {
                "give the agent the --address that it connects from, or allow another with \
                 `swell cluster token --address`"
                    .into()
            }
            Self::NotAllowed { property, .. } => {
                format!("create a token that allows it: `swell cluster token` with --{property}")
            }
            Self::NameTaken { holder, .. } => {
                format!(
                    "give this machine another --name; if it replaces the other machine, run \
                     `swell token revoke {holder}` first"
                )
            }
            Self::KeyUsed(_) => "remove `identity` from its data directory, and join again".into(),
            Self::Lapsed(token) => format!(
                "an administrator lets the machine back in with `swell token renew {token}`"
            ),
            Self::AuthorityChanged => "`swell cluster ca show` shows the current CA".into(),
            Self::RotatedTooOften { wait } => {
                format!("it can be rotated again in {} days", wait.0.div_ceil(86_400_000))
            }
        }
    }
}
