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
        /// Name of the service.
        service: String,
        /// Number of the process on its target. It increases with each start.
        run: u64,
        /// Whether the line was written to standard error.
        stderr: bool,
        /// The line as it was printed, without its line break. Remove control characters before you
        /// print it to a terminal.
        text: String,
    },
    /// A notice from the server that some output is missing.
    Notice {
        /// The notice, as a sentence.
        text: String,
    },
}
