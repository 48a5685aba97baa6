//! Formats what a rehearsal has found. Does no I/O.

use super::{output::output, words};
use crate::rollout::rehearsal::{RehearsalState, RehearsalView};

/// The summary of `rehearsal`, and below it one line for each further finding.
pub fn rehearsal_details(rehearsal: &RehearsalView) -> String {
    let summary = &rehearsal.summary;
    let line = |text: &str| format!("  {}\n", words::one_line(text, usize::MAX));
    let mut text = format!("rehearsal: {}\n", words::one_line(summary, usize::MAX));
    for (place, finding) in rehearsal.findings.iter().enumerate() {
        if place > 0 || !summary.contains(&finding.summary) {
            text += &line(&finding.summary);
        }
        text += &output(&finding.clone_output);
    }
    for sentence in rehearsal.not_rehearsed.iter().filter(|it| *it != summary) {
        text += &line(sentence);
    }

    // While the rollout waits, its reason for waiting has the doubts.
    if rehearsal.state != RehearsalState::Waiting && !rehearsal.doubts.is_empty() {
        let doubts = rehearsal.doubts.join(", and ");
        text += &line(&match &rehearsal.accepted {
            Some(it) => format!("{} accepted that {doubts}", it.by),
            None => format!("a deploy needs a person, because {doubts}"),
        });
    }
    text
}
