//! Routes of gateways: the table, its updates, the messages that carry them, and what gateways
//! measure.

pub(crate) mod coverage;
#[cfg(any(test, feature = "testing"))]
pub mod derive;
