//! Joins the lines of one output stream into errors. Python prints the frames first, from the
//! outermost call on. All other languages print the message first, and then the innermost call.

use super::{frames::Frame, headline, json::Entry};
use swell_values::text::cut;
use swell_wire::processes::ERROR_TEXT_BYTES_MAX;

/// An error ends after this many consecutive lines that are not frames.
const OTHER_LINES_MAX: u32 = 6;

/// One error line, or one stack trace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Occurrence {
    pub message: String,
    /// The innermost frame of the application's own code, or else the innermost frame.
    pub frame: Option<Frame>,
    pub is_connection_error: bool,
}

impl Occurrence {
    fn set_message(&mut self, message: &str) {
        let printable = message.trim().trim_end_matches(':').replace(char::is_control, " ");
        self.message = cut(&printable, ERROR_TEXT_BYTES_MAX);
        self.is_connection_error |= headline::is_connection_error(&self.message);
    }

    fn has_own_frame(&self) -> bool {
        self.frame.as_ref().is_some_and(|frame| frame.is_own)
    }
}

/// What the lines so far have begun.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Idle,
    /// A line that is an error only if frames follow.
    Candidate,
    /// An error, which frames may follow.
    Stated,
    /// The cause of a Java exception, whose frames are further inside than those before.
    Cause,
    /// A Rust panic, whose message is the next line.
    Panic,
    /// A Python traceback, which ends with its message.
    Traceback,
    /// A complete traceback, which may turn out to be the cause of the next one.
    AfterTraceback,
}

/// The scanner of one stream.
#[derive(Debug, Default)]
pub(crate) struct Scanner {
    state: State,
    open: Occurrence,
    other_lines: u32,
    /// How many of `other_lines` are entries of their own, unless another frame follows them.
    other_entries: u64,
    entries: u64,
    previous: String,
    found: Vec<Occurrence>,
}

impl Scanner {
    /// Reads the next line, and returns the errors that it completes.
    pub fn read(&mut self, line: &str) -> Vec<Occurrence> {
        let line = without_colors(line.trim_end());
        match Entry::parse(&line) {
            Some(entry) => {
                self.entries += 1;
                self.found.extend(error_of(&entry));
            }
            None => self.read_text(&line),
        }
        std::mem::take(&mut self.found)
    }

    /// Returns the error that was still open, once the stream has become quiet.
    pub fn flush(&mut self) -> Vec<Occurrence> {
        if !matches!(self.state, State::Traceback | State::Panic) {
            self.finish();
        }
        std::mem::take(&mut self.found)
    }

    /// The number of log entries that were completed since the last call. An error is one entry,
    /// with its whole stack trace. So is each other line that is not indented.
    pub fn take_entries(&mut self) -> u64 {
        std::mem::take(&mut self.entries)
    }

    fn read_text(&mut self, line: &str) {
        // Python draws a bar beside the members of an exception group.
        let line = line.trim_start().strip_prefix("| ").unwrap_or(line);
        if line.trim().is_empty() {
            return;
        }

        match self.state {
            _ if line.ends_with("Traceback (most recent call last):") => self.begin_traceback(),
            State::Traceback => self.continue_traceback(line),
            State::AfterTraceback if line.contains("above exception") => {
                self.state = State::Traceback;
            }
            State::Panic => {
                self.open.set_message(&format!("panic: {line}"));
                self.state = State::Stated;
            }
            _ => self.read_message_or_frame(line),
        }
        line.clone_into(&mut self.previous);
    }

    fn begin_traceback(&mut self) {
        if self.state != State::Traceback {
            self.drop_introduction();
            self.finish();
        }
        self.state = State::Traceback;
    }

    fn continue_traceback(&mut self, line: &str) {
        if let Some(frame) = Frame::python(line) {
            if frame.is_own || !self.open.has_own_frame() {
                self.open.frame = Some(frame);
            }
            self.other_lines = 0;
        } else if headline::may_be_exception(line) {
            self.open.set_message(line);
            self.state = State::AfterTraceback;
        } else if !line.starts_with(' ') {
            self.skip_line(line);
        }
    }

    fn read_message_or_frame(&mut self, line: &str) {
        if let Some((message, frame)) = headline::with_frame(line) {
            self.begin(if message.is_empty() { State::Panic } else { State::Stated }, &message);
            self.open.frame = Some(frame);
        } else if let Some(frame) = Frame::parse(line, &self.previous) {
            self.add_outer_frame(frame);
        } else if let Some(cause) = line.strip_prefix("Caused by: ") {
            self.open.set_message(cause);
            self.state = State::Cause;
        } else if line.starts_with([' ', '\t']) && self.open.frame.is_some() {
            // Details within a trace, such as the fields and the cause of a Node error.
            self.open.is_connection_error |=
                headline::error_in(line).is_some_and(headline::is_connection_error);
            self.skip_line(line);
        } else {
            self.read_message(line);
        }
    }

    fn read_message(&mut self, line: &str) {
        let awaits_frames = self.state == State::Stated && self.open.frame.is_none();
        let may_be_exception = headline::may_be_exception(line);
        if let Some(message) = headline::error_in(line) {
            if may_be_exception && !headline::may_be_exception(&self.previous) {
                self.drop_introduction();
            }
            self.begin(State::Stated, message);
        } else if line.starts_with("goroutine ") && line.ends_with("[running]:") && !awaits_frames {
            // A program that recovers from a panic prints a message of its own, and then the stack.
            let message = std::mem::take(&mut self.previous);
            self.begin(State::Candidate, &message);
        } else if line.contains("Warning: ") || line.starts_with("Trace: ") {
            self.finish();
            self.entries += 1;
        } else if may_be_exception && line.contains(' ') && !awaits_frames {
            self.begin(State::Candidate, line);
        } else {
            self.skip_line(line);
        }
    }

    fn add_outer_frame(&mut self, frame: Frame) {
        if matches!(self.state, State::Idle | State::AfterTraceback) {
            return;
        }
        let is_better = frame.is_own && (self.state == State::Cause || !self.open.has_own_frame());
        if is_better || self.open.frame.is_none() {
            self.open.frame = Some(frame);
            self.state = State::Stated;
        }
        self.other_lines = 0;
        self.other_entries = 0;
    }

    /// Forgets the error line just before an exception, because both report one failure.
    fn drop_introduction(&mut self) {
        if self.open.frame.is_none() && self.other_lines == 0 {
            self.state = State::Idle;
        }
    }

    fn skip_line(&mut self, line: &str) {
        self.other_entries += u64::from(!line.starts_with([' ', '\t', '}']));
        self.other_lines += 1;
        if self.other_lines > OTHER_LINES_MAX {
            self.finish();
        }
    }

    fn begin(&mut self, state: State, message: &str) {
        self.finish();
        self.state = state;
        self.open.set_message(message);
    }

    fn finish(&mut self) {
        let error = std::mem::take(&mut self.open);
        if matches!(self.state, State::Stated | State::Cause | State::AfterTraceback) {
            self.found.push(error);
        }
        self.entries += u64::from(self.state != State::Idle);
        self.entries += std::mem::take(&mut self.other_entries);
        self.state = State::Idle;
        self.other_lines = 0;
    }
}

/// The error that a structured log line reports, if any.
fn error_of(entry: &Entry) -> Option<Occurrence> {
    let mut scanner = Scanner::default();
    if entry.is_error {
        scanner.begin(State::Stated, &entry.message);
    }
    for line in entry.stack.lines() {
        scanner.read_text(line);
    }
    scanner.flush().into_iter().max_by_key(|error| error.frame.is_some())
}

/// Removes ANSI escape sequences, each of which ends with a letter.
fn without_colors(line: &str) -> String {
    let mut parts = line.split('\x1b');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let sequence = part.split_once(|letter: char| letter.is_ascii_alphabetic());
        plain += sequence.map_or("", |(_, text)| text);
    }
    plain
}
