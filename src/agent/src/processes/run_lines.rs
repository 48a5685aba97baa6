//! Turns the spool of one process into lines. The shim has masked the spool, so no reader of these
//! lines ever sees a secret. Blocking.

use std::path::Path;

use swell_sandbox::spool::{Frame, SpoolReader, Stream};
use swell_values::{
    ids::ServiceName,
    units::{Millis, Timestamp},
};
use swell_wire::service_logs::{LOG_LINE_BYTES_MAX, LogPosition, ServiceLine};

/// Delay after which an unterminated line is shown as it is.
const PARTIAL_LINE_AFTER: Millis = Millis(500);

/// A line, and where it lies in its spool.
pub(crate) struct ReadLine {
    pub line: ServiceLine,
    pub start: LogPosition,
    /// The position of the next line.
    pub end: LogPosition,
    /// Bytes of the spool just before this line that rotation deleted before they were read.
    pub lost_bytes: u64,
    /// Whether the line reached the maximum length, so that the next one continues it.
    pub is_split: bool,
}

/// The lines of one process.
pub(crate) struct RunLines {
    reader: SpoolReader,
    service: ServiceName,
    run: u64,
    /// The frame that contains `position`, if it has been read.
    frame: Option<Frame>,
    position: LogPosition,
    line_bytes_max: usize,
    now: Timestamp,
    is_damaged: bool,
}

/// The part of a line that has been read so far.
struct OpenLine {
    at: Timestamp,
    stream: Stream,
    start: LogPosition,
    lost_bytes: u64,
    bytes: Vec<u8>,
}

impl RunLines {
    /// Reads the spool in `dir` from `after` on, or else from its oldest line.
    pub fn open(
        dir: &Path,
        service: &ServiceName,
        run: u64,
        after: Option<LogPosition>,
        now: Timestamp,
    ) -> Self {
        let position = after.unwrap_or_default();
        Self {
            reader: SpoolReader::open(dir, position.frame),
            service: service.clone(),
            run,
            frame: None,
            position,
            line_bytes_max: LOG_LINE_BYTES_MAX,
            now,
            is_damaged: false,
        }
    }

    /// Splits lines at `line_bytes_max` instead of [`LOG_LINE_BYTES_MAX`].
    pub fn split_at(self, line_bytes_max: usize) -> Self {
        Self { line_bytes_max, ..self }
    }

    /// The service, if the lines ended early because the spool cannot be read.
    pub fn damaged_service(&self) -> Option<&ServiceName> {
        self.is_damaged.then_some(&self.service)
    }

    fn next_frame(&mut self) -> Option<Frame> {
        if let Some(frame) = self.frame.take() {
            return Some(frame);
        }
        self.reader.next_frame().unwrap_or_else(|error| {
            tracing::debug!(%error, "failed to read the output of an instance");
            self.is_damaged = true;
            None
        })
    }

    /// Begins a line in `frame`, which lies after a gap if rotation has overtaken the reader.
    fn begin(&mut self, frame: &Frame) -> OpenLine {
        let mut lost_bytes = 0;
        if frame.offset != self.position.frame {
            let read = self.position.frame.saturating_add(self.position.within.into());
            lost_bytes = frame.offset.saturating_sub(read);
            self.position = LogPosition { frame: frame.offset, within: 0 };
        }
        let start = self.position;
        OpenLine { at: frame.at, stream: frame.stream, start, lost_bytes, bytes: Vec::new() }
    }

    /// Moves bytes from `frame` to `line`. Returns whether the line has no room for the next ones.
    fn extend(&mut self, line: &mut OpenLine, frame: Frame) -> bool {
        let rest = frame.bytes.get(self.position.within as usize..).unwrap_or_default();
        let room = self.line_bytes_max - line.bytes.len();
        let fitting = &rest[..character_start(rest, room)];
        let part = fitting.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
        line.bytes.extend_from_slice(part);
        if part.len() == rest.len() {
            self.position = LogPosition { frame: frame.next_offset, within: 0 };
            return false;
        }

        self.position.within += part.len() as u32;
        self.frame = Some(frame);
        !line.bytes.ends_with(b"\n")
    }

    fn finish(&self, open: OpenLine, is_split: bool) -> ReadLine {
        let OpenLine { at, stream, start, lost_bytes, bytes } = open;
        let line = ServiceLine {
            at,
            service: self.service.clone(),
            run: self.run,
            stderr: stream != Stream::Stdout,
            text: String::from_utf8_lossy(bytes.strip_suffix(b"\n").unwrap_or(&bytes)).into_owned(),
            is_partial: is_split,
        };
        ReadLine { line, start, end: self.position, lost_bytes, is_split }
    }
}

/// The last place up to `limit` at which `bytes` can be cut without cutting a UTF-8 character.
fn character_start(bytes: &[u8], limit: usize) -> usize {
    if bytes.len() <= limit {
        return bytes.len();
    }
    let is_continuation = |place: usize| bytes[place] & 0b1100_0000 == 0b1000_0000;
    (limit.saturating_sub(3)..=limit).rev().find(|place| !is_continuation(*place)).unwrap_or(limit)
}

impl Iterator for RunLines {
    type Item = ReadLine;

    fn next(&mut self) -> Option<ReadLine> {
        let mut frame = self.next_frame()?;
        let mut line = self.begin(&frame);
        loop {
            let is_split = self.extend(&mut line, frame);
            if is_split || line.bytes.ends_with(b"\n") {
                return Some(self.finish(line, is_split));
            }

            let Some(next) = self.next_frame() else {
                let is_old = line.at.0.abs_diff(self.now.0) >= PARTIAL_LINE_AFTER.0;
                return is_old.then(|| self.finish(line, false));
            };
            if next.stream != line.stream || next.offset != self.position.frame {
                // The other stream has interrupted the line, or rotation has taken its rest.
                let is_interrupted = next.offset == self.position.frame;
                self.frame = Some(next);
                let mut read = self.finish(line, false);
                read.line.is_partial = is_interrupted;
                return Some(read);
            }
            frame = next;
        }
    }
}
