//! The violation of a rule, and helpers that report violations and test rules.

use std::{collections::BTreeMap, fmt};

use crate::workspace::{Workspace, crate_of};

/// One violation of a rule, displayed in a form that lets editors jump to the line.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    /// Relative to the repository.
    pub file: String,
    pub line: usize,
    pub rule: &'static str,
    /// The problem and how to fix it.
    pub what: String,
}

impl Violation {
    pub fn new(file: &str, line: usize, rule: &'static str, what: impl Into<String>) -> Self {
        Self { file: file.to_owned(), line, rule, what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: [{}] {}", self.file, self.line, self.rule, self.what)
    }
}

/// Fails with every violation of the repository's manifests. No source is parsed.
pub fn enforce_manifests(rule: impl Fn(&Workspace) -> Vec<Violation>) {
    let workspace = Workspace::of_this_repository(false);
    assert!(workspace.manifests.len() > 3, "no manifest was found");
    fail_with(&sorted(rule(&workspace)));
}

/// Panics if there is any violation. The message lists them all, with a count for each crate.
pub fn fail_with(violations: &[Violation]) {
    let mut per_crate: BTreeMap<&str, usize> = BTreeMap::new();
    for violation in violations {
        *per_crate.entry(crate_of(&violation.file)).or_default() += 1;
    }

    let list: Vec<String> = violations.iter().map(Violation::to_string).collect();
    let counts: Vec<String> =
        per_crate.iter().map(|(name, count)| format!("{name} {count}")).collect();
    assert!(
        list.is_empty(),
        "{} broken rules (docs/internals/architecture.md explains them; {}):\n{}",
        list.len(),
        counts.join(", "),
        list.join("\n")
    );
}

/// Sorts violations by file and line, and removes duplicates.
pub fn sorted(mut violations: Vec<Violation>) -> Vec<Violation> {
    violations.sort();
    violations.dedup();
    violations
}

/// Applies a rule to planted files, and returns each violation as `rule@line`.
pub fn found_in(
    rule: impl Fn(&Workspace) -> Vec<Violation>,
    files: &[(&str, &str)],
) -> Vec<String> {
    sorted(rule(&Workspace::planted(files)))
        .iter()
        .map(|v| format!("{}@{}", v.rule, v.line))
        .collect()
}

/// Plants each file on its own, below a one-line head, and compares the rule's violations with the
/// expected ones.
pub fn assert_each(
    rule: impl Fn(&Workspace) -> Vec<Violation> + Copy,
    cases: &[(&str, &str, &[&str])],
) {
    for (file, text, expected) in cases {
        let text = format!("//! Keeps the planted file short.\n{text}\n");
        let found = found_in(rule, &[(file, &text)]);
        assert_eq!(found, *expected, "in {file}: {text}");
    }
}
