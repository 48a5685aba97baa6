//! The stretches of a stream that belong to known values. The second stage reads them and never
//! writes them: a value may share the beginning of a credential that nobody declared, such as the
//! first line of a private key.

use std::{collections::VecDeque, ops::Range};

const REPLACEMENT: &[u8] = b"[masked secret]";

#[derive(Clone)]
struct Stretch {
    /// Offsets in the stream.
    bytes: Range<usize>,
    /// Whether [`REPLACEMENT`] is still to be written in its place.
    needs_replacement: bool,
}

/// The stretches that are not passed yet, in their order.
#[derive(Clone, Default)]
pub(super) struct Hidden {
    /// The offset of the next byte to be written.
    at: usize,
    /// The offset after the last hidden byte before that one.
    passed_to: usize,
    stretches: VecDeque<Stretch>,
}

impl Hidden {
    /// Hides the byte that stands `ahead` bytes after the next one to be written.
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

    /// Whether any of the `len` bytes that end `ahead` bytes from here is hidden, or lies before
    /// the stream.
    pub fn touches(&self, ahead: usize, len: usize) -> bool {
        let end = self.at + ahead;
        let last =
            self.stretches.partition_point(|stretch| stretch.bytes.start < end).checked_sub(1);
        last.map_or(self.passed_to, |last| self.stretches[last].bytes.end) + len > end
    }

    /// Appends `text`, the next bytes of the stream, to `out`, with replacements for what is
    /// hidden. Unless it `is_shown`, only those.
    pub fn write(&mut self, text: &[u8], is_shown: bool, out: &mut Vec<u8>) {
        let (start, end) = (self.at, self.at + text.len());
        let shown = |bytes: Range<usize>| {
            if is_shown { &text[bytes.start - start..bytes.end - start] } else { &[] }
        };
        while let Some(first) = self.stretches.front_mut().filter(|first| first.bytes.start < end) {
            out.extend_from_slice(shown(self.at..first.bytes.start));
            if std::mem::take(&mut first.needs_replacement) {
                out.extend_from_slice(REPLACEMENT);
            }
            self.at = first.bytes.end.min(end);
            (first.bytes.start, self.passed_to) = (self.at, self.at);
            if first.bytes.is_empty() {
                self.stretches.pop_front();
            }
        }
        out.extend_from_slice(shown(self.at..end));
        self.at = end;
    }
}
