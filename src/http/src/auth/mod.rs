//! Callers, their credentials, the access rules, and the record of refused requests.

pub mod access_rules;
pub mod browser;
pub mod caller;
pub mod denials;
pub mod peer;
pub mod rights;
pub mod token_freshness;
pub mod token_uses;
