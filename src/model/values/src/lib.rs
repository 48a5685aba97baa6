//! The lowest layer of the model: ids, units, digests and other small values. It knows no record
//! and no rule.
//!
//! Every layer of the model is pure. It has no I/O, no clock and no randomness.

pub mod check;
pub mod color;
pub mod digest;
pub mod encoded;
pub mod event_seq;
pub mod ids;
pub mod image;
pub mod principal;
pub mod secret;
pub mod service;
pub mod subject;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod text;
pub mod units;
