//! Tracks the ranges of a stream that belong to known secret values.
//!
//! The second stage reads these bytes but never writes them. It must read them because a known
//! value may share its beginning with an undeclared credential, such as the first line of a private
//! key.

use std::{collections::VecDeque, ops::Range};

const REPLACEMENT: &[u8] = b"[masked secret]";

#[derive(Clone)]
struct Stretch {
    /// Offsets in the stream.
    bytes: Range<usize>,
    /// Whether [`REPLACEMENT`] has yet to be written for this range.
    needs_replacement: bool,
}

/// The hidden ranges that have not been processed yet, in stream order.
#[derive(Clone, Default)]
pub(super) struct Hidden {
    /// The offset of the next byte to be written.
    at: usize,
    /// The offset just after the last hidden byte that precedes `at`.
    passed_to: usize,
    stretches: VecDeque<Stretch>,
}

impl Hidden {
    /// Hides the byte that is `ahead` bytes after the next byte to be written.
    pub fn add(&mut self, ahead: usize, needs_replacement: bool) {
        let start = self.at + ahead;
        match self.stretches.back_mut() {
            Some(last) if last.bytes.end == start && !needs_replacement => last.bytes.end += 1,
            _ => self.stretches.push_back(Stretch { bytes: start..start + 1, needs_replacement }),
        }
    }

    /// Whether all of the next `len` bytes are hidden.
    pub fn covers(&self, len: usize) -> bool {
        self.stretches
            .front()
            .is_some_and(|first| first.bytes.start == self.at && first.bytes.len() >= len)
    }

    /// Whether a window of `len` bytes, ending `ahead` bytes after the current position, contains a
    /// hidden byte or reaches back before the start of the stream.
    pub fn touches(&self, ahead: usize, len: usize) -> bool {
        let end = self.at + ahead;
        let last =
            self.stretches.partition_point(|stretch| stretch.bytes.start < end).checked_sub(1);
        last.map_or(self.passed_to, |last| self.stretches[last].bytes.end) + len > end
    }

    /// Appends `text`, the next bytes of the stream, to `out`, with hidden ranges replaced. If
    /// `is_shown` is false, only the replacements are written.
    pub fn write(&mut self, text: &[u8], is_shown: bool, out: &mut Vec<u8>) {
        let start = self.at;
        let end = self.at + text.len();
        let shown = |bytes: Range<usize>| {
            if is_shown { &text[bytes.start - start..bytes.end - start] } else { &[] }
        };
        while let Some(first) = self.stretches.front_mut().filter(|first| first.bytes.start < end) {
            out.extend_from_slice(shown(self.at..first.bytes.start));
            if std::mem::take(&mut first.needs_replacement) {
                out.extend_from_slice(REPLACEMENT);
            }
            self.at = first.bytes.end.min(end);
            first.bytes.start = self.at;
            self.passed_to = self.at;
            if first.bytes.is_empty() {
                self.stretches.pop_front();
            }
        }
        out.extend_from_slice(shown(self.at..end));
        self.at = end;
    }
}
