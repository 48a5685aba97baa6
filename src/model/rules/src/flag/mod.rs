//! Feature flags: values that services read from their agent, and that people change without a
//! deploy.
//!
//! - `state`, `record`: flags, and the variant that a user gets
//! - `apply`: the commands

pub(crate) mod apply;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
