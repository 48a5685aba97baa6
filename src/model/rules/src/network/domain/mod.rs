//! Domains and maintenance pages.
//!
//! - `apply`: adding and removing, and `ownership`: which names may stand side by side
//! - `certificates`: the certificates that come and go with domains
//! - `maintenance`: turning the page on and off
//! - `lifecycle`, `restored`: what follows from a rename, a removal or a restore
//! - `following`: the restart of programs whose address has changed

pub(crate) mod apply;
mod certificates;
mod following;
pub(crate) mod lifecycle;
mod maintenance;
pub(crate) mod ownership;
pub(crate) mod restored;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

/// The most domains that people can add. Gateways can keep as many again through a restore.
const DOMAINS_MAX: usize = 2000;
