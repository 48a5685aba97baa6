//! Secrets: their sealed versions, who may use them, and the versions that releases pin. Encryption
//! is handled elsewhere.

pub mod access;
mod action;
pub(crate) mod apply;
pub(crate) mod lifecycle;
pub(crate) mod pins;
mod rejection;
mod scope;
mod state;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod value;
pub(crate) mod versions;

pub(crate) use self::scope::matches_branch;
pub use self::{
    action::{NewVersion, SecretAction},
    rejection::{SecretRejection, Withheld},
    scope::{Purpose, Scope},
    state::{Content, Entry, ReleaseSecrets, SealedValue, Secret, VaultReference, Version},
    value::{AttemptSecrets, SecretError, SecretValue, VALUE_BYTES_MAX},
};
