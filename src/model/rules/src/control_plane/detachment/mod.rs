//! The deployments that a restored cluster leaves alone: what is refused there, how they differ
//! from their targets, and when they are attached again.

pub(crate) mod attach;
mod comparison;
pub(crate) mod data;
mod difference;
pub(crate) mod rules;

pub(crate) use self::difference::expected_services;
pub use self::{
    comparison::{Comparison, StoppedJobs},
    difference::{Difference, attachable},
    rules::{check_attached, has_stale_reports, is_earlier_task},
};
