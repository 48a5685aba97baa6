//! Messages by which a server reads the output of services on a target, one page at a time. The
//! request travels in the agent's session, and the agent returns the page separately over HTTP. The
//! agent keeps no state between pages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{DeploymentId, ServiceName},
    units::{Millis, Timestamp},
};

use crate::task::messages::{OutputPart, TaskExchange};

/// Maximum length of a line, in bytes of output. A longer line is split into several.
pub const LOG_LINE_BYTES_MAX: usize = 8 << 10;

/// A page is full once the weights of its lines add up to this many bytes: see
/// [`ServiceLine::weight`].
pub const LOG_PAGE_BYTES: usize = 32 << 10;

/// Maximum number of past lines that can be requested from one target.
pub const LOG_TAIL_MAX: u32 = 10_000;

/// Maximum number of a deployment's processes on a target whose output is read. The newest
/// processes are chosen.
pub const LOG_RUNS_MAX: usize = 256;

/// A position in the output of one process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// Offset of a frame in the process's spool.
    pub frame: u64,
    /// Number of bytes of that frame that were already read.
    pub within: u32,
}

/// Positions by [`ServiceLine::run`]. A process without a position is read from its beginning.
pub type LogCursor = BTreeMap<u64, LogPosition>;

/// The position at which a page starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogStart {
    /// The last `lines` lines, but none that are older than `age_max`.
    Tail { lines: u32, age_max: Option<Millis> },
    /// Continues at the [`LogPage::next`] of the previous page.
    After(LogCursor),
    /// Reads the output of a task or sends input to it, instead of reading the output of services.
    /// The answer is [`LogPage::task`].
    Task(TaskExchange),
}

/// A server's request for a page of output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRequest {
    /// A random number that only this agent learns. It authorizes the upload of one page to
    /// `/v1/agents/logs/{ticket}`.
    pub ticket: u128,
    pub deployment: DeploymentId,
    /// The service to read, or `None` for all services of the deployment.
    pub service: Option<ServiceName>,
    pub start: LogStart,
}

/// A line that a service printed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceLine {
    /// Time of its first byte, by the target's clock.
    pub at: Timestamp,
    pub service: ServiceName,
    /// Number of the process among the deployment's processes on the target. Each start gets a
    /// higher number.
    pub run: u64,
    pub stderr: bool,
    /// The line without its line break. Bytes that are not UTF-8 become replacement characters.
    pub text: String,
}

impl ServiceLine {
    /// The bytes that this line counts toward the size of a page: roughly the memory that it takes.
    pub fn weight(&self) -> usize {
        self.text.len() + 96
    }
}

/// An agent's answer to a [`LogRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPage {
    /// Lines in the order of their times.
    pub lines: Vec<ServiceLine>,
    pub next: LogCursor,
    /// Whether lines for the next page are already available.
    pub has_more: bool,
    /// The answer to [`LogStart::Task`]. None if the agent does not run that attempt.
    pub task: Option<OutputPart>,
}

impl LogPage {
    /// Whether the page is within the limits that a correct agent observes. The check leaves room
    /// for a long last line, in which each byte of output may take three bytes.
    pub fn is_bounded(&self) -> bool {
        let weight: usize = self.lines.iter().map(ServiceLine::weight).sum();
        weight <= LOG_PAGE_BYTES + 4 * LOG_LINE_BYTES_MAX
            && self.next.len() <= LOG_RUNS_MAX
            && !(self.has_more && weight == 0)
    }
}

#[cfg(test)]
mod tests {
    use swell_values::testing::name;

    use super::*;

    /// A last page with lines of these lengths.
    fn page(lengths: &[usize]) -> LogPage {
        let line = |bytes: &usize| ServiceLine {
            at: Timestamp(0),
            service: name("web"),
            run: 1,
            stderr: false,
            text: "x".repeat(*bytes),
        };
        LogPage { lines: lengths.iter().map(line).collect(), ..LogPage::default() }
    }

    #[test]
    fn nearly_full_page_may_end_with_the_longest_line_of_replacement_characters() {
        assert!(page(&[8 << 10, 8 << 10, 8 << 10, 7 << 10, 24 << 10]).is_bounded());
    }

    #[test]
    fn page_with_too_much_text_or_too_many_empty_lines_is_out_of_bounds() {
        assert!(!page(&[8 << 10; 9]).is_bounded());
        assert!(!page(&[0; 1000]).is_bounded());
    }

    #[test]
    fn page_has_positions_of_at_most_256_processes() {
        let with_runs = |count: u64| LogPage {
            next: (0..count).map(|run| (run, LogPosition::default())).collect(),
            ..page(&[1])
        };
        assert_eq!([256, 257].map(|count| with_runs(count).is_bounded()), [true, false]);
    }

    #[test]
    fn only_the_last_page_may_have_no_lines() {
        assert!(page(&[]).is_bounded());
        assert!(!LogPage { has_more: true, ..page(&[]) }.is_bounded());
        assert!(LogPage { has_more: true, ..page(&[0]) }.is_bounded());
    }
}
