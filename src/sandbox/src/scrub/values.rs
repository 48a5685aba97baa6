//! Masks known secret values. Only significant bytes are compared, so that neither line wrapping
//! nor quoting hides a value. Long encoded forms are matched in pieces, which bounds both the work
//! per byte and the amount of output that must be held back.

use std::sync::Arc;

use super::{
    encodings::forms_of,
    heads::{Heads, padded},
    significant::{Significant, is_significant},
};

/// Minimum length of a value to mask. A shorter value would match ordinary text, and could then be
/// guessed from what was masked.
const VALUE_BYTES_MIN: usize = 6;

/// Minimum and maximum length of a piece, in significant bytes.
const PIECE_BYTES_MIN: usize = 4;
const PIECE_BYTES_MAX: usize = 32;

/// Maximum amount of output that is held back. Only output that is nearly all white space can reach
/// this limit.
const RETAINED_BYTES_MAX: usize = 2048;

/// Output is processed in blocks of this size, so that the per-byte bookkeeping stays in the CPU
/// cache.
const BLOCK_BYTES: usize = 16 << 10;

/// A run of output that this stage passes on.
pub(super) enum Part<'a> {
    Text(&'a [u8]),
    /// A byte of a secret value. Consecutive secret bytes within a line share one replacement.
    Secret {
        byte: u8,
        needs_replacement: bool,
    },
}

/// The pieces of all forms of all values.
#[derive(Default)]
struct Patterns {
    /// The pieces in ascending order. Each is stored with its [`sort_key`], so that a search rarely
    /// has to read the pieces themselves.
    pieces: Vec<(u64, Box<[u8]>)>,
    heads: Heads,
}

/// The pieces of a value and of each of its lines, in all forms.
fn pieces_of(value: &[u8]) -> Vec<Box<[u8]>> {
    let lines = value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let lines = lines
        .filter(|line| *line != value && Significant::of(line, true).text.len() >= VALUE_BYTES_MIN);
    let mut pieces: Vec<Box<[u8]>> = Vec::new();
    for form in lines.chain((value.len() >= VALUE_BYTES_MIN).then_some(value)).flat_map(forms_of) {
        let form = Significant::of(&form, true).text;
        // The pieces overlap, so that insignificant bytes between two pieces are masked too.
        pieces.extend(form.windows(PIECE_BYTES_MAX).step_by(PIECE_BYTES_MAX - 1).map(Box::from));
        pieces.push(form[form.len().saturating_sub(PIECE_BYTES_MAX)..].into());
    }
    pieces.retain(|piece| piece.len() >= PIECE_BYTES_MIN);
    pieces
}

/// The first bytes of `text` as a number that sorts in the same order as the texts.
fn sort_key(text: &[u8]) -> u64 {
    padded(text).swap_bytes()
}

impl Patterns {
    /// The number of pieces that sort before `text` or equal it.
    fn count_up_to(&self, text: &[u8]) -> usize {
        let wanted = (sort_key(text), text);
        self.pieces.partition_point(|(key, piece)| (*key, &**piece) <= wanted)
    }

    /// The length of the longest piece with which `text` begins, or 0.
    fn longest_at(&self, mut text: &[u8]) -> usize {
        while text.len() >= PIECE_BYTES_MIN {
            let Some((_, closest)) = self.pieces[..self.count_up_to(text)].last() else { break };
            let common = closest.iter().zip(text).take_while(|(left, right)| left == right).count();
            if common == closest.len() {
                return common;
            }
            text = &text[..common];
        }
        0
    }

    /// Whether `text` is the start of some piece, so that more bytes could complete a match.
    fn is_begun_by(&self, text: &[u8]) -> bool {
        self.pieces.get(self.count_up_to(text)).is_some_and(|(_, piece)| piece.starts_with(text))
    }
}

/// The first stage of a scrubber, which masks known values.
#[derive(Clone, Default)]
pub(super) struct ValueMasker {
    patterns: Arc<Patterns>,
    pending: Vec<u8>,
    /// Number of significant bytes of the last match that have yet to be masked.
    masked_left: usize,
    /// Whether the last thing written was a replacement, which then also covers the next masked
    /// bytes.
    is_replaced: bool,
}

impl ValueMasker {
    pub fn new(values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let mut pieces: Vec<_> =
            values.into_iter().flat_map(|value| pieces_of(value.as_ref().trim_ascii())).collect();
        pieces.sort_unstable();
        pieces.dedup();
        let heads = Heads::of(&pieces);
        let pieces = pieces.into_iter().map(|piece| (sort_key(&piece), piece)).collect();
        Self { patterns: Arc::new(Patterns { pieces, heads }), ..Self::default() }
    }

    pub fn retains_line(&self) -> bool {
        self.pending.contains(&b'\n') && {
            let last_line = self.pending.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
            Significant::of(last_line, true).text.is_empty()
        }
    }

    pub fn push(&mut self, bytes: &[u8], is_last: bool, write: &mut impl FnMut(Part<'_>)) {
        if self.patterns.pieces.is_empty() {
            return write(Part::Text(bytes));
        }
        for block in bytes.chunks(BLOCK_BYTES) {
            self.push_block(block, false, write);
        }
        if is_last {
            self.push_block(&[], true, write);
        }
    }

    fn push_block(&mut self, block: &[u8], is_last: bool, write: &mut impl FnMut(Part<'_>)) {
        let patterns = Arc::clone(&self.patterns);
        let raw = [&self.pending[..], block].concat();
        let significant = Significant::of(&raw, is_last);
        let text = &significant.text;
        let offset = |at| significant.offset(at);
        let is_open = |at: &usize| {
            !is_last
                && patterns.is_begun_by(&text[*at..])
                && raw.len() - offset(*at) <= RETAINED_BYTES_MAX
        };
        let decided = (text.len().saturating_sub(PIECE_BYTES_MAX)..text.len())
            .find(is_open)
            .unwrap_or(text.len());
        let mut at = 0;
        let mut copied = 0;
        let mut candidates_end = 0;

        loop {
            if self.masked_left == 0 && at >= candidates_end {
                let candidates = patterns.heads.first_candidates(&text[at..]);
                candidates_end = at + candidates.end;
                at += candidates.start;
            }
            if at >= decided {
                break;
            }
            let masked = self.masked_left.max(patterns.longest_at(&text[at..]));
            if masked > 0 {
                let offset = offset(at);
                self.copy(&raw[copied..offset], write);
                write(Part::Secret {
                    byte: text[at],
                    needs_replacement: !std::mem::replace(&mut self.is_replaced, true),
                });
                copied = offset + 1;
                self.masked_left = masked - 1;
            }
            at += 1;
        }
        self.copy(&raw[copied..offset(decided)], write);
        self.pending = raw[offset(decided)..].to_vec();
    }

    /// Writes the output between masked bytes. Within a match, only line breaks and color codes are
    /// shown.
    fn copy(&mut self, between: &[u8], write: &mut impl FnMut(Part<'_>)) {
        if self.masked_left == 0 {
            write(Part::Text(between));
            self.is_replaced &= between.is_empty();
        } else {
            for &byte in between {
                let is_shown = byte == b'\n' || is_significant(byte);
                if is_shown {
                    write(Part::Text(&[byte]))
                } else {
                    write(Part::Secret { byte, needs_replacement: false })
                }
            }
            self.is_replaced &= !between.contains(&b'\n');
        }
    }
}
