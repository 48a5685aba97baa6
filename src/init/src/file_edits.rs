//! Sets and removes keys of a TOML file that belongs to the user, and keeps its comments and its
//! layout. It knows nothing of pipeline files.
//!
//! A table can be written with a header, with dotted keys or inline, and each form allows other
//! additions. So we try the places that could be right, and take the first text that parses to
//! exactly the wanted values.

use std::ops::Range;

use toml::{Table, Value, de::DeTable};

/// `text` with the key at `path` set to `value`. None if no place for it was found.
pub fn set(text: &str, path: &[&str], value: &str) -> Option<String> {
    let mut wanted: Table = text.parse().ok()?;
    let (key, parents) = path.split_last()?;
    table_at(&mut wanted, parents)?.insert((*key).to_owned(), value.into());

    let value = Value::from(value).to_string();
    let line_break = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let assignment = |depth: usize| format!("{} = {value}", dotted(&path[depth..]));
    let mut edits: Vec<(Range<usize>, String)> = Vec::new();
    edits.extend(span_of(text, path).map(|span| (span, value.clone())));
    for depth in (1..path.len()).rev() {
        let Some(span) = span_of(text, &path[..depth]) else { continue };
        if text[span.clone()].starts_with('{') {
            let at = span.start + 1;
            edits.push((at..at, format!(" {},", assignment(depth))));
        } else if text[span.clone()].starts_with('[') {
            for at in [end_of_section(text, span.end), end_of_line(text, span.end)] {
                edits.push((at..at, format!("{line_break}{}", assignment(depth))));
            }
        }
    }
    let depth = parents.len().saturating_sub(1).max(1);
    let section = ["", "", &format!("[{}]", dotted(&path[..depth])), &assignment(depth), ""];
    edits.push((text.trim_end().len()..text.len(), section.join(line_break)));

    let mut texts = edits.into_iter().map(|(span, new)| replaced(text, span, &new));
    texts.find(|text| text.parse().ok().as_ref() == Some(&wanted))
}

/// `text` without the key at `path`. None unless the key is absent, or has its lines to itself.
pub fn remove(text: &str, path: &[&str]) -> Option<String> {
    let Some(span) = span_of(text, path) else { return Some(text.to_owned()) };
    let mut wanted: Table = text.parse().ok()?;
    let (key, parents) = path.split_last()?;
    table_at(&mut wanted, parents)?.remove(*key);

    let start = text[..span.start].rfind('\n').map_or(0, |at| at + 1);
    let end = text[span.end..].find('\n').map_or(text.len(), |at| span.end + at + 1);
    let shorter = replaced(text, start..end, "");
    // A table of dotted keys disappears with its last key.
    let mut found: Table = shorter.parse().ok()?;
    table_at(&mut found, parents)?;
    (found == wanted).then_some(shorter)
}

/// What follows the value at `path` on its line.
pub fn rest_of_line<'t>(text: &'t str, path: &[&str]) -> Option<&'t str> {
    let end = span_of(text, path)?.end;
    Some(&text[end..end_of_line(text, end)])
}

/// The place of the value at `path`. That of a table with a header is its header.
fn span_of(text: &str, path: &[&str]) -> Option<Range<usize>> {
    let root = DeTable::parse(text).ok()?;
    let (first, rest) = path.split_first()?;
    let value = root.get_ref().get(*first)?;
    Some(rest.iter().try_fold(value, |value, key| value.get_ref().get(*key))?.span())
}

/// The table at `path`, which is created if necessary.
fn table_at<'t>(root: &'t mut Table, path: &[&str]) -> Option<&'t mut Table> {
    path.iter().try_fold(root, |table, key| {
        table.entry(*key).or_insert_with(|| Table::new().into()).as_table_mut()
    })
}

fn end_of_line(text: &str, at: usize) -> usize {
    text[at..].find(['\r', '\n']).map_or(text.len(), |length| at + length)
}

/// The end of the last line with a value between `at` and the next header.
fn end_of_section(text: &str, at: usize) -> usize {
    let mut end = end_of_line(text, at);
    let mut start = end;
    for line in text[start..].split_inclusive('\n').take_while(|line| !line.starts_with('[')) {
        if !line.trim().is_empty() && !line.trim_start().starts_with('#') {
            end = end_of_line(text, start);
        }
        start += line.len();
    }
    end
}

fn dotted(path: &[&str]) -> String {
    let is_bare = |key: &str| key.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    let written =
        |key: &&str| if is_bare(key) { (*key).to_owned() } else { Value::from(*key).to_string() };
    path.iter().map(written).collect::<Vec<_>>().join(".")
}

fn replaced(text: &str, span: Range<usize>, new: &str) -> String {
    [&text[..span.start], new, &text[span.end..]].concat()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const PATH: [&str; 4] = ["a", "b", "env", "X"];

    #[test]
    fn key_is_set_in_the_form_that_its_table_has() {
        let cases = [
            ("[c]\nd = 1\n", "[c]\nd = 1\n\n[a.b]\nenv.X = \"new\"\n"),
            ("[a.b]\nd = 1 # one\n\n# C\n[c]", "[a.b]\nd = 1 # one\nenv.X = \"new\"\n\n# C\n[c]"),
            ("[a.b.env]\r\nY = 1\r\n", "[a.b.env]\r\nY = 1\r\nX = \"new\"\r\n"),
            ("[a.b]\nenv = { Y = 1 }", "[a.b]\nenv = { X = \"new\", Y = 1 }"),
            ("[a.b]\nenv.X = 'old' # why", "[a.b]\nenv.X = \"new\" # why"),
            ("[a.b]\nd = \"\"\"\n[e]\n\"\"\"", "[a.b]\nenv.X = \"new\"\nd = \"\"\"\n[e]\n\"\"\""),
        ];
        for (before, after) in cases {
            assert_eq!(set(before, &PATH, "new").unwrap(), after);
        }
        assert_eq!(set("a = 1", &PATH, "new"), None);
    }

    #[test]
    fn key_is_removed_only_if_nothing_else_goes_with_it() {
        assert_eq!(remove("[a.b]\nenv.X = 'old'\nd = 1", &PATH).unwrap(), "[a.b]\nd = 1");
        assert_eq!(remove("[a.b]\nd = 1", &PATH).unwrap(), "[a.b]\nd = 1");
        assert_eq!(remove("[a.b]\nenv = { X = 'old', Y = 1 }", &PATH), None);
    }
}
