//! The results of a build's tests: counts for its record, and the failed cases as content. They
//! inform; the script's exit code decides. Knows nothing of the formats of reports.

use serde::{Deserialize, Serialize};

use crate::digest::Digest;

/// The most failed cases that are kept of an attempt.
pub const FAILED_TESTS_MAX: usize = 100;

/// The largest stored list of [`FailedTest`], in bytes of MessagePack.
pub const FAILED_TESTS_BYTES_MAX: u64 = 1 << 20;

/// Counts of the cases in all reports of an attempt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestSummary {
    pub passed: u32,
    /// Cases with a failure or an error.
    pub failed: u32,
    pub skipped: u32,
    /// Reports that were not read to their end, so that cases may be missing. The log says why.
    pub unread_reports: u32,
    /// The first failed cases in the content store, if there are any.
    pub failures: Option<Digest>,
}

/// A case that failed. Its texts are masked, and cut to fit [`FAILED_TESTS_BYTES_MAX`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedTest {
    pub class: String,
    pub name: String,
    pub message: String,
    /// Most often a stack trace.
    pub details: String,
}
