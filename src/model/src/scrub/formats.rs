//! Masks credentials that nobody declared, by their format: a keyword, which stays, and then a word
//! that is long and varied enough. Nothing is compiled at run time, since every container starts
//! with this filter.

use super::{
    color::{ESCAPE, code_len},
    hidden::Hidden,
};

/// One kind of credential.
struct Format {
    /// From 3 to 15 bytes, after something that is no letter or digit.
    keyword: &'static [u8],
    /// The characters of the word besides letters and digits.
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

/// For the last three bytes of keywords, from the end: a bit for each format whose keyword has that
/// byte there. The next bit stands for [`ESCAPE`] after any two bytes.
static ENDINGS: [[u64; 256]; 3] = {
    let escape = 1 << FORMATS.len();
    let (mut endings, mut at) = ([[0; 256], [escape; 256], [escape; 256]], 0);
    endings[0][ESCAPE as usize] = escape;
    while at < 3 * FORMATS.len() {
        let keyword = FORMATS[at / 3].keyword;
        endings[at % 3][keyword[keyword.len() - 1 - at % 3] as usize] |= 1_u64 << (at / 3);
        at += 1;
    }
    endings
};

/// A longer word is masked in parts.
const WORD_BYTES_MAX: usize = 8 << 10;

/// The fewest different characters of a credential. Placeholders such as `xxxx` have fewer.
const VARIETY_MIN: u32 = 7;

/// The most short words in a row in a key; with more it counts as cut off. Headers and prefixes of
/// lines have fewer.
const SHORT_WORDS_MAX: u8 = 32;

/// A short word of a key is masked if it has so many bytes, or follows a whole line.
const KEY_WORD_BYTES_MIN: usize = 16;

/// The place in a credential at which the next byte stands.
#[derive(Clone, Copy, Default)]
enum Place {
    #[default]
    Outside,
    AfterKeyword(&'static Format),
    /// After a part of a credential that is longer than [`WORD_BYTES_MAX`].
    InLongWord(&'static Format),
    /// In the label of a PEM block, after so many words.
    InLabel(u8),
    /// In a private key, after so many short words in a row.
    InKey(u8),
}

/// A word at the beginning of a text.
struct Word {
    /// Its length in the text.
    len: usize,
    /// Without color codes.
    bytes: Vec<u8>,
    /// Whether it ends only because it has reached [`WORD_BYTES_MAX`].
    is_cut: bool,
}

/// The second stage of a scrubber.
#[derive(Clone, Default)]
pub(super) struct FormatMasker {
    /// The input that is not written yet.
    pending: Vec<u8>,
    hidden: Hidden,
    /// The last 16 bytes outside of credentials and color codes, the newest lowest.
    recent: u128,
    place: Place,
}

impl FormatMasker {
    pub fn push(&mut self, text: &[u8]) {
        self.pending.extend_from_slice(text);
    }

    /// Adds a byte that is read like any other, and not written.
    pub fn push_hidden(&mut self, byte: u8, needs_replacement: bool) {
        self.hidden.add(self.pending.len(), needs_replacement);
        self.pending.push(byte);
    }

    /// Writes as much of the input as can be judged.
    pub fn drain(&mut self, is_last: bool, out: &mut Vec<u8>) {
        let pending = std::mem::take(&mut self.pending);
        let mut rest = pending.as_slice();
        while let Some(len) = self.step(rest, is_last, out) {
            rest = &rest[len..];
        }
        self.pending = rest.to_vec();
    }

    /// Writes a color code, a word or a stretch of other text, and returns its length in `text`.
    /// None if it needs more input.
    fn step(&mut self, text: &[u8], is_last: bool, out: &mut Vec<u8>) -> Option<usize> {
        let first = *text.first()?;
        let (len, masked_as) = match (code_len(text, is_last)?, self.place) {
            (0, Place::Outside) => (self.find_keyword(text, is_last), None),
            (0, Place::AfterKeyword(format) | Place::InLongWord(format)) => {
                let Word { len, bytes: word, is_cut } = format.word(text, is_last)?;
                if self.hidden.touches(len, len.min(size_of::<u128>())) {
                    // Where a value ends in the word, the rest may be the beginning of the next
                    // keyword.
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
        let masked_as = masked_as.filter(|_| !self.hidden.covers(len));
        self.hidden.write(&text[..len], masked_as.is_none(), out);
        if let Some(kind) = masked_as {
            out.extend_from_slice(format!("[masked {kind}]").as_bytes());
        }
        Some(len)
    }

    /// Reads to the end of the next keyword, or to what may become a color code.
    fn find_keyword(&mut self, text: &[u8], is_last: bool) -> usize {
        let mut at = 0;
        loop {
            let (len, candidates) = pass_plain_text(self.recent as u16, &text[at..]);
            self.recent = self.recent_after(&text[..at + len], len);
            at += len;
            let Some(code) = code_len(&text[at..], is_last).filter(|_| at < text.len()) else {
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

    /// The format whose keyword ends `ahead` bytes into the input, among those with a bit in
    /// `candidates`. One may follow a value directly.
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

    /// The recent bytes once the last `len` of `text` have passed.
    fn recent_after(&self, text: &[u8], len: usize) -> u128 {
        match text.last_chunk().map(|last| u128::from_be_bytes(*last)) {
            Some(last) if len >= size_of::<u128>() => last,
            Some(last) => self.recent << (8 * len) | last & !(u128::MAX << (8 * len)),
            None => text[text.len() - len..]
                .iter()
                .fold(self.recent, |recent, byte| recent << 8 | u128::from(*byte)),
        }
    }

    /// Moves on by a word of a PEM block. True if it is a line of a private key, of which only the
    /// last is short.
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

/// The number of bytes before the first that may end a keyword or begin a color code, and the bits
/// of [`ENDINGS`] that it has. `before` is the two bytes before `text`. Nearly all output passes
/// only this loop, which inlined would lack registers.
#[inline(never)]
fn pass_plain_text(before: u16, text: &[u8]) -> (usize, u64) {
    let [last, second, third] = &ENDINGS;
    let [earlier, later] = before.to_be_bytes().map(usize::from);
    let (mut with_next, mut with_second) = (third[earlier] & second[later], third[later]);
    for (at, &byte) in text.iter().enumerate() {
        let candidates = with_next & last[byte as usize];
        if candidates != 0 {
            return (at, candidates);
        }
        (with_next, with_second) = (with_second & second[byte as usize], third[byte as usize]);
    }
    (text.len(), 0)
}

/// Whether a word can begin after `before`, also in a string of JSON.
fn is_boundary(before: &[u8]) -> bool {
    before.ends_with(b"\\n") || !before.last().is_some_and(u8::is_ascii_alphanumeric)
}

impl Format {
    fn allows(&self, byte: u8) -> bool {
        byte.is_ascii_alphanumeric() || self.punctuation.contains(&byte)
    }

    /// The word with which `text` begins. None if its end is still to come.
    fn word(&self, text: &[u8], is_last: bool) -> Option<Word> {
        let (mut word, mut at, mut len) = (Vec::new(), 0, 0);
        while at < WORD_BYTES_MAX {
            match (code_len(&text[at..], is_last)?, text.get(at)) {
                (0, Some(&byte)) if self.allows(byte) => {
                    word.push(byte);
                    (at, len) = (at + 1, at + 1);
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
