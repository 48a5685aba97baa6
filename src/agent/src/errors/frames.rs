//! Recognizes a frame of a stack trace from Python, Node, Ruby, Java, Go, Rust or PHP, and tells
//! the application's own code from libraries.

use swell_values::text::cut;
use swell_wire::processes::{ERROR_TEXT_BYTES_MAX, SourceLine};

/// Parts of the paths of runtimes and installed packages.
const LIBRARY_PATHS: &[&str] = &[
    "/site-packages/",
    "/dist-packages/",
    "/lib/python",
    "/node_modules/",
    "/node:",
    "/gems/",
    "/lib/ruby/",
    "/vendor/",
    "/pkg/mod/",
    "/usr/local/go/",
    "/usr/lib/go",
    "/runtime/panic.go",
    "/runtime/debug/",
    "/net/http/",
    "/rustc/",
    "/registry/src/",
    "/library/core/",
    "/library/std/",
    "/<",
];

/// Prefixes of the functions of runtimes and common frameworks. Java's frames have no paths.
const LIBRARY_FUNCTIONS: &[&str] = &[
    "java.",
    "javax.",
    "jakarta.",
    "jdk.",
    "sun.",
    "com.sun.",
    "kotlin.",
    "kotlinx.",
    "scala.",
    "org.springframework.",
    "org.apache.",
    "org.hibernate.",
    "org.eclipse.",
    "org.postgresql.",
    "com.mysql.",
    "com.zaxxer.",
    "com.fasterxml.",
    "com.google.",
    "io.netty.",
    "reactor.",
    "runtime.",
];

/// One call in a stack trace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Frame {
    pub source: SourceLine,
    /// Empty if the trace does not name it.
    pub function: String,
    /// Whether the code belongs to the application.
    pub is_own: bool,
}

impl Frame {
    /// Parses a line of a trace that begins with the innermost call. `previous` is the line before.
    pub fn parse(line: &str, previous: &str) -> Option<Self> {
        let text = line.trim();
        Self::after_at(text)
            .or_else(|| Self::php(text))
            .or_else(|| Self::ruby(text))
            .or_else(|| Self::go(line, previous))
    }

    /// Parses `File "shop/tax.py", line 41, in rate`.
    pub fn python(line: &str) -> Option<Self> {
        let (file, rest) = line.trim().strip_prefix("File \"")?.split_once("\", line ")?;
        let (number, function) = rest.split_once(", in ").unwrap_or((rest, ""));
        Self::new(file, number, function)
    }

    /// Parses `from tax.rb:41:in 'rate'`, with or without `from` or another prefix.
    pub fn ruby(text: &str) -> Option<Self> {
        let (place, function) = text.split_once(":in ")?;
        let function = function.strip_prefix(['`', '\''])?.trim_end_matches('\'');
        Self::at(place.rsplit(' ').next()?, function)
    }

    /// Parses `FILE:LINE` or `FILE:LINE:COLUMN`.
    pub fn at(place: &str, function: &str) -> Option<Self> {
        let (before, last) = place.rsplit_once(':')?;
        let with_column = before.rsplit_once(':');
        with_column
            .and_then(|(file, number)| Self::new(file, number, function))
            .or_else(|| Self::new(before, last, function))
    }

    /// Parses `at rate (tax.js:41:7)`, `at shop.Tax.rate(Tax.java:41)` or `at src/tax.rs:41:7`.
    fn after_at(text: &str) -> Option<Self> {
        let call = text.strip_prefix("at ")?.trim_start_matches("async ");
        match call.split_once('(') {
            Some((function, rest)) => Self::at(rest.rsplit_once(')')?.0, function.trim()),
            None => Self::at(call, ""),
        }
    }

    /// Parses `#0 /app/tax.php(41): rate()`.
    fn php(text: &str) -> Option<Self> {
        let (_, call) = text.strip_prefix('#')?.split_once(' ')?;
        let (file, number) = call.split_once("): ")?.0.rsplit_once('(')?;
        Self::new(file, number, "")
    }

    /// Parses a tab and `/app/tax.go:41 +0x1d`. The line before names the function.
    fn go(line: &str, previous: &str) -> Option<Self> {
        let place = line.strip_prefix('\t')?.split(' ').next()?;
        let function = previous.rsplit_once('(').map_or(previous, |(name, _)| name);
        if place.contains(".go:") { Self::at(place, function) } else { None }
    }

    fn new(path: &str, number: &str, function: &str) -> Option<Self> {
        let line = number.parse().ok()?;
        if !path.contains(char::is_alphabetic) {
            return None;
        }

        let file = within_release(path);
        let rooted = format!("/{file}");
        let is_library = LIBRARY_PATHS.iter().any(|part| rooted.contains(part))
            || LIBRARY_FUNCTIONS.iter().any(|prefix| function.starts_with(prefix));
        Some(Self {
            source: SourceLine { file: cut(file, ERROR_TEXT_BYTES_MAX), line },
            function: cut(function, ERROR_TEXT_BYTES_MAX),
            is_own: !is_library,
        })
    }
}

/// Removes the directory in which the release was unpacked or built.
fn within_release(path: &str) -> &str {
    let path = path.trim_start_matches("file://");
    let unpacked = path.split_once("/releases/").and_then(|(_, rest)| rest.split_once('/'));
    let relative = match unpacked {
        Some((digest, rest)) if digest.bytes().all(|byte| byte.is_ascii_hexdigit()) => rest,
        _ => path.trim_start_matches("/workspace/"),
    };
    relative.trim_start_matches("./")
}
