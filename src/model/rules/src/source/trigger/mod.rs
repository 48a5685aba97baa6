//! Triggers for pipelines whose repository is hosted elsewhere.
//!
//! A forge's webhook delivery only signals that it is time to ask git. A lost, late or repeated
//! delivery therefore never causes a wrong build. HTTP and signature checks are handled elsewhere.

pub(crate) mod apply;
pub mod delivery;
pub mod hook;
pub mod refs;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
