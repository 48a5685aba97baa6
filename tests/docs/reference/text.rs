//! Helpers that all pages share, to read comments and write Markdown.

use crate::links::slug;

/// A table whose cells are Markdown.
pub fn table(head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut lines =
        vec![format!("| {} |", head.join(" | ")), format!("|{}", "---|".repeat(head.len()))];
    for row in rows {
        let cells: Vec<String> = row.iter().map(|cell| cell.replace('|', "\\|")).collect();
        lines.push(format!("| {} |", cells.join(" | ")));
    }
    lines.join("\n")
}

pub fn code(text: impl std::fmt::Display) -> String {
    format!("`{text}`")
}

/// A link to the heading with this text on the same page.
pub fn link(text: &str, heading: &str) -> String {
    format!("[{text}](#{})", slug(heading))
}

/// A comment as one line of Markdown, in which only back quotes keep their special meaning.
pub fn prose(comment: &str) -> String {
    let mut is_code = false;
    let mut text = String::new();
    for c in one_line(comment).chars() {
        is_code ^= c == '`';
        if !is_code && "<*~$".contains(c) {
            text.push('\\');
        }
        text.push(c);
    }
    text
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}

/// Takes the sentence `Default: VALUE.` out of a comment. Returns the rest of the comment and the
/// value, both as Markdown.
pub fn split_default(comment: &str) -> (String, Option<String>) {
    let comment = one_line(comment);
    let Some((before, rest)) = comment.split_once("Default: ") else {
        return (prose(&comment), None);
    };
    let (value, after) = rest.split_once(". ").unwrap_or((rest.trim_end_matches('.'), ""));
    (prose(&format!("{before}{after}")), Some(prose(value)))
}

/// Pairs each line of Rust source that is not a doc comment with the doc comment above it, as
/// Markdown. This also works inside macro calls.
pub fn documented_lines(source: &str) -> Vec<(&str, String)> {
    let mut lines = Vec::new();
    let mut comment = String::new();
    for line in source.lines().map(str::trim) {
        match line.strip_prefix("///") {
            Some(text) => comment.push_str(text),
            None => lines.push((line, prose(&std::mem::take(&mut comment)))),
        }
    }
    lines
}

#[test]
fn comments_keep_their_text_in_a_table() {
    let (meaning, default) =
        split_default("Any of <a> | *, or\n `<b>*`. Default: `a.b`, or\n 1.5. Mind that.");
    let row = vec![meaning, default.unwrap()];
    assert_eq!(
        table(&["a", "b"], [row]),
        "| a | b |\n|---|---|\n| Any of \\<a> \\| \\*, or `<b>*`. Mind that. | `a.b`, or 1.5 |"
    );
}
