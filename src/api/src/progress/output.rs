//! Quotes the output of a program in a report. Does no I/O.

use swell_wire::cause::end_with_causes;

use super::{once::folded, words};

/// How many lines of one output are shown.
const LINES_SHOWN_MAX: usize = 30;

/// The last lines of a program's output and the errors before them, each after a vertical bar.
pub(super) fn output(text: &str) -> String {
    let text = words::printable(text);
    let lines = folded(&text.trim_end().lines().collect::<Vec<_>>());
    let kept = end_with_causes(&lines.join("\n"), LINES_SHOWN_MAX, usize::MAX);
    let skipped = lines.len().saturating_sub(LINES_SHOWN_MAX);
    let mut shown = if skipped > 0 {
        format!("  | ({} omitted)\n", words::count(skipped as u64, "line"))
    } else {
        String::new()
    };
    for line in kept.lines() {
        shown += &format!("  | {line}\n");
    }
    shown
}
