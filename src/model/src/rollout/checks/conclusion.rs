//! The end of a check: its form, and how late it may come.

use crate::{
    rollout::{Evidence, Verdict},
    units::Millis,
};

/// The longest time for which a check goes on after the end of its step, while more data may still
/// decide it.
pub const OVERTIME: Millis = Millis::from_secs(60);

/// A verdict with its evidence.
pub(super) type Conclusion = (Verdict, Evidence);
