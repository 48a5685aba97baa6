//! Reasons why a sign-in is refused although the provider agreed.

use serde::{Deserialize, Serialize};

/// Reason for which a sign-in is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SignInRejection {
    #[error("the sign-in has ended or was replaced")]
    Outdated,
    #[error("`{0}` is not a name of 1 to 64 of `A-Z a-z 0-9 . _ @ + -`")]
    BadName(String),
    #[error("the identity provider has not verified the address {0}")]
    Unverified(String),
    #[error("the name {0} belongs to another account")]
    NameOfAccount(String),
    #[error("the name {0} belongs to the holder of a token")]
    NameOfToken(String),
    #[error("you are in no group that may sign in")]
    NoAllowedGroup,
    #[error("you are signed in with a token, and not through the identity provider")]
    NotSignIn,
    #[error("sign-ins are suspended, because the cluster was restored")]
    Suspended,
}
