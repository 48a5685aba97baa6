//! Takes the message and the stack trace from a log line in JSON, under the keys that common
//! loggers use.

use serde_json::Value;

const LEVEL_KEYS: &[&str] = &["level", "levelname", "level_name", "severity", "log.level"];
const ERROR_LEVELS: &[&str] = &["error", "fatal", "critical", "severe", "panic"];
const MESSAGE_KEYS: &[&str] = &["msg", "message", "event"];
/// Keys of an error's text, or of an object that describes it.
const ERROR_KEYS: &[&str] = &["err", "error", "exception", "fields"];
const STACK_KEYS: &[&str] = &[
    "stack",
    "stacktrace",
    "stack_trace",
    "error.stack_trace",
    "backtrace",
    "traceback",
    "exc_info",
    "exception",
];

/// A structured log line.
pub(super) struct Entry {
    pub is_error: bool,
    pub message: String,
    /// The lines of the stack trace. Empty if there is none.
    pub stack: String,
}

impl Entry {
    /// Parses `line`, if it is a JSON object.
    pub fn parse(line: &str) -> Option<Self> {
        if !line.starts_with('{') {
            return None;
        }
        let entry: Value = serde_json::from_str(line).ok()?;
        let error = values(&entry, ERROR_KEYS).next().unwrap_or(&Value::Null);

        let texts = values(&entry, MESSAGE_KEYS).chain([error]).chain(values(error, MESSAGE_KEYS));
        let parts: Vec<&str> = texts.filter_map(|text| text.as_str()?.lines().next()).collect();
        let stack = values(&entry, STACK_KEYS).chain(values(error, STACK_KEYS)).find_map(lines_of);
        let is_error = values(&entry, LEVEL_KEYS).any(is_error_level);
        Some(Self { is_error, message: parts.join(": "), stack: stack.unwrap_or_default() })
    }
}

fn values<'v>(object: &'v Value, keys: &'static [&str]) -> impl Iterator<Item = &'v Value> {
    keys.iter().filter_map(move |key| object.get(*key))
}

fn is_error_level(level: &Value) -> bool {
    match level.as_str() {
        Some(name) => ERROR_LEVELS.iter().any(|known| name.eq_ignore_ascii_case(known)),
        // The numbers that pino and Bunyan use for `error` and `fatal`.
        None => matches!(level.as_u64(), Some(50 | 60)),
    }
}

fn lines_of(stack: &Value) -> Option<String> {
    if let Some(text) = stack.as_str() {
        return Some(text.to_owned());
    }
    let lines: Vec<&str> = stack.as_array()?.iter().filter_map(Value::as_str).collect();
    Some(lines.join("\n"))
}
