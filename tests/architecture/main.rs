//! Checks the manifests and sources of the workspace against the project's rules: which crate may
//! import which, what a pure crate may not use, and the conventions of code and language that the
//! compiler does not enforce.
//!
//! docs/internals/architecture.md explains the rules. Each rule is tested with planted violations
//! that it must catch, and with legal code that it must accept.

#![allow(clippy::unwrap_used)]

mod api_paths;
mod circles;
mod circles_known;
mod docs;
mod error_codes;
mod errors;
mod events;
mod files;
mod habits;
mod hints;
mod manifests;
mod manifests_planted;
mod map;
mod modules;
mod plain_code;
mod purity;
mod unused;
mod violation;
mod walk;
mod workspace;

use violation::{Violation, fail_with, sorted};
use workspace::Workspace;

/// The rules that read source code. One test applies them all, since parsing takes longer than any
/// rule.
const SOURCE_RULES: &[fn(&Workspace) -> Vec<Violation>] = &[
    api_paths::spelled_by_hand,
    circles::circles,
    docs::undocumented,
    error_codes::unexplained,
    errors::gerunds,
    events::literal_kinds,
    files::heads,
    files::lengths,
    files::wide_comments,
    files::strays,
    habits::syntax,
    habits::unbounded_channels,
    habits::unfinished,
    habits::unwraps,
    hints::in_the_model,
    map::stale_names,
    plain_code::compressed,
    purity::impure_code,
    unused::only_for_tests,
];

#[test]
fn source_follows_the_rules() {
    let workspace = Workspace::of_this_repository(true);
    assert!(workspace.sources.len() > 3, "no source was found");
    fail_with(&sorted(SOURCE_RULES.iter().flat_map(|rule| rule(&workspace)).collect()));
}
