//! Authentication and cryptography: API tokens, the cluster's CA, the keys and certificates of
//! machines, TLS, the seal key, and signatures of bundles, provenance and webhooks. Authorization
//! is not part of this crate.

mod authority;
pub mod bundle;
pub mod certificate;
mod error;
pub mod hook_signatures;
mod identity;
mod identity_files;
mod join_token;
mod peer_key;
pub mod protocols;
pub mod provenance;
pub mod running_server;
mod seal;
mod server_identity;
pub mod site;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
pub mod tls;
pub mod tokens;

pub use self::{
    error::IdentityError,
    identity::{Identity, MachineKey},
    join_token::JoinToken,
    peer_key::PeerKey,
    seal::SealKey,
    server_identity::ServerIdentity,
};
