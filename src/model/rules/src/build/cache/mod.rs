//! Decides which caches a build may read, and which are kept.

pub(crate) mod apply;
pub mod offer;
#[cfg(test)]
mod tests;
