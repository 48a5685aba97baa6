//! Finds the few positions in a text at which one of many patterns may begin.
//!
//! This is a Bloom filter over the patterns' first bytes, called their *heads*. All bits of a key
//! are in one word (Putze, Sanders and Singler, "Cache-, Hash- and Space-Efficient Bloom Filters",
//! 2007).

use std::ops::Range;

/// Bounds on the length of a head. With fewer than five bytes, hexadecimal text would produce a
/// candidate at every tenth byte.
const HEAD_BYTES_MIN: usize = 5;
const HEAD_BYTES_MAX: usize = size_of::<u64>();

/// Maximum number of text positions that one filter lookup covers.
const STRIDE_MAX: usize = 8;

/// The filter of a set of patterns.
#[derive(Default)]
pub(super) struct Heads {
    /// The filter's words. Their number is a power of two, with two to four words per key. Fewer
    /// than 1 lookup in 700 is then a false positive.
    words: Vec<u64>,
    /// Bit mask that selects the bytes of a head. A head is no longer than the shortest pattern.
    mask: u64,
    /// Number of text positions per lookup. Each pattern is inserted with the heads at its first
    /// `stride` offsets. The shortest pattern limits the stride.
    stride: usize,
}

impl Heads {
    pub fn of(patterns: &[Box<[u8]>]) -> Self {
        let shortest = patterns.iter().map(|pattern| pattern.len()).min().unwrap_or_default();
        // Shorter heads allow a longer stride.
        let head_bytes = (shortest + 1)
            .saturating_sub(STRIDE_MAX)
            .clamp(HEAD_BYTES_MIN, HEAD_BYTES_MAX)
            .min(shortest);
        let mask = padded(&[u8::MAX; HEAD_BYTES_MAX][..head_bytes]);
        let stride = (shortest - head_bytes + 1).min(STRIDE_MAX);
        let mut heads = Self {
            words: vec![0; (2 * patterns.len() * stride).next_power_of_two()],
            mask,
            stride,
        };
        for head in patterns.iter().flat_map(|pattern| (0..stride).map(|at| padded(&pattern[at..])))
        {
            let (word, bits) = heads.place_of(head);
            heads.words[word] |= bits;
        }
        heads
    }

    /// The first range of offsets in `text` at which a pattern may begin. No pattern begins before
    /// that range. If there is no candidate, returns the empty range at the end of `text`.
    pub fn first_candidates(&self, text: &[u8]) -> Range<usize> {
        let mut end = self.stride;
        while end <= text.len() {
            if self.may_contain(padded(&text[end - 1..])) {
                return end - self.stride..end;
            }
            end += self.stride;
        }
        text.len()..text.len()
    }

    fn may_contain(&self, head: u64) -> bool {
        let (word, bits) = self.place_of(head);
        self.words[word] & bits == bits
    }

    /// Returns the word index and the bits for a head. Uses Fibonacci hashing, in which only the
    /// upper bits are well mixed.
    fn place_of(&self, head: u64) -> (usize, u64) {
        let hash = (head & self.mask).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((hash >> 32) as usize & (self.words.len() - 1), 1 << (hash >> 58) | 1 << (hash >> 52 & 63))
    }
}

/// The first eight bytes as a number, padded with zeros if there are fewer.
pub(super) fn padded(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(head) => u64::from_le_bytes(*head),
        None => bytes.iter().rfold(0, |head, byte| head << 8 | u64::from(*byte)),
    }
}

#[cfg(test)]
mod tests {
    use swell_values::digest::Digest;

    use super::*;

    #[test]
    fn fewer_than_one_look_in_700_finds_a_candidate_in_vain() {
        let hex = |number: u32| Digest::of(&number.to_le_bytes()).hex().into_bytes();
        // This is the filter's highest load: two words per key.
        let patterns: Vec<Box<[u8]>> = (0..64).map(|number| hex(number).into()).collect();
        let heads = Heads::of(&patterns);
        let text: Vec<u8> = (64..1814).flat_map(hex).collect();
        let looks = text.chunks(HEAD_BYTES_MAX);
        let in_vain = looks.clone().filter(|head| heads.may_contain(padded(head))).count();
        assert!(700 * in_vain < looks.len(), "{in_vain} of {}", looks.len());
    }

    #[test]
    fn head_is_as_long_as_the_longest_stride_allows() {
        let heads = Heads::of(&[b"abcdefghijklmno".as_slice().into()]);
        assert_eq!(heads.first_candidates(b".......abcdefgh"), 0..8);
        assert!(heads.first_candidates(b".......abcdefg.").is_empty());
    }
}
