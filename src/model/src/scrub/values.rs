//! Masks known values. Only *significant* bytes are compared: all but color codes, white space, quotes and backslashes, so that neither
//! wrapping nor quoting hides a value. Long forms are matched in pieces, which bounds the work for each byte and what must be retained.

use std::sync::Arc;

use super::{
    color::{ESCAPE, code_len},
    encodings::forms_of,
    heads::Heads,
};

/// Shorter values would mask ordinary text, and could be guessed from it.
const VALUE_BYTES_MIN: usize = 6;

/// Significant bytes of the shortest and the longest piece.
const PIECE_BYTES_MIN: usize = 4;
const PIECE_BYTES_MAX: usize = 32;

/// Beyond this much, nearly all of it white space, output is no longer retained.
const RETAINED_BYTES_MAX: usize = 2048;

/// Output is judged in blocks of this size, so that what is noted about each byte stays in a processor's cache.
const BLOCK_BYTES: usize = 16 << 10;

/// Bytes that are sorted out at once.
const GROUP_BYTES: usize = 8;

/// Whether a byte outside of color codes is significant.
static IS_SIGNIFICANT: [bool; 256] = {
    let (mut table, mut byte) = ([true; 256], 0);
    while byte < table.len() {
        table[byte] = !matches!(byte as u8, b' ' | b'\t' | b'\r' | b'\n' | b'\\' | b'\'' | b'"');
        byte += 1;
    }
    table
};

/// A stretch of output after this stage.
pub(super) enum Part<'a> {
    Text(&'a [u8]),
    /// A byte of a value. One replacement stands for those that follow each other in a line.
    Secret {
        byte: u8,
        needs_replacement: bool,
    },
}

/// The pieces of all forms of all values.
#[derive(Default)]
struct Patterns {
    /// In ascending order.
    pieces: Vec<Box<[u8]>>,
    heads: Heads,
}

/// The significant bytes of `raw`, and their offsets in it. One more offset says how far `raw` could be read.
fn significant(raw: &[u8], is_last: bool) -> (Vec<u8>, Vec<u32>) {
    let (mut text, mut offsets, mut at, mut count) = (vec![0; raw.len()], vec![0; raw.len() + 1], 0, 0);
    while at < raw.len() {
        if raw[at] == ESCAPE {
            let Some(code) = code_len(&raw[at..], is_last) else { break };
            if code > 0 {
                at += code;
                continue;
            }
        }
        // Groups of a fixed size need no branch and no check of bounds for each byte.
        let has_no_escape = |group: &&[u8; GROUP_BYTES]| !group.iter().fold(false, |found, byte| found | (*byte == ESCAPE));
        let start = at;
        while let Some(group) = raw[at..].first_chunk().filter(has_no_escape) {
            count += copy_significant(group, at, &mut text[count..][..GROUP_BYTES], &mut offsets[count..][..GROUP_BYTES]);
            at += GROUP_BYTES;
        }
        while at < raw.len() && (raw[at] != ESCAPE || at == start) {
            count += copy_significant(&[raw[at]], at, &mut text[count..], &mut offsets[count..]);
            at += 1;
        }
    }
    text.truncate(count);
    offsets[count] = at as u32;
    (text, offsets)
}

/// Copies those of `bytes`, which stand at `offset`, that are significant, and returns their number.
fn copy_significant<const LEN: usize>(bytes: &[u8; LEN], offset: usize, text: &mut [u8], offsets: &mut [u32]) -> usize {
    let mut count = 0;
    for (offset, &byte) in (offset as u32..).zip(bytes) {
        (text[count], offsets[count]) = (byte, offset);
        count += usize::from(IS_SIGNIFICANT[usize::from(byte)]);
    }
    count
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
    pieces.retain(|piece| piece.len() >= PIECE_BYTES_MIN);
    pieces
}

impl Patterns {
    /// The length of the longest piece with which `text` begins, or 0.
    fn longest_at(&self, mut text: &[u8]) -> usize {
        while text.len() >= PIECE_BYTES_MIN {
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
        Self { patterns: Arc::new(Patterns { heads: Heads::of(&pieces), pieces }), ..Self::default() }
    }

    pub fn retains_line(&self) -> bool {
        self.pending.contains(&b'\n') && {
            let last_line = self.pending.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
            significant(last_line, true).0.is_empty()
        }
    }

    pub fn push(&mut self, bytes: &[u8], is_last: bool, write: &mut impl FnMut(Part<'_>)) {
        if self.patterns.pieces.is_empty() {
            return write(Part::Text(bytes));
        }
        bytes.chunks(BLOCK_BYTES).for_each(|block| self.push_block(block, false, write));
        if is_last {
            self.push_block(&[], true, write);
        }
    }

    fn push_block(&mut self, block: &[u8], is_last: bool, write: &mut impl FnMut(Part<'_>)) {
        let (patterns, raw) = (Arc::clone(&self.patterns), [&self.pending[..], block].concat());
        let (text, offsets) = significant(&raw, is_last);
        let offset = |at: usize| offsets[at] as usize;
        let is_open =
            |at: &usize| !is_last && raw.len() - offset(*at) <= RETAINED_BYTES_MAX && patterns.is_begun_by(&text[*at..]);
        let decided = (text.len().saturating_sub(PIECE_BYTES_MAX)..text.len()).find(is_open).unwrap_or(text.len());
        let (mut at, mut copied, mut candidates_end) = (0, 0, 0);
        loop {
            if self.masked_left == 0 && at >= candidates_end {
                let candidates = patterns.heads.first_candidates(&text[at..]);
                (at, candidates_end) = (at + candidates.start, at + candidates.end);
            }
            if at >= decided {
                break;
            }
            let masked = self.masked_left.max(patterns.longest_at(&text[at..]));
            if masked > 0 {
                self.copy(&raw[copied..offset(at)], write);
                write(Part::Secret { byte: text[at], needs_replacement: !std::mem::replace(&mut self.is_replaced, true) });
                (copied, self.masked_left) = (offset(at) + 1, masked - 1);
            }
            at += 1;
        }
        self.copy(&raw[copied..offset(decided)], write);
        self.pending = raw[offset(decided)..].to_vec();
    }

    /// Writes what stands between masked bytes. Within a match that is only line breaks and colors.
    fn copy(&mut self, between: &[u8], write: &mut impl FnMut(Part<'_>)) {
        if self.masked_left == 0 {
            write(Part::Text(between));
            self.is_replaced &= between.is_empty();
        } else {
            for &byte in between {
                let is_shown = byte == b'\n' || IS_SIGNIFICANT[usize::from(byte)];
                if is_shown { write(Part::Text(&[byte])) } else { write(Part::Secret { byte, needs_replacement: false }) }
            }
            self.is_replaced &= !between.contains(&b'\n');
        }
    }
}
