//! Formats durations, counts, commits and the output of programs for people.

/// A duration with at most two units: `850ms`, `12s`, `3m20s`, `2h05m`, `4d3h`.
pub fn duration(ms: u64) -> String {
    let secs = ms / 1000;
    match secs {
        0 => format!("{ms}ms"),
        1..60 => format!("{secs}s"),
        60..3600 => two(secs / 60, 'm', secs % 60, 's'),
        3600..86_400 => two(secs / 3600, 'h', secs % 3600 / 60, 'm'),
        _ => two(secs / 86_400, 'd', secs % 86_400 / 3600, 'h'),
    }
}

fn two(large: u64, large_unit: char, small: u64, small_unit: char) -> String {
    if small == 0 {
        format!("{large}{large_unit}")
    } else {
        format!("{large}{large_unit}{small:02}{small_unit}")
    }
}

/// A count with its noun: `1 target`, `3 targets`.
pub fn count(number: u64, one: &str) -> String {
    if number == 1 { format!("1 {one}") } else { format!("{number} {one}s") }
}

/// The author and reason of a pause or freeze: `by developer:ada: lunch`.
pub fn attribution(by: &str, why: Option<&str>) -> String {
    why.map_or_else(|| format!("by {by}"), |why| format!("by {by}: {why}"))
}

/// The first 12 digits of a commit or digest, without `sha256:`.
pub fn short(id: &str) -> &str {
    let bare = id.strip_prefix("sha256:").unwrap_or(id);
    bare.get(..12).unwrap_or(bare)
}

/// A text on one line of at most `chars_max` characters, without control characters.
pub fn one_line(text: &str, chars_max: usize) -> String {
    let line: String = text
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
        .chars()
        .filter(|c| !c.is_control())
        .collect();
    if line.chars().count() <= chars_max {
        line
    } else {
        line.chars().take(chars_max.saturating_sub(1)).chain(['…']).collect()
    }
}

/// A program's output, made safe to print on a terminal: escape sequences, colors among them, are
/// removed.
pub fn printable(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\u{1b}' => skip_escape(&mut chars),
            '\n' | '\t' => out.push(c),
            '\r' if chars.peek() == Some(&'\n') => {}
            '\r' => out.push('\n'),
            c if c.is_control() => out.push('\u{fffd}'),
            c => out.push(c),
        }
    }
    out
}

/// Skips a control sequence (`ESC [ … letter`) or an operating system command (`ESC ] … BEL`).
fn skip_escape(chars: &mut std::iter::Peekable<std::str::Chars<'_>>) {
    // An unterminated sequence hides at most the rest of its line.
    let mut next = || chars.next_if(|c| *c != '\n');
    match next() {
        Some('[') => while next().is_some_and(|c| !('\u{40}'..='\u{7e}').contains(&c)) {},
        Some(']') => while next().is_some_and(|c| c != '\u{7}' && c != '\u{9c}') {},
        _ => {}
    }
}

/// A commit, with a mark if only an uploader says that an artifact was built from it.
pub fn commit(id: &str, is_claimed: bool) -> String {
    if is_claimed { format!("{id} (claimed)") } else { id.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escape_sequences_in_output_are_removed() {
        assert_eq!(
            printable("\u{1b}[31mred\u{1b}[0m\r\nx\u{7}\u{1b}]0;title\u{7}y\rz"),
            "red\nx\u{fffd}y\nz"
        );
        assert_eq!(printable("a\u{1b}]0;no end\nb\u{1b}\nc"), "a\nb\nc");
        assert_eq!(one_line("a\n  b\u{1b}[2J c", 6), "a b[2…");
    }
}
