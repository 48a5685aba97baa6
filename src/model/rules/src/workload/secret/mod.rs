//! Secrets: their sealed versions, who may use them, and the versions that releases pin. Encryption
//! is handled elsewhere.

pub mod access;
pub(crate) mod apply;
pub(crate) mod lifecycle;
pub(crate) mod lookup;
pub(crate) mod pins;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
pub(crate) mod versions;
