//! Keeps a report from saying the same thing twice. The server's responses repeat a cause in
//! several fields, because a program may read only one of them. Does no I/O.

/// Maximum length in lines of a repeated passage, such as a stack trace, that is collapsed.
const PASSAGE_LINES_MAX: usize = 40;

/// Minimum length of a clause whose repetition is removed. Shorter clauses, such as a target's name
/// or a number, may be repeated.
const CLAUSE_BYTES_MIN: usize = 12;

/// What a report has said so far.
#[derive(Debug, Default)]
pub struct Once(String);

impl Once {
    /// Starts tracking a report that has already said `text`.
    pub fn after(text: &str) -> Self {
        Self(format!("{text}\n"))
    }

    /// Returns `text` unless it is empty or was said before, and records it as said.
    pub fn say<'t>(&mut self, text: &'t str) -> Option<&'t str> {
        if self.0.contains(text) {
            return None;
        }
        self.0.extend([text, "\n"]);
        Some(text)
    }

    /// Returns `: text` to append to a subject, or an empty string if `text` was said before.
    pub fn cause(&mut self, text: &str) -> String {
        self.say(text).map(|text| format!(": {text}")).unwrap_or_default()
    }

    /// Splits `text` at colons, and returns the clauses that were not said before.
    pub fn new_clauses(&mut self, text: &str) -> Option<String> {
        let is_new = |clause: &&str| clause.len() < CLAUSE_BYTES_MIN || self.say(clause).is_some();
        Some(text.split(": ").filter(is_new).collect::<Vec<_>>().join(": "))
            .filter(|rest| !rest.is_empty())
    }
}

/// Replaces the repetitions of a line or passage in `lines` with a note, if that makes the text
/// shorter.
pub fn folded(mut lines: &[&str]) -> Vec<String> {
    let mut shown = Vec::new();
    while !lines.is_empty() {
        let repeats = |length: usize| {
            lines.chunks_exact(length).skip(1).take_while(|next| *next == &lines[..length]).count()
        };
        let passages =
            (1..=PASSAGE_LINES_MAX.min(lines.len() / 2)).map(|length| (length, repeats(length)));
        // Choose the passage that saves the most lines. In a tie, choose the shortest.
        let best = passages
            .rev()
            .max_by_key(|(length, more)| length * more)
            .filter(|(length, more)| length * more > 1);
        let (length, more) = best.unwrap_or((1, 0));
        shown.extend(lines[..length].iter().map(|line| (*line).to_owned()));
        let times = if more == 1 { "once more".to_owned() } else { format!("{more} more times") };
        match (length, more) {
            (_, 0) => {}
            (1, _) => shown.push(format!("(the line above repeats {times})")),
            _ => shown.push(format!("(the {length} lines above repeat {times})")),
        }
        lines = &lines[length * (more + 1)..];
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_lines_and_passages_are_folded() {
        assert_eq!(folded(&["GET /"; 29]), ["GET /", "(the line above repeats 28 more times)"]);
        let lines = ["start", "panic", "start", "panic", "start", "panic", "end", "end"];
        assert_eq!(
            folded(&lines),
            ["start", "panic", "(the 2 lines above repeat 2 more times)", "end", "end"]
        );
    }

    #[test]
    fn cause_is_said_once() {
        let mut once = Once::after("r7 is rolled-back: web-1 failed: app exited with 1");
        assert_eq!(once.cause("app exited with 1"), "");
        assert_eq!(
            once.new_clauses("too many failures: app exited with 1").as_deref(),
            Some("too many failures")
        );
        assert_eq!(once.new_clauses("too many failures: app exited with 1"), None);
    }
}
