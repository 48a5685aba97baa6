//! Copies output from a command's pipes to its spool. Secrets are masked on the way, so none
//! reaches the disk.

use std::time::{Duration, Instant};

use super::record::now;
use crate::scrub::Scrubber;
use crate::spool::{SpoolWriter, Stream};

/// How long the end of a line is held back in case a wrapped secret continues on the next line.
/// Readers wait longer than this before they show an unterminated line.
const NEXT_LINE_WITHIN: Duration = Duration::from_millis(200);

/// The spool of a command, with a scrubber for each of its two streams.
pub(super) struct Output {
    pub spool: SpoolWriter,
    scrubbers: [Scrubber; 2],
    /// The stream whose line ending is held back, and the deadline for flushing it.
    waiting: Option<(Stream, Instant)>,
}

impl Output {
    pub fn new(spool: SpoolWriter, scrubber: Scrubber) -> Self {
        Self { spool, scrubbers: [scrubber.clone(), scrubber], waiting: None }
    }

    pub fn append(&mut self, stream: Stream, bytes: &[u8]) {
        if self.spool.is_full() {
            // The spool only counts these bytes, so they need no masking.
            return self.spool.append(now(), stream, bytes);
        }
        // Flush the other stream first, or this output would land in the middle of its line.
        if let Some((other, _)) = self.waiting.filter(|(other, _)| *other != stream) {
            self.flush(other);
        }
        let scrubber = self.scrubber(stream);
        let mut masked = Vec::with_capacity(bytes.len());
        scrubber.push(bytes, &mut masked);
        self.waiting = scrubber.retains_line().then(|| (stream, Instant::now() + NEXT_LINE_WITHIN));
        self.spool.append(now(), stream, &masked);
    }

    /// The time at which [`Output::flush_if_due`] should be called.
    pub fn due_at(&self) -> Option<Instant> {
        self.waiting.map(|(_, at)| at)
    }

    /// Flushes a held-back line ending once its deadline has passed. Call it after reading the
    /// pipes.
    pub fn flush_if_due(&mut self) {
        if let Some((stream, _)) = self.waiting.take_if(|(_, at)| *at <= Instant::now()) {
            self.flush(stream);
        }
    }

    /// Flushes all held-back output. Call it when the command has exited.
    pub fn finish(&mut self) {
        self.flush(Stream::Stdout);
        self.flush(Stream::Stderr);
        if self.spool.is_full() {
            let all = self.spool.output_bytes;
            let dropped = self.spool.truncated_bytes;
            self.spool.note(
                now(),
                &format!(
                    "the command printed {all} bytes, of which the last {dropped} were not kept\n"
                ),
            );
        }
    }

    fn flush(&mut self, stream: Stream) {
        let mut masked = Vec::new();
        self.scrubber(stream).flush(&mut masked);
        self.spool.append(now(), stream, &masked);
    }

    fn scrubber(&mut self, stream: Stream) -> &mut Scrubber {
        &mut self.scrubbers[usize::from(stream == Stream::Stderr)]
    }
}
