//! Masks secrets in output as it streams: first the values that are known, in the usual encodings,
//! then whatever has the format of a credential. The result does not depend on how the output was
//! cut. This guards against accidents: whoever has a secret can print it in a form that nobody
//! recognizes. Knows nothing of who prints.

mod color;
mod encodings;
mod formats;
mod heads;
mod hidden;
mod significant;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod values;

pub(crate) use self::color::without_colors;
use self::{
    formats::FormatMasker,
    values::{Part, ValueMasker},
};

/// The filter of one stream. Clones share the patterns, whose size is the only cost of making one.
#[derive(Clone, Default)]
pub struct Scrubber {
    values: ValueMasker,
    formats: FormatMasker,
}

impl Scrubber {
    /// A filter for the known formats and for `values`, of which those shorter than six bytes are
    /// left alone.
    pub fn new(values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        Self { values: ValueMasker::new(values), formats: FormatMasker::default() }
    }

    /// Appends `bytes` to `out`, masked. An end that may be the beginning of a secret is retained,
    /// a few kilobytes at most.
    pub fn push(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        self.filter(bytes, false, out);
    }

    /// Appends what was retained, as if the stream ended here.
    pub fn flush(&mut self, out: &mut Vec<u8>) {
        self.filter(&[], true, out);
    }

    /// Whether the end of a whole line is retained, since a wrapped secret may go on in the next.
    /// Flush it if none comes soon.
    pub fn retains_line(&self) -> bool {
        self.values.retains_line()
    }

    /// Masks a whole text, with a filter to which nothing was pushed.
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
