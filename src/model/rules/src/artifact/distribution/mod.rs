//! Chooses the targets of a zone that exchange pieces of an artifact, and the bases of patches.
//! docs/concepts/distribution.md explains the design.

mod neighbors;
mod patches;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub use self::{neighbors::Neighborhood, patches::patch_base};
