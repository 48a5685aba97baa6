//! Teams, tokens, secrets, protections and certificates.

pub mod certificate;
pub mod permission;
pub mod protection;
pub mod secret;
pub mod sso;
pub mod team;
pub mod token;
