//! Moves a command's output from its spool to its console, which keeps only the newest part.
//!
//! The piped output of a command on a clone is rows that somebody wants back. It waits in the spool
//! until its reader has come, and standard error stays out of it unless the command fails.

use std::{path::Path, time::Duration};

use tokio::time::timeout;

use crate::processes::console::Console;
use swell_sandbox::spool::{FRAME_BYTES_MAX, SpoolReader, Stream};
use swell_wire::task::messages::{OUTPUT_BYTES_MAX, OutputPart};

/// Maximum frames of output in one read.
const FRAMES_MAX: usize = 256;
/// How long rows wait for a reader that has stopped asking. A reader that returns is told of a gap.
const READER_WITHIN: Duration = Duration::from_secs(60);
/// How much of the end of standard error is kept beside rows.
const ERRORS_BYTES_MAX: usize = 4096;

pub(super) struct Relay<'c> {
    reader: SpoolReader,
    console: &'c Console,
    /// The end of standard error. None unless the output is rows.
    errors: Option<Vec<u8>>,
    waits_for_reader: bool,
}

impl<'c> Relay<'c> {
    pub fn new(shim: &Path, console: &'c Console, is_rows: bool) -> Self {
        let reader = SpoolReader::open(shim, 0);
        Self { reader, console, errors: is_rows.then(Vec::new), waits_for_reader: is_rows }
    }

    /// Moves some output, and returns whether more is waiting. It may be dropped at any point.
    pub async fn read(&mut self) -> bool {
        for _ in 0..FRAMES_MAX {
            self.wait_for_room().await;
            let Some(frame) = self.reader.next_frame().ok().flatten() else { return false };
            match &mut self.errors {
                Some(errors) if frame.stream != Stream::Stdout => {
                    errors.extend(frame.bytes);
                    errors.drain(..errors.len().saturating_sub(ERRORS_BYTES_MAX));
                }
                _ => self.console.output.send_modify(|output| output.append(&frame.bytes)),
            }
        }
        true
    }

    /// Waits until another frame would push out nothing that the reader still needs.
    async fn wait_for_room(&mut self) {
        let end = self.console.output.borrow().end() + FRAME_BYTES_MAX as u64;
        let mut asked = self.console.asked.subscribe();
        let has_room = |asked: &u64| end <= asked.saturating_add(OUTPUT_BYTES_MAX as u64);
        if self.waits_for_reader {
            self.waits_for_reader = timeout(READER_WITHIN, asked.wait_for(has_room)).await.is_ok();
        }
    }

    /// Ends rows with a failed command's errors, or with a gap if the spool has `dropped` some.
    pub fn finish(self, has_succeeded: bool, dropped: u64) {
        let Some(errors) = self.errors else { return };
        self.console.output.send_modify(|output| {
            if dropped > 0 {
                let bytes = b"\n(the target had no room for the rest of the output)\n".to_vec();
                *output = OutputPart { offset: output.end() + dropped, bytes };
            }
            if !has_succeeded {
                output.append(&errors);
            }
        });
    }
}
