//! Tokens and machine keys, and what they grant.

mod action;
mod credential;
pub mod grant;
mod sessions;
pub mod state;

pub use self::{
    action::{Denial, TokenAction},
    credential::{Credential, JoinTerms},
    grant::{Grant, TargetGrant, default_lifetime},
    sessions::{BrowserSession, EndedSessions},
    state::{
        EXPIRY_WARNING, RENEWAL_GRACE, Token, TokenByExpiry, TokenByName, TokenState,
        expiring_tokens, next_machine_expiry,
    },
};
