//! The results of a build's tests. The counts go into the build's record, and the failed cases go
//! into the content store. The results are informational: only the script's exit code decides
//! whether the tests passed.

use serde::{Deserialize, Serialize};
use swell_values::digest::Digest;

/// Maximum number of failed test cases that are kept per attempt.
pub const FAILED_TESTS_MAX: usize = 100;

/// Maximum size of a stored list of [`FailedTest`], in bytes of MessagePack.
pub const FAILED_TESTS_BYTES_MAX: u64 = 1 << 20;

/// Counts of the test cases in all reports of an attempt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestSummary {
    pub passed: u32,
    /// Cases with a failure or an error.
    pub failed: u32,
    pub skipped: u32,
    /// Number of reports that could not be read completely, so that cases may be missing from the
    /// counts. The build log gives the reason.
    pub unread_reports: u32,
    /// Digest of the list of the first failed cases in the content store. None if no case failed.
    pub failures: Option<Digest>,
}

/// A failed test case. Secrets in its texts are masked, and the texts are truncated to fit
/// [`FAILED_TESTS_BYTES_MAX`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedTest {
    pub class: String,
    pub name: String,
    pub message: String,
    /// Details of the failure, usually a stack trace.
    pub details: String,
}
