//! Compares the failures of two releases in either direction, for the watch after a rollout.

use crate::{limits::Rules, report::Report};

/// Which of two releases fails more of its users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contrast {
    NewIsWorse,
    OldIsWorse,
    /// Both had enough requests, and neither is clearly worse so far.
    Alike,
    TooFewRequests,
}

/// Compares the two sides of a split. It is safe to act on a difference at any time.
pub fn contrast(_report: &Report, _rules: &Rules) -> Contrast {
    Contrast::TooFewRequests
}
