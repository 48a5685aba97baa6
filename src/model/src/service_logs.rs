//! Messages by which a server reads the output of services on a target, a page at a time. The
//! request travels in the agent's session, the page beside it over HTTP. The agent keeps nothing
//! between two pages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    ids::{PipelineName, ServiceName},
    task::messages::{OutputPart, TaskExchange},
    units::{Millis, Timestamp},
};

/// The longest line, in bytes of output. A longer one is cut into several.
pub const LOG_LINE_BYTES_MAX: usize = 8 << 10;

/// A page takes no more lines once they weigh this much: see [`ServiceLine::weight`].
pub const LOG_PAGE_BYTES: usize = 32 << 10;

/// The most earlier lines of one target that can be asked for.
pub const LOG_TAIL_MAX: u32 = 10_000;

/// The most processes of a pipeline on a target whose output is read: the newest.
pub const LOG_RUNS_MAX: usize = 256;

/// A place in the output of one process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// Offset of a frame in its spool.
    pub frame: u64,
    /// Bytes of that frame that were read.
    pub within: u32,
}

/// Positions by [`ServiceLine::run`]. A process that has none is read from its beginning.
pub type LogCursor = BTreeMap<u64, LogPosition>;

/// The beginning of a page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogStart {
    /// The last `lines` lines, but none that are older than `age_max`.
    Tail { lines: u32, age_max: Option<Millis> },
    /// [`LogPage::next`] of the page before.
    After(LogCursor),
    /// In place of the output of services: that of a task, or its input. The answer is
    /// [`LogPage::task`].
    Task(TaskExchange),
}

/// A server's request for a page of output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRequest {
    /// A random number that only this agent learns. It admits one page to
    /// `/v1/agents/logs/{ticket}`.
    pub ticket: u128,
    pub pipeline: PipelineName,
    /// None for all services of the pipeline.
    pub service: Option<ServiceName>,
    pub start: LogStart,
}

/// A line that a service printed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceLine {
    /// Time of its first byte, by the target's clock.
    pub at: Timestamp,
    pub service: ServiceName,
    /// Number of the process among those of its pipeline on the target: a higher one after each
    /// start.
    pub run: u64,
    pub stderr: bool,
    /// Without the line break, and with replacement characters for bytes that are not UTF-8.
    pub text: String,
}

impl ServiceLine {
    /// Its share of a page, in bytes: about the memory that it takes.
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
    /// Whether the next page has lines already.
    pub has_more: bool,
    /// The answer to [`LogStart::Task`]. None if the agent does not run that attempt.
    pub task: Option<OutputPart>,
}

impl LogPage {
    /// Whether it keeps the bounds that agents of this program keep. Its last line may be long, and
    /// take three bytes for each of output.
    pub fn is_bounded(&self) -> bool {
        let weight: usize = self.lines.iter().map(ServiceLine::weight).sum();
        weight <= LOG_PAGE_BYTES + 4 * LOG_LINE_BYTES_MAX
            && self.next.len() <= LOG_RUNS_MAX
            && !(self.has_more && weight == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::testing::name;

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
