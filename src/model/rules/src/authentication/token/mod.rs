//! Tokens, of which each person and machine has its own. State stores only a token's hash, and this
//! module never sees the secret itself.

pub mod admission;
pub(crate) mod apply;
mod downloads;
pub mod holder;
pub mod proof;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub use self::downloads::{may_download, may_download_for};
