//! Masks secrets in streaming output. The first stage masks known values in their usual encodings.
//! The second stage masks anything that has the format of a credential. The result does not depend
//! on how the output is split into chunks.
//!
//! Masking only guards against accidents. A program that has a secret can always print it in a form
//! that is not recognized.

mod encodings;
mod formats;
mod heads;
mod hidden;
mod significant;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod values;

use self::{
    formats::FormatMasker,
    values::{Part, ValueMasker},
};

/// The filter for one stream. The cost of creating a scrubber depends only on the size of its
/// patterns, and clones share the patterns.
#[derive(Clone, Default)]
pub struct Scrubber {
    values: ValueMasker,
    formats: FormatMasker,
}

impl Scrubber {
    /// Creates a filter for the known credential formats and for `values`. Values shorter than six
    /// bytes are not masked.
    pub fn new(values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        Self { values: ValueMasker::new(values), formats: FormatMasker::default() }
    }

    /// Appends `bytes` to `out`, with secrets masked. Trailing bytes that may be the start of a
    /// secret are held back, up to a few kilobytes.
    pub fn push(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        self.filter(bytes, false, out);
    }

    /// Appends the bytes that were held back, as if the stream ended here.
    pub fn flush(&mut self, out: &mut Vec<u8>) {
        self.filter(&[], true, out);
    }

    /// Whether the end of a complete line is held back because a wrapped secret may continue on the
    /// next line. The caller should flush if no further line arrives soon.
    pub fn retains_line(&self) -> bool {
        self.values.retains_line()
    }

    /// Masks a complete text. Nothing may have been pushed to this filter before.
    pub fn scrub_text(&self, text: &str) -> String {
        let mut out = Vec::with_capacity(text.len());
        self.clone().filter(text.as_bytes(), true, &mut out);
        String::from_utf8_lossy(&out).into_owned()
    }

    fn filter(&mut self, bytes: &[u8], is_last: bool, out: &mut Vec<u8>) {
        self.values.push(bytes, is_last, &mut |part| match part {
            Part::Text(text) => self.formats.push(text),
            Part::Secret { byte, needs_replacement } => {
                self.formats.push_hidden(byte, needs_replacement)
            }
        });
        self.formats.drain(is_last, out);
    }
}
