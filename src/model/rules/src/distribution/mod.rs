//! Chooses the targets of a zone that exchange pieces of an artifact. docs/concepts/distribution.md
//! explains the design.

mod neighbors;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub use self::neighbors::Neighborhood;
