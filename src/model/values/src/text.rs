//! Bounds free text before it is stored or sent.

/// Maximum length of a text in an event, in bytes. Longer texts are truncated and end with an
/// ellipsis.
pub const TEXT_BYTES_MAX: usize = 2000;

/// Truncates `text` to at most `bytes_max` bytes at a character boundary. A truncated text ends
/// with an ellipsis.
pub fn cut(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let end = text.floor_char_boundary(bytes_max.saturating_sub('…'.len_utf8()));
    format!("{}…", &text[..end])
}
