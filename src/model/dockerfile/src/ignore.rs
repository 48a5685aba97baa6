//! Decides which files `.dockerignore` or `COPY --exclude` leaves out.

use crate::{error::Error, lines, paths, pattern::Pattern};

/// The most bytes in all patterns of one list. Every file is compared with each of them.
const PATTERN_BYTES_MAX: usize = 32 << 10;

/// A list of patterns, of which the last one that matches a path decides. The default is empty.
#[derive(Debug, Clone, Default)]
pub struct Ignore {
    rules: Vec<Rule>,
}

#[derive(Debug, Clone)]
struct Rule {
    pattern: Pattern,
    /// Whether the pattern began with `!`, and so brings files back.
    is_exception: bool,
}

/// Where to look for the ignore file of `dockerfile` in `context`. The first that exists counts.
/// All paths are relative to the repository.
pub fn ignore_file_names(dockerfile: &str, context: &str) -> [String; 2] {
    [
        paths::relative(&format!("{dockerfile}.dockerignore")),
        paths::relative(&format!("{context}/.dockerignore")),
    ]
}

impl Ignore {
    /// Reads an ignore file. Fails if it is too large, or has a `!` without a pattern.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let lines = (1..).zip(lines::checked_text(text)?.lines());
        Self::of(lines.filter(|(_, line)| !line.starts_with('#')))
    }

    /// The list of `patterns`. Fails as [`Ignore::parse`] does.
    pub fn new(patterns: &[String]) -> Result<Self, Error> {
        Self::of(patterns.iter().map(|pattern| (0, pattern.as_str())))
    }

    fn of<'a>(lines: impl Iterator<Item = (u32, &'a str)>) -> Result<Self, Error> {
        let mut rules = Vec::new();
        let mut bytes = 0;
        for (number, line) in lines {
            let line = line.trim();
            if line == "!" {
                return Err(Error::at(number, "`!` has no pattern; add one, or remove the line"));
            }
            bytes += line.len();
            if bytes > PATTERN_BYTES_MAX {
                let limit = PATTERN_BYTES_MAX >> 10;
                let why = format!("the patterns are longer than {limit} KiB; use wildcards");
                return Err(Error::at(number, why));
            }
            let exception = line.strip_prefix('!');
            let written = exception.unwrap_or(line).trim_start();
            let path = paths::relative(written);
            // A pattern above the context matches nothing in it.
            if !path.is_empty() && !written.starts_with("../") {
                let pattern = Pattern::of_paths(&path, true);
                rules.push(Rule { pattern, is_exception: exception.is_some() });
            }
        }
        Ok(Self { rules })
    }

    /// Also leaves out git's own files, at any depth and whatever the exceptions say.
    pub fn without_git(mut self) -> Self {
        self.rules.push(Rule { pattern: Pattern::of_paths("**/.git", true), is_exception: false });
        self
    }

    /// Whether to leave out `path`, which is relative and clean. A pattern that matches a
    /// directory matches everything in it.
    pub fn excludes(&self, path: &str) -> bool {
        let deciding = self.rules.iter().rfind(|rule| rule.covers(path));
        deciding.is_some_and(|rule| !rule.is_exception)
    }

    /// Whether an exception may bring back something in the excluded `directory`.
    pub fn may_include_below(&self, directory: &str) -> bool {
        let prefix = format!("{directory}/");
        let later = self.rules.iter().rev().take_while(|rule| !rule.covers(directory));
        later.filter(|rule| rule.is_exception).any(|rule| rule.pattern.scan(&prefix).is_open)
    }
}

impl Rule {
    fn covers(&self, path: &str) -> bool {
        let ends_name = |end: &usize| *end == path.len() || path[*end..].starts_with('/');
        !path.is_empty() && self.pattern.scan(path).ends.iter().any(ends_name)
    }
}
