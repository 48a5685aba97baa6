//! Secrets, their versions and their scopes.

mod action;
mod rejection;
pub mod scope;
mod state;

pub use self::{
    action::{NewVersion, SecretAction},
    rejection::{SecretRejection, Withheld},
    scope::{Purpose, Scope, matches_branch},
    state::{
        Content, Entry, ReleaseSecrets, SealedValue, Secret, VaultReference, Version, VersionId,
    },
};
