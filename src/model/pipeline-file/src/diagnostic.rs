//! Describes the problems found in a pipeline file, and renders them with their source lines.

use annotate_snippets::{AnnotationKind, Element, Level, Origin, Renderer, Snippet};
use serde::Serialize;

/// One problem in a pipeline file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Diagnostic {
    /// The line number, starting at 1. It is 0 when unknown, such as for a file that was read back
    /// from state.
    pub line: u32,
    /// The first column, counted in characters and starting at 1.
    pub column: u32,
    /// The exclusive end column. It is on the same line, and greater than `column`.
    pub end_column: u32,
    /// Path of the key, such as `service.api.health.port`. Empty for the file as a whole.
    pub path: String,
    /// The problem, in lowercase and without a final period.
    pub message: String,
    /// A hint on how to fix the problem.
    pub help: Option<String>,
    /// Stable code, for programs.
    pub code: &'static str,
}

impl Diagnostic {
    /// Renders the problem for people, with its line from `text` and a caret below:
    ///
    /// ```text
    /// error[unknown_key]: unknown key `memroy` in `build`
    ///  --> swell.toml:4:1
    ///   |
    /// 4 | memroy = "4GiB"
    ///   | ^^^^^^
    ///   |
    ///   = help: did you mean `memory`?
    /// ```
    ///
    /// Plain text, ends with a line break. `text` must be what was parsed.
    pub fn render(&self, file_name: &str, text: &str) -> String {
        let line = self.line.checked_sub(1).and_then(|index| text.lines().nth(index as usize));
        let place = match line {
            Some(line) => self.snippet(file_name, line),
            None => Origin::path(file_name).into(),
        };
        let help = self.help.as_deref().map(|help| Level::HELP.message(help));
        let title = Level::ERROR.primary_title(self.message.as_str()).id(self.code);

        // The line is already cut, and no character takes more than the four columns of a tab.
        let renderer = Renderer::plain().term_width(4 * SHOWN_COLUMNS_MAX);
        renderer.render(&[title.element(place).elements(help)]) + "\n"
    }

    fn snippet<'a>(&self, file_name: &'a str, line: &str) -> Element<'a> {
        let start = self.column.saturating_sub(1) as usize;
        let end = (self.end_column.saturating_sub(1) as usize).max(start + 1);
        let shown = clip(line, start);
        let offset =
            |chars: usize| shown.char_indices().nth(chars).map_or(shown.len(), |(at, _)| at);
        let marked = AnnotationKind::Primary.span(offset(start)..offset(end));
        Snippet::source(shown)
            .path(file_name)
            .line_start(self.line as usize)
            .annotation(marked)
            .into()
    }
}

/// Maximum number of characters shown of a line.
const SHOWN_COLUMNS_MAX: usize = 160;

/// Cuts a line to the part around the character at `start`, and replaces control characters. The
/// text before that part becomes spaces, which the renderer counts for the column but leaves out.
fn clip(line: &str, start: usize) -> String {
    let skipped = if start > SHOWN_COLUMNS_MAX * 3 / 4 { start - SHOWN_COLUMNS_MAX / 4 } else { 0 };
    let visible = |c: char| if c.is_control() && c != '\t' { '\u{fffd}' } else { c };
    let mut shown = " ".repeat(skipped);
    shown.extend(line.chars().skip(skipped).take(SHOWN_COLUMNS_MAX).map(visible));
    shown
}

/// Renders all problems, followed by their count.
pub fn render_all(diagnostics: &[Diagnostic], file_name: &str, text: &str) -> String {
    let mut out: String =
        diagnostics.iter().map(|diagnostic| diagnostic.render(file_name, text) + "\n").collect();
    let count = diagnostics.len();
    out.push_str(&format!("{file_name}: {count} problem{}\n", if count == 1 { "" } else { "s" }));
    out
}
