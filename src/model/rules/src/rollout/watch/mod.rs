//! Decides what the watch does, from the moment that a release has all traffic until the old one
//! stops. `apply::watch` takes the steps, and enforces their limits.

mod decide;
pub(super) mod obstacle;
mod recheck;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used)]
pub mod testing;

pub use self::{
    decide::{WatchReading, WatchTimers, next_watch_step},
    recheck::Comparison,
};
