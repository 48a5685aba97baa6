//! Masks undeclared credentials by recognizing their format. A format is a keyword, which stays
//! visible, followed by a word that is long and varied enough. No pattern is compiled at run time,
//! because this filter is set up at the start of every container.

use swell_values::color::{ESCAPE, code_len};

use super::hidden::Hidden;

/// One kind of credential.
struct Format {
    /// The prefix that marks the credential, 3 to 15 bytes long. It must not directly follow a
    /// letter or digit.
    keyword: &'static [u8],
    /// Characters that the word may contain in addition to letters and digits.
    punctuation: &'static [u8],
    word_bytes_min: usize,
    kind: &'static str,
}

const fn known(
    keyword: &'static [u8],
    punctuation: &'static [u8],
    word_bytes_min: usize,
    kind: &'static str,
) -> Format {
    Format { keyword, punctuation, word_bytes_min, kind }
}

/// The start of a PEM block, whose words are read one by one.
const PEM: Format = known(b"-----BEGIN ", b"+/=", 60, "private-key");

const FORMATS: &[Format] = &[
    PEM,
    known(b"AKIA", b"", 16, "aws-key"),
    known(b"ASIA", b"", 16, "aws-key"),
    known(b"ACCESS_KEY=", b"+/", 40, "aws-key"),
    known(b"access_key = ", b"+/", 40, "aws-key"),
    known(b"AccountKey=", b"+/=", 80, "azure-key"),
    known(b"AIza", b"-_", 35, "google-key"),
    known(b"ya29.", b"-_.", 40, "google-token"),
    known(b"ghp_", b"", 36, "github-token"),
    known(b"gho_", b"", 36, "github-token"),
    known(b"ghu_", b"", 36, "github-token"),
    known(b"ghr_", b"", 36, "github-token"),
    known(b"ghs_", b"-_.", 36, "github-token"),
    known(b"github_pat_", b"_", 60, "github-token"),
    known(b"glpat-", b"-_.", 20, "gitlab-token"),
    known(b"gldt-", b"-_.", 20, "gitlab-token"),
    known(b"glrt-", b"-_.", 20, "gitlab-token"),
    known(b"ATATT3", b"-_=", 100, "atlassian-token"),
    known(b"ATCTT3", b"-_=", 100, "atlassian-token"),
    known(b"npm_", b"", 36, "npm-token"),
    known(b"pypi-AgE", b"-_", 50, "pypi-token"),
    known(b"rubygems_", b"", 48, "rubygems-token"),
    known(b"dckr_pat_", b"-_", 27, "docker-token"),
    known(b"AKCp", b"", 69, "artifactory-key"),
    known(b"xoxb-", b"-", 30, "slack-token"),
    known(b"xoxp-", b"-", 30, "slack-token"),
    known(b"sk_live_", b"", 24, "stripe-key"),
    known(b"hvs.", b"-_", 24, "vault-token"),
    known(b"SECRET-KEY-1", b"", 58, "age-key"),
    known(b"eyJhbGciOi", b"-_.", 50, "jwt"),
    known(b"eyJ0eXAiOi", b"-_.", 50, "jwt"),
    known(b"eyJraWQiOi", b"-_.", 50, "jwt"),
    known(b"swell_", b"_", 68, "swell-token"),
];

/// Lookup tables for the last three bytes of the keywords, last byte first. Each entry has one bit
/// for every format whose keyword has that byte at that position. The bit after those of the
/// formats matches [`ESCAPE`] after any two bytes.
static ENDINGS: [[u64; 256]; 3] = {
    let escape = 1 << FORMATS.len();
    let mut endings = [[0; 256], [escape; 256], [escape; 256]];
    let mut at = 0;
    endings[0][ESCAPE as usize] = escape;
    while at < 3 * FORMATS.len() {
        let keyword = FORMATS[at / 3].keyword;
        endings[at % 3][keyword[keyword.len() - 1 - at % 3] as usize] |= 1_u64 << (at / 3);
        at += 1;
    }
    endings
};

/// Maximum length of a word that is read at once. A longer word is masked in parts.
const WORD_BYTES_MAX: usize = 8 << 10;

/// Minimum number of distinct characters in a credential. Placeholders such as `xxxx` have fewer.
const VARIETY_MIN: u32 = 7;

/// Maximum number of consecutive short words within a private key. Beyond that, the key is assumed
/// to be truncated. PEM headers and line prefixes have fewer.
const SHORT_WORDS_MAX: u8 = 32;

/// A short word within a private key is masked if it has at least this many bytes, or if it follows
/// a full line of the key.
const KEY_WORD_BYTES_MIN: usize = 16;

/// The masker's state: where the next byte is, relative to a credential.
#[derive(Clone, Copy, Default)]
enum Place {
    #[default]
    Outside,
    AfterKeyword(&'static Format),
    /// Inside a credential that is longer than [`WORD_BYTES_MAX`], after one of its parts.
    InLongWord(&'static Format),
    /// In the label of a PEM block. The value is the number of words read.
    InLabel(u8),
    /// In a private key. The value is the number of consecutive short words.
    InKey(u8),
}

/// A word at the beginning of a text.
struct Word {
    /// The word's length in the text, including any color codes within it.
    len: usize,
    /// The word's bytes, without color codes.
    bytes: Vec<u8>,
    /// Whether the word was cut off because it reached [`WORD_BYTES_MAX`].
    is_cut: bool,
}

/// The second stage of a scrubber, which masks credentials by their format.
#[derive(Clone, Default)]
pub(super) struct FormatMasker {
    /// The input that is not written yet.
    pending: Vec<u8>,
    hidden: Hidden,
    /// The last 16 bytes that were outside credentials and color codes. The newest byte is the
    /// least significant.
    recent: u128,
    place: Place,
}

impl FormatMasker {
    pub fn push(&mut self, text: &[u8]) {
        self.pending.extend_from_slice(text);
    }

    /// Adds a byte that takes part in matching but is never written to the output.
    pub fn push_hidden(&mut self, byte: u8, needs_replacement: bool) {
        self.hidden.add(self.pending.len(), needs_replacement);
        self.pending.push(byte);
    }

    /// Writes as much of the input as can be classified without further input.
    pub fn drain(&mut self, is_last: bool, out: &mut Vec<u8>) {
        let pending = std::mem::take(&mut self.pending);
        let mut rest = pending.as_slice();
        while let Some(len) = self.step(rest, is_last, out) {
            rest = &rest[len..];
        }
        self.pending = rest.to_vec();
    }

    /// Writes one color code, word or run of other text, and returns its length in `text`. None if
    /// more input is needed.
    fn step(&mut self, text: &[u8], is_last: bool, out: &mut Vec<u8>) -> Option<usize> {
        let first = *text.first()?;
        let (len, masked_as) = match (code_len(text, is_last)?, self.place) {
            (0, Place::Outside) => (self.find_keyword(text, is_last), None),
            (0, Place::AfterKeyword(format) | Place::InLongWord(format)) => {
                let Word { len, bytes: word, is_cut } = format.word(text, is_last)?;
                if self.hidden.touches(len, len.min(size_of::<u128>())) {
                    // If a known value ends within the word, the rest of the word may be the start
                    // of the next keyword.
                    self.recent = self.recent_after(&word, word.len());
                }
                let variety =
                    word.iter().fold(0_u128, |seen, byte| seen | (1_u128 << *byte)).count_ones();
                let is_secret = match self.place {
                    Place::InLongWord(_) => !word.is_empty(),
                    _ => word.len() >= format.word_bytes_min && variety >= VARIETY_MIN,
                };
                self.place =
                    if is_secret && is_cut { Place::InLongWord(format) } else { Place::Outside };
                (len, is_secret.then_some(format.kind))
            }
            (0, _) if !PEM.allows(first) => (1, None),
            (0, _) => {
                let word = PEM.word(text, is_last)?;
                (word.len, self.pass_pem_word(&word.bytes).then_some(PEM.kind))
            }
            (code, _) => (code, None),
        };

        let masked_as = if self.hidden.covers(len) { None } else { masked_as };
        self.hidden.write(&text[..len], masked_as.is_none(), out);
        if let Some(kind) = masked_as {
            out.extend_from_slice(format!("[masked {kind}]").as_bytes());
        }
        Some(len)
    }

    /// Reads to the end of the next keyword, or up to bytes that may turn out to be a color code.
    fn find_keyword(&mut self, text: &[u8], is_last: bool) -> usize {
        let mut at = 0;
        loop {
            let (len, candidates) = pass_plain_text(self.recent as u16, &text[at..]);
            self.recent = self.recent_after(&text[..at + len], len);
            at += len;
            if at >= text.len() {
                return at;
            }
            let Some(code) = code_len(&text[at..], is_last) else {
                return at;
            };
            if code > 0 {
                at += code;
                continue;
            }

            self.recent = self.recent << 8 | u128::from(text[at]);
            at += 1;
            if let Some(format) = self.keyword_at_end(at, candidates) {
                self.place = if format.keyword == PEM.keyword {
                    Place::InLabel(0)
                } else {
                    Place::AfterKeyword(format)
                };
                self.recent = 0;
                return at;
            }
        }
    }

    /// Finds the format whose keyword ends `ahead` bytes into the input, among the formats that
    /// have a bit in `candidates`. A keyword may directly follow a known value.
    fn keyword_at_end(&self, ahead: usize, candidates: u64) -> Option<&'static Format> {
        let without_lowest_bit = |bits: &u64| Some(bits & bits.checked_sub(1)?);
        let bits = std::iter::successors(Some(candidates), without_lowest_bit);
        let mut formats = bits.map_while(|bits| FORMATS.get(bits.trailing_zeros() as usize));
        formats.find(|format| {
            let begins = |before: &[u8]| {
                is_boundary(before) || self.hidden.touches(ahead, format.keyword.len() + 1)
            };
            self.recent.to_be_bytes().strip_suffix(format.keyword).is_some_and(begins)
        })
    }

    /// The value of `recent` after the last `len` bytes of `text` have been read.
    fn recent_after(&self, text: &[u8], len: usize) -> u128 {
        match text.last_chunk().map(|last| u128::from_be_bytes(*last)) {
            Some(last) if len >= size_of::<u128>() => last,
            Some(last) => self.recent << (8 * len) | last & !(u128::MAX << (8 * len)),
            None => text[text.len() - len..]
                .iter()
                .fold(self.recent, |recent, byte| recent << 8 | u128::from(*byte)),
        }
    }

    /// Advances the state by one word of a PEM block. Returns true if the word is a line of a
    /// private key. Only the last line of a key is short.
    fn pass_pem_word(&mut self, word: &[u8]) -> bool {
        let (place, is_secret) = match self.place {
            Place::InLabel(_) if word == b"PRIVATE" => (Place::InKey(1), false),
            Place::InLabel(0) => (Place::InLabel(1), false),
            Place::InKey(_) if word.len() >= PEM.word_bytes_min => (Place::InKey(0), true),
            Place::InKey(short) if word != b"END" && short < SHORT_WORDS_MAX => {
                (Place::InKey(short + 1), short == 0 || word.len() >= KEY_WORD_BYTES_MIN)
            }
            _ => (Place::Outside, false),
        };
        self.place = place;
        is_secret
    }
}

/// Returns the offset of the first byte that may end a keyword or begin a color code, and that
/// byte's bits in [`ENDINGS`]. `before` is the two bytes that precede `text`.
///
/// Nearly all output goes through this loop only. The function is not inlined, because the inlined
/// loop would run short of registers.
#[inline(never)]
fn pass_plain_text(before: u16, text: &[u8]) -> (usize, u64) {
    let [last, second, third] = &ENDINGS;
    let [earlier, later] = before.to_be_bytes().map(usize::from);
    let mut with_next = third[earlier] & second[later];
    let mut with_second = third[later];
    for (at, &byte) in text.iter().enumerate() {
        let candidates = with_next & last[byte as usize];
        if candidates != 0 {
            return (at, candidates);
        }
        with_next = with_second & second[byte as usize];
        with_second = third[byte as usize];
    }
    (text.len(), 0)
}

/// Whether a word can begin after `before`. An escaped line break in a JSON string also counts as a
/// boundary.
fn is_boundary(before: &[u8]) -> bool {
    before.ends_with(b"\\n") || !before.last().is_some_and(u8::is_ascii_alphanumeric)
}

impl Format {
    fn allows(&self, byte: u8) -> bool {
        byte.is_ascii_alphanumeric() || self.punctuation.contains(&byte)
    }

    /// The word at the start of `text`. None if more input is needed to find its end.
    fn word(&self, text: &[u8], is_last: bool) -> Option<Word> {
        let mut word = Vec::new();
        let mut at = 0;
        let mut len = 0;
        while at < WORD_BYTES_MAX {
            match (code_len(&text[at..], is_last)?, text.get(at)) {
                (0, Some(&byte)) if self.allows(byte) => {
                    word.push(byte);
                    at += 1;
                    len = at;
                }
                (0, None) if !is_last => return None,
                (0, _) => break,
                (code, _) => at += code,
            }
        }
        Some(Word { len, bytes: word, is_cut: at >= WORD_BYTES_MAX })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_text_is_passed_unless_three_bytes_end_a_keyword() {
        for (text, passed) in [(b"KIA", 2), (b"xIA", 3), (b"KxA", 3), (b"KIx", 3)] {
            assert_eq!(pass_plain_text(0, text).0, passed, "{text:?}");
            assert_eq!(
                pass_plain_text(u16::from_be_bytes([text[0], text[1]]), &text[2..]).0,
                passed - 2,
                "{text:?} in two parts"
            );
        }
    }
}
