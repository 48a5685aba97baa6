//! Masks known values. Only *significant* bytes are compared: all but color codes, white space, quotes and backslashes, so that neither
//! wrapping nor quoting hides a value. Long forms are matched in pieces, which bounds the work for each byte and what must be retained.

use std::sync::Arc;

use super::{
    color::{ESCAPE, code_len},
    encodings::forms_of,
};

const REPLACEMENT: &[u8] = b"[masked secret]";

/// Shorter values would mask ordinary text, and could be guessed from it.
const VALUE_BYTES_MIN: usize = 6;

/// Significant bytes of the shortest and the longest piece.
const HEAD_BYTES: usize = 4;
const PIECE_BYTES_MAX: usize = 32;

/// Beyond this much, nearly all of it white space, output is no longer retained.
const RETAINED_BYTES_MAX: usize = 2048;

/// Size of the table of heads, as a power of two. It fits a processor's cache.
const HEAD_BITS: u32 = 16;

/// The pieces of all forms of all values.
#[derive(Default)]
struct Patterns {
    /// In ascending order.
    pieces: Vec<Box<[u8]>>,
    /// Whether a piece may begin with certain bytes, by their [`slot`].
    heads: Vec<bool>,
}

fn slot(head: [u8; HEAD_BYTES]) -> usize {
    (u32::from_le_bytes(head).wrapping_mul(0x9e37_79b1) >> (32 - HEAD_BITS)) as usize
}

fn is_filler(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n' | b'\\' | b'\'' | b'"')
}

/// The significant bytes of `raw`, and their offsets in it. One more offset says how far `raw` could be read.
fn significant(raw: &[u8], is_last: bool) -> (Vec<u8>, Vec<usize>) {
    let (mut text, mut offsets, mut at, mut count) = (vec![0; raw.len()], vec![0; raw.len() + 1], 0, 0);
    while at < raw.len() {
        let Some(code) = (if raw[at] == ESCAPE { code_len(&raw[at..], is_last) } else { Some(0) }) else { break };
        (text[count], offsets[count]) = (raw[at], at);
        count += usize::from(code == 0 && !is_filler(raw[at]));
        at += code.max(1);
    }
    text.truncate(count);
    offsets[count] = at;
    (text, offsets)
}

/// The pieces of a value and of each of its lines, in all forms.
fn pieces_of(value: &[u8]) -> Vec<Box<[u8]>> {
    let lines = value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let lines = lines.filter(|line| *line != value && significant(line, true).0.len() >= VALUE_BYTES_MIN);
    let mut pieces: Vec<Box<[u8]>> = Vec::new();
    for form in lines.chain((value.len() >= VALUE_BYTES_MIN).then_some(value)).flat_map(forms_of) {
        let (form, _) = significant(&form, true);
        // They overlap, so that what stands between two of them is masked too.
        pieces.extend(form.windows(PIECE_BYTES_MAX).step_by(PIECE_BYTES_MAX - 1).map(Box::from));
        pieces.push(form[form.len().saturating_sub(PIECE_BYTES_MAX)..].into());
    }
    pieces.retain(|piece| piece.len() >= HEAD_BYTES);
    pieces
}

impl Patterns {
    /// The length of the longest piece with which `text` begins, or 0.
    fn longest_at(&self, mut text: &[u8]) -> usize {
        while text.len() >= HEAD_BYTES {
            let before = &self.pieces[..self.pieces.partition_point(|piece| **piece <= *text)];
            let Some(closest) = before.last() else { break };
            let common = closest.iter().zip(text).take_while(|(left, right)| left == right).count();
            if common == closest.len() {
                return common;
            }
            text = &text[..common];
        }
        0
    }

    /// Whether more bytes could make a piece of `text`.
    fn is_begun_by(&self, text: &[u8]) -> bool {
        self.pieces.get(self.pieces.partition_point(|piece| **piece <= *text)).is_some_and(|piece| piece.starts_with(text))
    }
}

/// The first stage of a scrubber.
#[derive(Clone, Default)]
pub(super) struct ValueMasker {
    patterns: Arc<Patterns>,
    pending: Vec<u8>,
    /// Significant bytes of the last match that are still to be left out.
    masked_left: usize,
    /// Whether the replacement is the last text that was written, and so stands for the next masked bytes too.
    is_replaced: bool,
}

impl ValueMasker {
    pub fn new(values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let mut pieces: Vec<_> = values.into_iter().flat_map(|value| pieces_of(value.as_ref().trim_ascii())).collect();
        pieces.sort_unstable();
        pieces.dedup();
        let mut heads = vec![false; if pieces.is_empty() { 0 } else { 1 << HEAD_BITS }];
        pieces.iter().filter_map(|piece| piece.first_chunk()).for_each(|head| heads[slot(*head)] = true);
        Self { patterns: Arc::new(Patterns { pieces, heads }), ..Self::default() }
    }

    pub fn retains_line(&self) -> bool {
        self.pending.contains(&b'\n') && {
            let last_line = self.pending.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
            significant(last_line, true).0.is_empty()
        }
    }

    pub fn push(&mut self, bytes: &[u8], is_last: bool, out: &mut Vec<u8>) {
        if self.patterns.pieces.is_empty() {
            return out.extend_from_slice(bytes);
        }
        let (patterns, raw) = (Arc::clone(&self.patterns), [&self.pending[..], bytes].concat());
        let (text, offsets) = significant(&raw, is_last);
        let is_open =
            |at: &usize| !is_last && raw.len() - offsets[*at] <= RETAINED_BYTES_MAX && patterns.is_begun_by(&text[*at..]);
        let decided = (text.len().saturating_sub(PIECE_BYTES_MAX)..text.len()).find(is_open).unwrap_or(text.len());
        let mut copied = 0;
        for (at, &offset) in offsets[..decided].iter().enumerate() {
            let may_match = text[at..].first_chunk().is_some_and(|head| patterns.heads[slot(*head)]);
            let masked = self.masked_left.max(if may_match { patterns.longest_at(&text[at..]) } else { 0 });
            if masked > 0 {
                self.copy(&raw[copied..offset], out);
                if !std::mem::replace(&mut self.is_replaced, true) {
                    out.extend_from_slice(REPLACEMENT);
                }
                (copied, self.masked_left) = (offset + 1, masked - 1);
            }
        }
        self.copy(&raw[copied..offsets[decided]], out);
        self.pending = raw[offsets[decided]..].to_vec();
    }

    /// Writes what stands between masked bytes. Within a match that is only line breaks and colors.
    fn copy(&mut self, between: &[u8], out: &mut Vec<u8>) {
        if self.masked_left == 0 {
            out.extend_from_slice(between);
            self.is_replaced &= between.is_empty();
        } else {
            out.extend(between.iter().filter(|byte| **byte == b'\n' || !is_filler(**byte)));
            self.is_replaced &= !between.contains(&b'\n');
        }
    }
}
