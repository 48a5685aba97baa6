//! The API's views of the logs of builds and services.

use serde::{Deserialize, Serialize};
use swell_values::ids::{EnvironmentName, ServiceName, TargetName};
use swell_wire::build::messages::LogChunk;
use utoipa::{IntoParams, ToSchema};

/// A piece of a log: lines that were written together.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct LogLine {
    /// Offset in the attempt's raw log, in bytes.
    pub start: u64,
    /// Offset of the next piece, in bytes.
    pub end: u64,
    /// Time of the output, in milliseconds since 1970.
    pub at: u64,
    /// Whether the text was written to standard error.
    pub stderr: bool,
    /// Phase of the build.
    pub phase: String,
    /// Output of the phase, in the order in which it was written.
    pub text: String,
}

impl From<LogChunk> for LogLine {
    fn from(chunk: LogChunk) -> Self {
        let LogChunk { start, end, at, stderr, phase, text } = chunk;
        Self { start, end, at: at.0, stderr, phase, text }
    }
}

/// Consecutive lines of the log of an attempt that has ended.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct LogLinesView {
    /// Number of lines in the whole log.
    pub line_count: u64,
    /// Number of the first line that looks like an error or a failed test.
    pub first_error: Option<u64>,
    /// The requested lines. There are fewer only at the end of the log.
    pub lines: Vec<NumberedLineView>,
}

/// A line of a log as it was written.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct NumberedLineView {
    /// Number of the line, from 1. A line of more than 16 KiB counts as several.
    pub number: u64,
    /// Time of the output.
    pub at: u64,
    /// Phase of the build.
    pub phase: String,
    /// Whether the line was written to standard error.
    pub stderr: bool,
    /// The line with its colors and control characters, without its line break. If it is longer
    /// than 4,000 bytes, its middle is omitted.
    pub text: String,
}

/// Some lines of a log.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ExcerptView {
    /// The first matching lines with their context, up to about 1,000 lines.
    pub lines: Vec<ExcerptLineView>,
    /// Number of lines that were read.
    pub line_count: u64,
    /// Number of matching lines among those read, including any that are not returned.
    pub match_count: u64,
    /// Whether the whole log was searched. False if the attempt is still running, or if reading
    /// took too long.
    pub complete: bool,
}

/// A line of a log, with its line number.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ExcerptLineView {
    /// Number of the line, from 1.
    pub number: u64,
    /// Time of the output, in milliseconds since 1970.
    pub at: u64,
    /// Up to about 2 KiB of the line, without colors. Remove control characters before you print it
    /// to a terminal.
    pub text: String,
    /// Whether the line matches. False for a line that is only context around a match.
    pub matches: bool,
}

/// An entry in the log of a pipeline's services.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum ServiceLogEntry {
    /// A line that a service printed.
    Log {
        /// Time of the line, by the target's clock.
        at: u64,
        /// Name of the target.
        target: String,
        /// Name of the service or the task.
        service: String,
        /// Number of the process on its target, which increases with each start. For a task, the
        /// number of its run.
        run: u64,
        /// Whether the line was written to standard error.
        stderr: bool,
        /// The line as it was printed, without its line break. Remove control characters before you
        /// print it to a terminal.
        text: String,
        /// Whether this is only a part of a line. The next entry of the same process and stream
        /// continues it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        partial: bool,
    },
    /// A notice from the server that some output is missing.
    Notice {
        /// The notice, as a sentence.
        text: String,
    },
}

/// Lines of a log to return.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ExcerptQuery {
    /// Number of the attempt. Default: the last.
    pub attempt: Option<u32>,
    /// Text to find, ignoring case. By default, returns lines that look like errors, and the end of
    /// the log.
    #[param(max_length = 200)]
    pub search: Option<String>,
    /// Lines before and after each match. Default: 5 around errors, none in a search.
    #[param(maximum = 50)]
    pub context: Option<u32>,
}

/// Lines of a log to return.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct LinesQuery {
    /// Number of the attempt. Default: the last.
    pub attempt: Option<u32>,
    /// Number of the first line. Default: 1.
    #[param(minimum = 1)]
    pub from: Option<u64>,
    /// Number of lines. Default: 200.
    #[param(minimum = 1, maximum = 1000)]
    pub count: Option<usize>,
}

/// Part of a log to return.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct LogQuery {
    /// Number of the attempt. Default: the last.
    pub attempt: Option<u32>,
    /// Waits for more output until the attempt ends.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follow: bool,
    /// Byte offset in the raw log at which to start. To resume, pass `end` of the last line
    /// received.
    #[serde(default)]
    pub start: u64,
    /// Starts this many lines before the current end of the log.
    #[param(maximum = 10000)]
    pub tail: Option<u32>,
}

/// Part of the services' output to return.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ServiceLogQuery {
    /// Environment to read in. Default: the only one that the pipeline runs in.
    #[param(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// Returns only the output of this service, accessory or task. The lines of a task have the
    /// time at which their run started.
    #[param(value_type = Option<String>)]
    pub service: Option<ServiceName>,
    /// Returns only the output of the task run with this number, such as 5 for `j5`.
    pub task_run: Option<u64>,
    /// Returns only the output on this target. Default: up to 50 targets, the unhealthy ones first,
    /// or up to 1,000 for a filtered log that is not followed.
    #[param(value_type = Option<String>)]
    pub target: Option<TargetName>,
    /// Number of past lines to return for each target, or for each run of a task. Default: all for
    /// a task or with a filter on time or text, otherwise 100.
    #[param(maximum = 10000)]
    pub tail: Option<u32>,
    /// Leaves out lines that are older than this, in milliseconds.
    pub since_ms: Option<u64>,
    /// Leaves out lines from before this time, in milliseconds since 1970 by the target's clock.
    pub since: Option<u64>,
    /// Leaves out lines from after this time. It cannot be combined with `follow`.
    pub until: Option<u64>,
    /// Returns only lines that contain this text, ignoring case. Secrets are masked before they are
    /// stored, so a search cannot find them.
    #[param(max_length = 200)]
    pub search: Option<String>,
    /// Keeps the stream open for new output. Empty lines are sent while there is no output.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follow: bool,
}

impl ServiceLogQuery {
    /// Whether lines are selected by their time or their text.
    pub fn is_filtered(&self) -> bool {
        self.since_ms.or(self.since).or(self.until).is_some() || self.search.is_some()
    }
}
