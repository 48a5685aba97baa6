//! Prints the output of commands, as text or JSON and with or without color. The result goes to
//! standard output, and everything else to standard error. This module also lays out tables and
//! lists of fields.

use std::{
    borrow::Cow,
    fmt,
    io::{self, IsTerminal as _, Write},
    str::FromStr,
    sync::atomic::{AtomicBool, Ordering},
};

use comfy_table::{ContentArrangement, Table, presets};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::failure::{Failure, Result};

/// The value of `--color`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum ColorChoice {
    /// On a terminal
    #[default]
    Auto,
    /// Also in pipes and files
    Always,
    /// Not even on a terminal
    Never,
}

impl fmt::Display for ColorChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Auto => "auto",
            Self::Always => "always",
            Self::Never => "never",
        })
    }
}

impl FromStr for ColorChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "auto" => Ok(Self::Auto),
            "always" => Ok(Self::Always),
            "never" => Ok(Self::Never),
            _ => Err("write auto, always or never".to_owned()),
        }
    }
}

/// The color of a word. Color never carries meaning alone: the word says the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    /// Green: success or a healthy state.
    Good,
    /// Red: failure or an unhealthy state.
    Bad,
    /// Yellow: in progress, or worth attention.
    Notice,
    /// Dim: of secondary importance.
    Faint,
}

/// Standard output and standard error.
pub struct Output {
    /// `--json`: the result is printed as JSON.
    pub json: bool,
    /// `--quiet`: no progress.
    pub quiet: bool,
    /// Standard error is a terminal on which progress is redrawn in place.
    pub live: bool,
    color: bool,
    /// With `--json`, the command prints one object per line.
    is_stream: AtomicBool,
    out: Mutex<Box<dyn Write + Send>>,
    err: Mutex<Box<dyn Write + Send>>,
}

/// The terminals and variables that color depends on.
#[derive(Debug, Clone, Copy, Default)]
pub struct Terminal {
    pub out_is_terminal: bool,
    /// Standard error is a terminal that understands cursor movement.
    pub err_is_terminal: bool,
    /// NO_COLOR is set and not empty, or the terminal is `dumb`.
    pub no_color: bool,
}

impl Terminal {
    /// Inspects the terminals and variables of this process.
    pub fn of_process() -> Self {
        let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        Self {
            out_is_terminal: io::stdout().is_terminal(),
            err_is_terminal: io::stderr().is_terminal() && !dumb,
            no_color: std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty()) || dumb,
        }
    }

    /// Whether to use color. An explicit `choice` wins, then NO_COLOR. Otherwise color is used if
    /// both streams are terminals.
    pub fn color(self, choice: ColorChoice) -> bool {
        match choice {
            ColorChoice::Always => true,
            ColorChoice::Never => false,
            ColorChoice::Auto => !self.no_color && self.out_is_terminal && self.err_is_terminal,
        }
    }
}

impl Output {
    /// The streams of this process.
    pub fn of_process(json: bool, quiet: bool, choice: ColorChoice) -> Self {
        let terminal = Terminal::of_process();
        Self::new(json, quiet, terminal, choice, Box::new(io::stdout()), Box::new(io::stderr()))
    }

    /// Creates an output that writes to the given streams, for tests.
    pub fn new(
        json: bool,
        quiet: bool,
        terminal: Terminal,
        choice: ColorChoice,
        out: Box<dyn Write + Send>,
        err: Box<dyn Write + Send>,
    ) -> Self {
        let color = terminal.color(choice);
        Self {
            json,
            quiet,
            live: terminal.err_is_terminal && !quiet,
            color,
            is_stream: AtomicBool::new(false),
            out: Mutex::new(out),
            err: Mutex::new(err),
        }
    }

    /// Prints the result: `value` as JSON with `--json`, else `text`.
    pub fn result(&self, value: &Value, text: impl FnOnce() -> String) -> Result<()> {
        if self.json { self.json(value) } else { self.print(&text()) }
    }

    /// Prints JSON over several lines.
    pub fn json(&self, value: &Value) -> Result<()> {
        self.print(&(serde_json::to_string_pretty(value).map_err(io::Error::other)? + "\n"))
    }

    /// Prints a JSON object on one line: `{"type": kind, …}`.
    pub fn json_line(&self, kind: &str, value: Value) -> Result<()> {
        let mut line = json!({ "type": kind });
        match (&mut line, value) {
            (Value::Object(line), Value::Object(fields)) => {
                line.extend(fields.into_iter().filter(|(name, _)| name != "type"))
            }
            (Value::Object(line), other) => drop(line.insert(kind.to_owned(), other)),
            _ => {}
        }
        self.print(&format!("{line}\n"))
    }

    /// Sets whether the command prints one object per line with `--json`.
    pub fn set_stream(&self, is_stream: bool) {
        self.is_stream.store(is_stream, Ordering::Relaxed);
    }

    /// Prints a failure as JSON. In a stream of objects, it becomes the final `result` object.
    pub fn json_failure(&self, failure: &Failure) -> Result<()> {
        let mut value = failure.to_json();
        if !self.is_stream.load(Ordering::Relaxed) {
            return self.json(&value);
        }
        value["exit"] = failure.exit().code().into();
        self.json_line("result", value)
    }

    /// Prints `bytes` unchanged, or `value` with `--json`.
    pub fn bytes(&self, value: &Value, bytes: &[u8]) -> Result<()> {
        if self.json {
            return self.json(value);
        }
        let mut out = self.out.lock();
        out.write_all(bytes)?;
        Ok(out.flush()?)
    }

    /// Prints text to standard output.
    pub fn print(&self, text: &str) -> Result<()> {
        let mut out = self.out.lock();
        out.write_all(harmless(text, self.color).as_bytes())?;
        Ok(out.flush()?)
    }

    /// Prints a line of progress to standard error, unless `--quiet`.
    pub fn progress(&self, line: impl AsRef<str>) {
        if !self.quiet {
            self.error_line(line);
        }
    }

    /// Prints a warning to standard error, also with `--quiet` and `--json`.
    pub fn warn(&self, text: impl AsRef<str>) {
        self.error_line(format!("warning: {}", text.as_ref()));
    }

    /// Prints a line to standard error, also with `--quiet`. A closed standard error is ignored:
    /// there is nowhere left to report it.
    pub fn error_line(&self, line: impl AsRef<str>) {
        let mut err = self.err.lock();
        err.write_all(format!("{}\n", harmless(line.as_ref(), self.color)).as_bytes())
            .and_then(|()| err.flush())
            .ok();
    }

    /// `text` in the color of its tone.
    pub fn paint(&self, tone: Tone, text: &str) -> String {
        let code = match tone {
            Tone::Good => "32",
            Tone::Bad => "31",
            Tone::Notice => "33",
            Tone::Faint => "2",
        };
        if self.color { format!("\u{1b}[{code}m{text}\u{1b}[0m") } else { text.to_owned() }
    }

    /// The name of a state in its color.
    pub fn state(&self, state: impl fmt::Display) -> String {
        let name = state.to_string();
        self.paint(tone_of(&name), &name)
    }
}

/// The sequences that [`Output::paint`] writes.
const COLORS: [&str; 5] = ["\u{1b}[0m", "\u{1b}[2m", "\u{1b}[31m", "\u{1b}[32m", "\u{1b}[33m"];

/// Escapes control characters, so that text from a developer or a target cannot control the
/// reader's terminal. The escapes are those of JSON, so JSON output keeps its meaning. Line breaks
/// and tabs are kept. With `color`, this program's own color sequences are kept too.
pub(crate) fn harmless(text: &str, color: bool) -> Cow<'_, str> {
    let mut spelled = String::new();
    let mut done = 0;
    for (at, c) in text.char_indices().filter(|(_, c)| c.is_control() && !matches!(c, '\n' | '\t'))
    {
        if !(color && COLORS.iter().any(|code| text[at..].starts_with(code))) {
            spelled += &format!("{}\\u{:04x}", &text[done..at], u32::from(c));
            done = at + c.len_utf8();
        }
    }
    if done == 0 { Cow::Borrowed(text) } else { Cow::Owned(spelled + &text[done..]) }
}

/// The color of a state, by its name in the API.
pub fn tone_of(state: &str) -> Tone {
    match state {
        "deployed" | "ready-to-deploy" | "healthy" | "passed" | "connected" | "pass" => Tone::Good,
        "rolled-back" | "failed" | "build-failed" | "test-failed" | "timed-out" | "exhausted"
        | "fail" | "lost" => Tone::Bad,
        "degraded" | "down" | "unhealthy" | "unreachable" => Tone::Bad,
        "canceled" | "superseded" | "preempted" => Tone::Faint,
        _ => Tone::Notice,
    }
}

/// Formats a table without borders. Cells are never truncated or wrapped, so that the output can be
/// searched. Returns the text `nothing` if there are no rows.
pub fn table<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
    nothing: &str,
) -> String {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled)
        .set_header(header);

    let mut any = false;
    let mut escapes = Vec::new();
    for row in rows {
        any = true;
        // A line break in a cell, such as a commit message, would split the row.
        table.add_row(
            row.map(|cell| lift_escapes(&cell.replace(['\n', '\r', '\t'], " "), &mut escapes)),
        );
    }

    if !any {
        return format!("{nothing}\n");
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }

    let laid_out: String =
        table.to_string().lines().map(|line| format!("{}\n", line.trim_end())).collect();
    let mut parts = laid_out.split(ESCAPE);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.zip(escapes).fold(first, |text, (part, escape)| text + &escape + part)
}

/// Placeholder for an escape sequence while a table is laid out. The word joiner (U+2060) has no
/// width.
const ESCAPE: char = '\u{2060}';

/// The cell with [`ESCAPE`] in place of each escape sequence; the sequences go to `escapes`.
fn lift_escapes(cell: &str, escapes: &mut Vec<String>) -> String {
    let cell = cell.replace(ESCAPE, "");
    let mut out = String::new();
    let mut rest = cell.as_str();
    while let Some((before, escape, after)) = next_escape(rest) {
        out.extend([before, ESCAPE.encode_utf8(&mut [0; 4])]);
        escapes.push(escape.to_owned());
        rest = after;
    }
    out + rest
}

/// The text before the first color sequence, the sequence, and the text after it.
fn next_escape(text: &str) -> Option<(&str, &str, &str)> {
    let start = text.find("\u{1b}[")?;
    let end = start + text[start..].find('m')? + 1;
    Some((&text[..start], &text[start..end], &text[end..]))
}

/// A line for each name and value, values aligned. Empty values are left out.
pub fn info<'a>(info: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let info: Vec<_> = info.into_iter().filter(|(_, value)| !value.is_empty()).collect();
    let width = info.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    info.into_iter().map(|(name, value)| format!("{name:width$}  {value}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn color_is_used_only_on_terminals_or_when_forced() {
        let terminal = Terminal { out_is_terminal: true, err_is_terminal: true, no_color: false };
        assert!(terminal.color(ColorChoice::Auto));
        assert!(!Terminal { no_color: true, ..terminal }.color(ColorChoice::Auto));
        assert!(!Terminal { out_is_terminal: false, ..terminal }.color(ColorChoice::Auto));
        assert!(Terminal { no_color: true, ..terminal }.color(ColorChoice::Always));
        assert!(!terminal.color(ColorChoice::Never));
    }

    #[test]
    fn text_of_others_does_not_command_the_terminal() -> io::Result<()> {
        let (printed, pipe) = io::pipe()?;
        let out = Box::new(pipe.try_clone()?);
        let err = Box::new(pipe);
        let output = Output::new(false, false, Terminal::default(), ColorChoice::Always, out, err);
        let colors = [Tone::Good, Tone::Bad, Tone::Notice, Tone::Faint]
            .map(|tone| output.paint(tone, "é"))
            .concat();
        assert!(output.print(&format!("{colors}\u{1b}]52;c;aWQK\u{7}\t")).is_ok());

        output.error_line("\r\u{9b}2J\u{1b}[8m");
        drop(output);
        assert_eq!(
            io::read_to_string(printed)?,
            colors + "\\u001b]52;c;aWQK\\u0007\t\\u000d\\u009b2J\\u001b[8m\n"
        );
        Ok(())
    }

    #[test]
    fn table_aligns_columns_and_shows_text_when_empty() {
        let rows =
            [["shop".to_owned(), "shop@12".to_owned()], ["billing".to_owned(), "a\nb".to_owned()]];
        insta::assert_snapshot!(table(["PIPELINE", "RELEASE"], rows, "none"), @r"
        PIPELINE  RELEASE
        shop      shop@12
        billing   a b
        ");
        assert_eq!(table(["A"], [], "there is nothing"), "there is nothing\n");
    }

    #[test]
    fn color_does_not_shift_table_columns() {
        let sink = || Box::new(io::sink());
        let output =
            Output::new(false, false, Terminal::default(), ColorChoice::Always, sink(), sink());
        let rows = |state: fn(&Output, &str) -> String| {
            let row =
                |name: &str, is: &str| [name.to_owned(), state(&output, is), "eu/a".to_owned()];
            table(
                ["TARGET", "STATE", "ZONE"],
                [row("web-1", "connected"), row("web-2", "lost"), row("web-3", "odd")],
                "none",
            )
        };

        let painted = rows(|output, state| output.state(state) + ", cordoned");
        assert!(painted.contains("\u{1b}[32mconnected\u{1b}[0m, cordoned  eu/a\n"), "{painted:?}");
        assert!(painted.contains("\u{1b}[31mlost\u{1b}[0m, cordoned       eu/a\n"), "{painted:?}");
        let without = ["\u{1b}[32m", "\u{1b}[31m", "\u{1b}[33m", "\u{1b}[0m"]
            .iter()
            .fold(painted, |text, code| text.replace(code, ""));
        assert_eq!(
            without,
            rows(|_, state| format!("{state}, cordoned")),
            "color must not change the layout"
        );
    }
}
