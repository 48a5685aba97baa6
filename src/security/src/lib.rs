//! Proofs of identity: API tokens, the cluster's CA, the keys and certificates of machines, and TLS
//! with them; the seal key, and signatures of bundles, provenance and webhooks. Knows nothing of
//! what they allow.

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
