//! Extracts the *significant* bytes of output, which are all bytes except color codes, white space,
//! quotes and backslashes.

use swell_values::color::{ESCAPE, code_len};

/// Number of bytes that are processed at once.
const GROUP_BYTES: usize = 8;

static IS_SIGNIFICANT: [bool; 256] = {
    let mut table = [true; 256];
    let mut byte = 0;
    while byte < table.len() {
        table[byte] = !matches!(byte as u8, b' ' | b'\t' | b'\r' | b'\n' | b'\\' | b'\'' | b'"');
        byte += 1;
    }
    table
};

/// Whether a byte outside of color codes is significant.
pub(super) fn is_significant(byte: u8) -> bool {
    IS_SIGNIFICANT[usize::from(byte)]
}

/// The significant bytes of a block of output.
pub(super) struct Significant<'a> {
    pub text: Vec<u8>,
    raw: &'a [u8],
    /// The start offsets in `text` and in `raw` of each group of bytes that has no color code.
    /// Recording offsets for every byte would take twice as long.
    groups: Vec<(u32, u32)>,
    /// How far `raw` could be read. The rest may be the start of a color code.
    end: usize,
}

impl<'a> Significant<'a> {
    pub fn of(raw: &'a [u8], is_last: bool) -> Self {
        let mut text = vec![0; raw.len()];
        let mut groups = Vec::with_capacity(raw.len() / GROUP_BYTES);
        let mut at = 0;
        let mut count = 0;
        while at < raw.len() {
            if raw[at] == ESCAPE {
                let Some(code) = code_len(&raw[at..], is_last) else { break };
                if code > 0 {
                    at += code;
                    continue;
                }
            }

            // Fixed-size groups avoid a branch and a bounds check for each byte.
            let has_no_escape = |group: &&[u8; GROUP_BYTES]| {
                !group.iter().fold(false, |found, byte| found | (*byte == ESCAPE))
            };
            let start = at;
            while let Some(group) = raw[at..].first_chunk().filter(has_no_escape) {
                groups.push((count as u32, at as u32));
                count += copy_significant(group, &mut text[count..][..GROUP_BYTES]);
                at += GROUP_BYTES;
            }

            groups.push((count as u32, at as u32));
            let end = raw.len().min(at + GROUP_BYTES);
            while at < end && (raw[at] != ESCAPE || at == start) {
                count += copy_significant(&[raw[at]], &mut text[count..]);
                at += 1;
            }
        }
        text.truncate(count);
        Self { text, raw, groups, end: at }
    }

    /// Maps the position `at` in the significant text to its offset in the raw output. For the end
    /// of the text, returns how far the output could be read.
    pub fn offset(&self, at: usize) -> usize {
        if at == self.text.len() {
            return self.end;
        }
        let (first, start) =
            self.groups[self.groups.partition_point(|(first, _)| *first as usize <= at) - 1];
        (start as usize..self.end)
            .filter(|offset| is_significant(self.raw[*offset]))
            .nth(at - first as usize)
            .unwrap_or(self.end)
    }
}

/// Copies the significant bytes among `bytes`, and returns their number.
fn copy_significant<const LEN: usize>(bytes: &[u8; LEN], text: &mut [u8]) -> usize {
    // Among the bytes that sort above the single quote, only the backslash is false in
    // `IS_SIGNIFICANT`.
    if bytes.iter().fold(true, |all, byte| all & (*byte > b'\'') & (*byte != b'\\')) {
        text[..LEN].copy_from_slice(bytes);
        return LEN;
    }
    let mut count = 0;
    for &byte in bytes {
        text[count] = byte;
        count += usize::from(is_significant(byte));
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_group_is_copied_only_if_each_byte_is_significant() {
        for byte in 0..=u8::MAX {
            let expected = if is_significant(byte) { GROUP_BYTES } else { 0 };
            assert_eq!(
                copy_significant(&[byte; GROUP_BYTES], &mut [0; GROUP_BYTES]),
                expected,
                "{byte}"
            );
        }
    }

    /// Groups must stay short, because `offset` scans one group for each masked byte.
    #[test]
    fn groups_stay_short_after_an_escape_that_is_no_color() {
        let raw = [b"\x1b[2J".as_slice(), &[b'x'; 1000]].concat();
        let starts: Vec<_> = Significant::of(&raw, true)
            .groups
            .iter()
            .map(|(_, at)| *at as usize)
            .chain([raw.len()])
            .collect();
        assert!(starts.windows(2).all(|pair| pair[1] - pair[0] <= GROUP_BYTES), "{starts:?}");
    }

    #[test]
    fn color_is_left_out_however_many_escapes_are_near_it() {
        assert_eq!(Significant::of(b"ab\x1b[m\x1b[mcdef", true).text, b"abcdef");
        for escapes in 0..=2 * GROUP_BYTES {
            let before = vec![ESCAPE; escapes];
            assert_eq!(
                Significant::of(&[before.as_slice(), b"\x1b[m"].concat(), true).text,
                before
            );
        }
    }
}
