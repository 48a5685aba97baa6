//! Recognizes the line that states an error, and removes the logger's prefix from it.

use super::frames::Frame;

/// A level or an exception must be among this many words, so that quoted text rarely counts.
const LEADING_WORDS: usize = 10;

const ERROR_LEVELS: &[&str] = &["ERROR", "FATAL", "CRITICAL", "SEVERE", "PANIC"];
const ERROR_WORDS: &[&str] =
    &["error:", "[error]", "level=error", "level=fatal", "panic:", "panic"];
const HARMLESS_LEVELS: &[&str] = &["INFO", "DEBUG", "TRACE"];

/// Parts of the messages that clients print when another system is down, in lower case.
const CONNECTION_WORDS: &[&str] = &[
    "connect",
    "econn",
    "timeout",
    "timed out",
    "timedout",
    "deadline exceeded",
    "unavailable",
    "unreachable",
    "broken pipe",
    "bad gateway",
    "name resolution",
    "eai_again",
    "is down",
    "gone away",
    "shutting down",
    "too many requests",
];

/// The part of `line` that states an error, from the exception's name or else from the level on.
pub(super) fn error_in(line: &str) -> Option<&str> {
    let mut from_level = None;
    let java_thread = line.strip_prefix("Exception in thread ").and_then(|it| it.split_once("\" "));
    let mut rest = java_thread.map_or(line, |(_, exception)| exception).trim();
    for _ in 0..LEADING_WORDS {
        let (word, after) = rest.split_once([' ', '\t']).unwrap_or((rest, ""));
        // Access logs show paths and quoted headers, which a stranger chooses.
        if word.is_empty() || word.starts_with(['/', '"']) || has_level(word, HARMLESS_LEVELS) {
            break;
        }
        if names_exception(word, after) {
            return Some(rest);
        }
        if has_level(word, ERROR_LEVELS) || ERROR_WORDS.contains(&word) {
            from_level.get_or_insert(rest);
        }
        rest = after.trim_start();
    }
    from_level
}

fn has_level(word: &str, levels: &[&str]) -> bool {
    word.split(|letter: char| !letter.is_alphanumeric()).any(|part| levels.contains(&part))
}

fn names_exception(word: &str, after: &str) -> bool {
    let name = word.trim_end_matches(':');
    let is_complete = word.ends_with(':') || after.is_empty() || after.starts_with(['(', '[']);
    is_complete && (name.ends_with("Error") || name.ends_with("Exception"))
}

/// Whether `line` has the form of an exception with any name, such as `shop.OutOfStock: 7`.
pub(super) fn may_be_exception(line: &str) -> bool {
    let (word, after) = line.split_once(' ').unwrap_or((line, ""));
    let name = word.trim_end_matches(':');
    name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|letter| letter.is_alphanumeric() || "._:$\\<>".contains(letter))
        && name.contains(char::is_lowercase)
        && (word.ends_with(':') || after.is_empty() || after.starts_with('('))
        && !has_level(name, HARMLESS_LEVELS)
}

/// Parses the errors of Rust, Ruby and PHP that name their innermost frame. The message is empty if
/// it follows on the next line.
pub(super) fn with_frame(line: &str) -> Option<(String, Frame)> {
    rust_panic(line).or_else(|| ruby_exception(line)).or_else(|| php_exception(line))
}

fn rust_panic(line: &str) -> Option<(String, Frame)> {
    let (_, place) = line.strip_prefix("thread '")?.split_once(" panicked at ")?;
    Some((String::new(), Frame::at(place.strip_suffix(':')?, "")?))
}

fn ruby_exception(line: &str) -> Option<(String, Frame)> {
    let (place, text) = line.split_once("': ")?;
    let frame = Frame::ruby(place)?;
    let message = match text.strip_suffix(')').and_then(|text| text.rsplit_once(" (")) {
        Some((text, class)) => format!("{class}: {text}"),
        None => text.to_owned(),
    };
    Some((message, frame))
}

fn php_exception(line: &str) -> Option<(String, Frame)> {
    if !line.contains(".php:") {
        return None;
    }
    let error = error_in(line)?;
    let (message, place) = error.rsplit_once(' ')?;
    let message = message.strip_suffix(" in").or(message.strip_suffix(" at"))?;
    Some((message.to_owned(), Frame::at(place.trim_end_matches(')'), "")?))
}

/// Whether `message` says that another system cannot be reached.
pub(super) fn is_connection_error(message: &str) -> bool {
    let message = message.to_lowercase();
    CONNECTION_WORDS.iter().any(|word| message.contains(word))
}
