//! The API's views of the logs of builds and services.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use swell_model::interfaces::LogChunk;

/// A piece of a log: lines that were written together.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct LogLine {
    /// Offset in the attempt's raw log, in bytes.
    pub start: u64,
    /// Offset of the next piece, in bytes.
    pub end: u64,
    /// Time of the output, in milliseconds since 1970.
    pub at: u64,
    /// Whether it was written to standard error.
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
    /// The lines that were asked for; fewer only at the end of the log.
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
    /// Whether it was written to standard error.
    pub stderr: bool,
    /// The line with its colors and control characters, without its line break. Beyond 4,000 bytes
    /// its middle is left out.
    pub text: String,
}

/// Some lines of a log.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ExcerptView {
    /// The first matches with their neighbors, up to about 1,000 lines.
    pub lines: Vec<ExcerptLineView>,
    /// Number of lines that were read.
    pub line_count: u64,
    /// Number of those that match, returned or not.
    pub match_count: u64,
    /// False if the attempt still runs, or reading took too long.
    pub complete: bool,
}

/// A line of a log, with its place.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ExcerptLineView {
    /// Number of the line, from 1.
    pub number: u64,
    /// Time of the output, in milliseconds since 1970.
    pub at: u64,
    /// About 2 KiB of the line at most, without colors. Remove control characters before it reaches
    /// a terminal.
    pub text: String,
    /// False for a line that only stands near a match.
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
        /// Name of the service.
        service: String,
        /// Number of the process on its target: a higher one after each start.
        run: u64,
        /// Whether it was written to standard error.
        stderr: bool,
        /// The line as it was printed, without its line break. Remove control characters before it
        /// reaches a terminal.
        text: String,
    },
    /// A remark of the server on output that is missing.
    Notice {
        /// The remark, as a sentence.
        text: String,
    },
}
