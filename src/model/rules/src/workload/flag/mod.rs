//! Feature flags: values that services read from their agent, and that people change without a
//! deploy.

pub(crate) mod apply;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
pub mod watch;
