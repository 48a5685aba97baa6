//! Decides what the watch does, from the start of a rollout to the end of its release's probation.
//! `apply::watch` takes the steps, and enforces their limits.
//!
//! - `decide`: the next step, by the watch's phase
//! - `reading`, `scene`: what the leader has measured, and everything that a step depends on
//! - `compare`: when one share of failures is clearly another
//! - `rise`, `withdrawal`: what follows when failures rise, and how that test ends
//! - `down`: a release that fails its probes
//! - `went_back`: whether a rollback has helped
//! - `obstacle`: when users may not be sent to the old release

pub(super) mod compare;
mod decide;
mod down;
pub(super) mod obstacle;
mod reading;
mod rise;
mod scene;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used)]
pub mod testing;
mod went_back;
mod withdrawal;

pub use self::{
    decide::next_watch_step,
    reading::{WatchReading, WatchTimers},
};
