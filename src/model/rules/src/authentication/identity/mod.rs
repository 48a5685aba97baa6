//! Identities of machines that authenticate with a key: the cluster's CA, joining and renewal. The
//! cryptography is implemented elsewhere.

pub(crate) mod apply;
pub mod join;
pub mod peer;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
