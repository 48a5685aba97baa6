//! Cuts a Dockerfile into instructions: reads the parser directives, drops comments, joins
//! continued lines and collects heredocs. It does not know what an instruction means.

use std::str::SplitInclusive;

use crate::{
    error::{Checked, Error, quoted},
    words::{self, Flags},
};

/// The largest Dockerfile or ignore file, in bytes.
pub const TEXT_BYTES_MAX: usize = 512 << 10;

/// The escape character, unless a parser directive chooses the backtick.
pub(crate) const DEFAULT_ESCAPE: char = '\\';

/// The images that implement the standard syntax, without a registry and a tag.
const STANDARD_FRONTENDS: [&str; 2] = ["docker/dockerfile", "docker/dockerfile-upstream"];

/// The text of one instruction.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    /// Where the instruction begins, from 1.
    pub number: u32,
    /// The instruction with its continued lines joined, and without its heredocs.
    pub text: String,
    pub heredocs: Vec<Heredoc>,
}

/// The lines between an instruction and a delimiter.
#[derive(Debug, Clone)]
pub(crate) struct Heredoc {
    pub delimiter: String,
    /// The lines as they are written.
    pub body: String,
    /// Whether the delimiter has no quotes, so that variables are expanded.
    pub expands: bool,
    /// Whether it began with `<<-`.
    pub strips_tabs: bool,
}

impl Heredoc {
    /// The heredoc that `word` opens, such as `<<-"EOF"`, with an empty body.
    pub(crate) fn opened_by(word: &str) -> Option<Self> {
        let after_descriptor = word.trim_start_matches(|c: char| c.is_ascii_digit());
        let after_arrows = after_descriptor.strip_prefix("<<")?;
        let after_dash = after_arrows.strip_prefix('-');
        let written = after_dash.unwrap_or(after_arrows).trim_start();
        let written = written.split([';', '|', '&', '>', ')']).next()?;
        let delimiter = words::unquote(written, DEFAULT_ESCAPE);
        if delimiter.is_empty() || written.contains('<') {
            return None;
        }
        Some(Self {
            delimiter,
            body: String::new(),
            expands: !written.contains(['"', '\'']),
            strips_tabs: after_dash.is_some(),
        })
    }

    /// The body, without the tabs that `<<-` strips.
    pub(crate) fn content(&self) -> String {
        self.body.split_inclusive('\n').map(|line| self.without_indent(line)).collect()
    }

    fn without_indent<'a>(&self, line: &'a str) -> &'a str {
        if self.strips_tabs { line.trim_start_matches('\t') } else { line }
    }
}

/// `text` followed by its heredocs, as a shell or another Dockerfile would read them.
pub(crate) fn with_heredocs(text: &str, heredocs: &[Heredoc]) -> String {
    let mut whole = text.to_owned();
    for heredoc in heredocs {
        whole.extend(["\n", &heredoc.body, &heredoc.delimiter]);
    }
    whole
}

/// The words of `text`, where a `<<` and the delimiter after it are one word.
pub(crate) fn words_with_heredocs(text: &str, escape: char) -> Vec<String> {
    let mut joined: Vec<String> = Vec::new();
    for word in words::split(text, escape) {
        match joined.last_mut() {
            Some(last) if last == "<<" || last == "<<-" => last.push_str(word),
            _ => joined.push(word.to_owned()),
        }
    }
    joined
}

/// Checks that `text` is short enough and is text, and drops its byte order mark.
pub(crate) fn checked_text(text: &str) -> Result<&str, Error> {
    if text.len() > TEXT_BYTES_MAX {
        let limit = TEXT_BYTES_MAX >> 10;
        return Err(Error::at(0, format!("the file is larger than {limit} KiB; shorten it")));
    }
    if text.contains('\0') {
        return Err(Error::at(0, "the file contains a NUL byte; save it as UTF-8 text"));
    }
    Ok(text.trim_start_matches('\u{feff}'))
}

/// Reads the parser directives at the top of `text`, and returns the escape character.
pub(crate) fn read_directives(text: &str) -> Result<char, Error> {
    let mut escape = DEFAULT_ESCAPE;
    for (number, line) in (1..).zip(text.lines()) {
        let directive = line.trim_start().strip_prefix('#').and_then(|rest| rest.split_once('='));
        let Some((name, value)) = directive else { break };
        match (name.trim().to_ascii_lowercase().as_str(), value.trim()) {
            ("escape", "\\") => escape = '\\',
            ("escape", "`") => escape = '`',
            ("escape", _) => {
                let message = "the escape character is invalid; use a backslash or a backtick";
                return Err(Error::at(number, message));
            }
            ("syntax", image) => check_frontend(image).map_err(|why| Error::at(number, why))?,
            ("check", _) => {}
            _ => break,
        }
    }
    Ok(escape)
}

fn check_frontend(image: &str) -> Checked<()> {
    let without_digest = image.split(['@', ' ']).next().unwrap_or_default();
    let mut names = without_digest.rsplit('/');
    let name = names.next().and_then(|name| name.split(':').next()).unwrap_or_default();
    let owner = names.next().unwrap_or_default();
    if STANDARD_FRONTENDS.contains(&format!("{owner}/{name}").as_str()) {
        return Ok(());
    }
    Err(format!(
        "the syntax {} is not supported; write the file for `docker/dockerfile:1`",
        quoted(image)
    ))
}

/// The instructions of `text`, in their order.
pub(crate) fn read(text: &str, escape: char) -> Result<Vec<Line>, Error> {
    let rest = text.split_inclusive('\n');
    let has_windows_breaks = rest.clone().next().is_some_and(|first| first.ends_with("\r\n"));
    let mut reader = Reader { rest, number: 0, escape, has_windows_breaks };
    let mut lines = Vec::new();
    while let Some(first) = reader.next_with_content() {
        let number = reader.number;
        let text = reader.join(first);
        let mut heredocs = heredocs_opened_by(&text, escape);
        for heredoc in &mut heredocs {
            reader.fill(heredoc).map_err(|why| Error::at(number, why))?;
        }
        if !text.is_empty() {
            lines.push(Line { number, text, heredocs });
        }
    }
    Ok(lines)
}

struct Reader<'a> {
    rest: SplitInclusive<'a, char>,
    /// The number of the line that was read last.
    number: u32,
    escape: char,
    has_windows_breaks: bool,
}

impl<'a> Reader<'a> {
    fn next_line(&mut self) -> Option<&'a str> {
        self.number += 1;
        self.rest.next()
    }

    /// The next line that is neither blank nor a comment, without its line break.
    fn next_with_content(&mut self) -> Option<&'a str> {
        loop {
            let line = self.next_line()?;
            if !line.trim().is_empty() && !line.trim_start().starts_with('#') {
                return Some(line.trim_end_matches(['\r', '\n']));
            }
        }
    }

    /// Joins `first` with the lines that continue it.
    fn join(&mut self, first: &'a str) -> String {
        let mut text = String::new();
        let mut line = first;
        while let Some(continued) = self.without_continuation(line) {
            text.push_str(continued);
            line = self.next_with_content().unwrap_or_default();
        }
        text.push_str(line);
        text.trim().to_owned()
    }

    fn without_continuation(&self, line: &'a str) -> Option<&'a str> {
        let before = line.trim_end_matches([' ', '\t']).strip_suffix(self.escape)?;
        if before.ends_with(self.escape) { None } else { Some(before) }
    }

    fn fill(&mut self, heredoc: &mut Heredoc) -> Checked<()> {
        while let Some(line) = self.next_line() {
            if heredoc.without_indent(line).trim_end_matches(['\r', '\n']) == heredoc.delimiter {
                // An editor on Windows has saved the file. To a shell, each `\r` would be a letter.
                if self.has_windows_breaks {
                    heredoc.body = heredoc.body.replace("\r\n", "\n");
                }
                return Ok(());
            }
            heredoc.body.push_str(line);
        }
        let delimiter = quoted(&heredoc.delimiter);
        Err(format!("the heredoc never ends; add a line that holds only {delimiter}"))
    }
}

fn heredocs_opened_by(text: &str, escape: char) -> Vec<Heredoc> {
    let mut parts = words::split_keyword(text);
    if parts.0.eq_ignore_ascii_case("ONBUILD") {
        parts = words::split_keyword(parts.1);
    }
    let (keyword, rest) = parts;
    let (_, arguments) = Flags::take(rest, escape);
    let may_have_heredocs = ["RUN", "COPY", "ADD"].contains(&keyword.to_uppercase().as_str());
    if !may_have_heredocs || words::json_array(arguments).is_some() {
        return Vec::new();
    }
    let mut heredocs = Vec::new();
    // In `$((1 << 4))`, the arrows are an operator.
    let mut is_in_arithmetic = false;
    for word in words_with_heredocs(arguments, DEFAULT_ESCAPE) {
        if !is_in_arithmetic {
            heredocs.extend(Heredoc::opened_by(&word));
        }
        is_in_arithmetic = (is_in_arithmetic || word.contains("$((")) && !word.contains("))");
    }
    heredocs
}
