//! The results of a build's tests, as the API shows them.

use serde::{Deserialize, Serialize};
use swell_records::build::test_results::{FailedTest, TestSummary};
use utoipa::ToSchema;

/// Counts of the cases in the JUnit reports of an attempt.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TestCountsView {
    /// Cases that ran without a failure.
    pub passed: u32,
    /// Cases with a failure or an error.
    pub failed: u32,
    /// Cases that did not run.
    pub skipped: u32,
    /// Number of reports that were damaged or too large to read, so that cases may be missing. The
    /// build's log says why.
    pub unread_reports: u32,
}

impl From<TestSummary> for TestCountsView {
    fn from(TestSummary { passed, failed, skipped, unread_reports, .. }: TestSummary) -> Self {
        Self { passed, failed, skipped, unread_reports }
    }
}

/// The results in the JUnit reports of an attempt.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TestResultsView {
    /// Counts of all cases.
    pub counts: TestCountsView,
    /// The first 100 cases that failed. They are kept as long as the log.
    pub failures: Vec<FailedTestView>,
}

/// A failed test case, with secrets masked. Remove control characters before you print its texts to
/// a terminal.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct FailedTestView {
    /// Class or module of the case.
    pub class: String,
    /// Name of the case.
    pub name: String,
    /// Summary of the failure.
    pub message: String,
    /// The first 6 KiB of the failure's details, such as a stack trace.
    pub details: String,
}

impl From<FailedTest> for FailedTestView {
    fn from(FailedTest { class, name, message, details }: FailedTest) -> Self {
        Self { class, name, message, details }
    }
}
