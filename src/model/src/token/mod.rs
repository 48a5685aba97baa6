//! Tokens, of which each person and machine has its own. State stores only a token's hash, and this
//! module never sees the secret itself.

mod action;
pub mod admission;
pub(crate) mod apply;
mod credential;
mod downloads;
pub(crate) mod grant;
pub mod proof;
mod state;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub use self::action::{Denial, TokenAction};
pub use self::credential::{Credential, JoinTerms};
pub use self::downloads::target_of;
pub use self::downloads::{may_download, may_download_for};
pub use self::grant::{Grant, TargetGrant, default_lifetime};
pub(crate) use self::state::expiring_tokens;
pub use self::state::{
    EXPIRY_WARNING, RENEWAL_GRACE, Token, TokenByExpiry, TokenByName, TokenState,
    next_machine_expiry,
};
