//! Finds the few places in a text at which one of many patterns may begin: a Bloom filter of their
//! first bytes, with all bits of a key in one word (Putze, Sanders and Singler, "Cache-, Hash- and
//! Space-Efficient Bloom Filters", 2007). Knows nothing of what the patterns are.

use std::ops::Range;

/// The bytes of a pattern that are looked at. With fewer than five, a text in hex would have a
/// candidate at every tenth byte.
const HEAD_BYTES_MIN: usize = 5;
const HEAD_BYTES_MAX: usize = size_of::<u64>();

/// The most places of a text for which one look into the filter stands.
const STRIDE_MAX: usize = 8;

/// The filter of a set of patterns.
#[derive(Default)]
pub(super) struct Heads {
    /// A power of two of them, two to four for each key: fewer than 1 look in 700 finds a candidate
    /// in vain.
    words: Vec<u64>,
    /// Keeps the bytes of a head, which are no more than the shortest pattern has.
    mask: u64,
    /// The keys of a pattern are the heads at its first so many bytes, as far as the shortest
    /// pattern allows.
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
        let (mask, stride) = (
            padded(&[u8::MAX; HEAD_BYTES_MAX][..head_bytes]),
            (shortest - head_bytes + 1).min(STRIDE_MAX),
        );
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

    /// The first offsets in `text` at which a pattern may begin; none begins before them. Empty at
    /// the end of `text`.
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

    /// Fibonacci hashing, of which only the upper bits are well mixed.
    fn place_of(&self, head: u64) -> (usize, u64) {
        let hash = (head & self.mask).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((hash >> 32) as usize & (self.words.len() - 1), 1 << (hash >> 58) | 1 << (hash >> 52 & 63))
    }
}

/// The first bytes as a number, with zeros for those that are missing.
pub(super) fn padded(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(head) => u64::from_le_bytes(*head),
        None => bytes.iter().rfold(0, |head, byte| head << 8 | u64::from(*byte)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::Digest;

    #[test]
    fn fewer_than_one_look_in_700_finds_a_candidate_in_vain() {
        let hex = |number: u32| Digest::of(&number.to_le_bytes()).hex().into_bytes();
        // As full as a filter gets: two words for each key.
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
