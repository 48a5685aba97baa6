//! Messages by which a server reads the output of services on a target, one page at a time. The
//! request travels in the agent's session, and the agent returns the page separately over HTTP. The
//! agent keeps no state between pages.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;
use serde::{Deserialize, Serialize};
use swell_values::{
    color::without_colors,
    ids::{DeploymentId, ServiceName},
    units::{Millis, Timestamp},
};

use crate::{
    build::excerpt::SEARCH_CHARS_MAX,
    task::messages::{OutputPart, TaskExchange},
};

/// Maximum length of a line, in bytes of output. A longer line is split into several.
pub const LOG_LINE_BYTES_MAX: usize = 128 << 10;

/// A page is full once the weights of its lines add up to this many bytes: see
/// [`ServiceLine::weight`].
pub const LOG_PAGE_BYTES: usize = 32 << 10;

/// The greatest weight of a page. It leaves room for a long last line, in which each byte of output
/// may take three bytes.
pub const LOG_PAGE_WEIGHT_MAX: usize = LOG_PAGE_BYTES + 3 * LOG_LINE_BYTES_MAX + 1024;

/// Maximum number of gaps in a page.
pub const LOG_GAPS_MAX: usize = 64;

/// The highest limit on past lines that a reader can set for each target.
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

/// Selects lines by their time and their text. Times are those of the target's clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogFilter {
    /// The earliest time of a line.
    pub since: Timestamp,
    /// The greatest age of a line. [`LogFilter::resolve`] turns it into a time.
    pub age_max: Option<Millis>,
    /// The latest time of a line.
    pub until: Option<Timestamp>,
    /// The text that a line must contain: see [`LogSearch`].
    pub search: Option<String>,
}

impl LogFilter {
    /// Replaces `age_max` by the time that it means at `now`.
    pub fn resolve(&mut self, now: Timestamp) {
        if let Some(age) = self.age_max.take() {
            self.since = self.since.max(Timestamp(now.0.saturating_sub(age.0)));
        }
    }

    /// Whether some of the time from `first` to `last` is selected.
    pub fn overlaps(&self, first: Timestamp, last: Timestamp) -> bool {
        self.since <= last && self.until.is_none_or(|until| first <= until)
    }
}

/// Finds a text in lines, ignoring case and color codes. It takes time linear in a line's length.
#[derive(Debug, Clone)]
pub struct LogSearch(Regex);

impl LogSearch {
    /// `None` if `text` is longer than [`SEARCH_CHARS_MAX`].
    pub fn new(text: &str) -> Option<Self> {
        if text.chars().count() > SEARCH_CHARS_MAX {
            return None;
        }
        Regex::new(&format!("(?i){}", regex::escape(text))).ok().map(Self)
    }

    /// Whether `line` contains the text.
    pub fn matches(&self, line: &str) -> bool {
        self.0.is_match(&without_colors(line))
    }
}

/// One step of reading the output of services. The agent reads until the page is full or its time
/// is up, so a page of a search may have no lines although more follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogScan {
    pub filter: LogFilter,
    /// The [`LogPage::next`] of the previous page.
    pub after: LogCursor,
    /// The [`LogPage::reached`] of the previous page.
    pub reached: Timestamp,
    /// Number of selected lines to count instead of returning them. [`LogScan::COUNT`] counts all.
    pub skip: u64,
    /// The [`LogPage::now`] of the first page. The scan ends at the first line written since.
    pub began: Option<Timestamp>,
}

impl LogScan {
    /// The value of `skip` that only counts lines.
    pub const COUNT: u64 = u64::MAX;
}

/// The position at which a page starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogStart {
    /// Reads the output of services.
    Lines(LogScan),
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
    /// Whether this is only a part of a line, which the next one of its stream continues.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
}

impl ServiceLine {
    /// The bytes that this line counts toward the size of a page: roughly the memory that it takes.
    pub fn weight(&self) -> usize {
        self.text.len() + 96
    }
}

/// Output that a reader has asked for, but does not get, or not as it was printed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LogGap {
    /// Rotation, or the limit on ended processes, has deleted output from before `until`.
    Deleted { service: ServiceName, until: Timestamp },
    /// Rotation deleted output from before `until` while the reader was behind.
    Overtaken { service: ServiceName, until: Timestamp },
    /// The rest of a process's output cannot be read.
    Unreadable { service: ServiceName },
    /// A line longer than [`LOG_LINE_BYTES_MAX`] was split into several.
    SplitLine,
    /// A search met a line longer than [`LOG_LINE_BYTES_MAX`], and looked at each part by itself.
    CutLine,
    /// There are more than [`LOG_RUNS_MAX`] processes, and the oldest were not read.
    TooManyRuns,
}

/// An agent's answer to a [`LogRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPage {
    /// Lines in the order of their times.
    pub lines: Vec<ServiceLine>,
    pub next: LogCursor,
    /// Whether more output is waiting to be read.
    pub has_more: bool,
    /// Number of lines that were only counted: see [`LogScan::skip`].
    pub skipped: u64,
    /// The time of the last line that was read, whether it was selected or not.
    pub reached: Timestamp,
    /// The target's clock.
    pub now: Timestamp,
    /// A later page may repeat these.
    pub gaps: BTreeSet<LogGap>,
    /// The answer to [`LogStart::Task`]. None if the agent does not run that attempt.
    pub task: Option<OutputPart>,
}

impl LogPage {
    /// Whether the page is within the limits that a correct agent observes.
    pub fn is_bounded(&self) -> bool {
        let weight: usize = self.lines.iter().map(ServiceLine::weight).sum();
        weight <= LOG_PAGE_WEIGHT_MAX
            && self.next.len() <= LOG_RUNS_MAX
            && self.gaps.len() <= LOG_GAPS_MAX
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
            is_partial: false,
        };
        LogPage { lines: lengths.iter().map(line).collect(), ..LogPage::default() }
    }

    #[test]
    fn nearly_full_page_may_end_with_the_longest_line_of_replacement_characters() {
        assert!(page(&[8 << 10, 8 << 10, 8 << 10, 7 << 10, 3 * LOG_LINE_BYTES_MAX]).is_bounded());
    }

    #[test]
    fn page_with_too_much_text_or_too_many_empty_lines_is_out_of_bounds() {
        assert!(!page(&[LOG_LINE_BYTES_MAX; 4]).is_bounded());
        assert!(!page(&[0; 5000]).is_bounded());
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
    fn search_takes_its_text_literally_and_ignores_case_and_colors() {
        let search = LogSearch::new("Échec (1.").expect("the text is short");
        assert!(search.matches("\u{1b}[31méchec\u{1b}[0m (1.5)"));
        assert!(!search.matches("échec (15)"));
        assert!(LogSearch::new(&"x".repeat(201)).is_none());
    }
}
