//! Which routes follow from the state, and whether a gateway serves them.

pub(crate) mod coverage;
#[cfg(any(test, feature = "testing"))]
pub mod derive;
