//! Secrets: their sealed versions, who may use them, and the versions that releases pin. Encryption
//! is handled elsewhere.
//!
//! - `lookup`: the value that a name refers to
//! - `passwords`: the versions that an application must share with its accessories
//! - `access`: who gets which version
//! - `versions`, `pins`: the versions that a rollout would pin, and their recording
//! - `following`: the instances that hold an old password
//! - `contents`: which secrets contain a password
//! - `apply`, `lifecycle`: commands on secrets, and on what they belong to

pub mod access;
pub(crate) mod apply;
pub mod contents;
pub(crate) mod following;
pub(crate) mod lifecycle;
pub(crate) mod lookup;
pub(crate) mod passwords;
pub(crate) mod pins;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
pub mod versions;
