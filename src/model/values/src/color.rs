//! Recognizes the escape codes with which programs color their output. Other escape sequences count
//! as text, because a truncated one could otherwise swallow the first letter of a secret.

use std::borrow::Cow;

/// The first byte of every code.
pub const ESCAPE: u8 = 0x1b;

/// Maximum number of bytes between `ESC [` and the final letter. This is enough for two 24-bit
/// colors.
const PARAMETER_BYTES_MAX: usize = 48;

/// The length of the color code at the start of `text`, or 0 if there is none. None if more input
/// is needed to decide.
pub fn code_len(text: &[u8], is_last: bool) -> Option<usize> {
    let undecided = is_last.then_some(0);
    match text {
        [ESCAPE] | [ESCAPE, b'('] => undecided,
        [ESCAPE, b'(', b'B', ..] => Some(3),
        [ESCAPE, b'[', rest @ ..] => {
            let parameters = rest
                .iter()
                .take(PARAMETER_BYTES_MAX)
                .take_while(|byte| matches!(byte, b'0'..=b';'))
                .count();
            rest.get(parameters).map_or(undecided, |letter| {
                Some(if matches!(letter, b'm' | b'K') { parameters + 3 } else { 0 })
            })
        }
        _ => Some(0),
    }
}

/// Returns the text with its color codes removed.
pub fn without_colors(text: &str) -> Cow<'_, str> {
    let mut plain = String::new();
    let mut copied = 0;
    for (at, _) in text.match_indices(char::from(ESCAPE)) {
        plain.push_str(&text[copied..at]);
        copied = at + code_len(&text.as_bytes()[at..], true).unwrap_or(0);
    }
    if copied == 0 { text.into() } else { (plain + &text[copied..]).into() }
}
