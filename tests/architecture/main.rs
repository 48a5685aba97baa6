//! Reads the manifests and the source of the workspace and holds them to the rules of the house:
//! who may import whom, what a pure crate may not know, and the habits and the language that a
//! compiler does not enforce.
//!
//! It must not know what the crates do. docs/internals/architecture.md explains the rules. Beside
//! each rule stand planted violations that it must catch and legal code that it must pass.

#![allow(clippy::unwrap_used)]

mod circles;
mod circles_known;
mod comments;
mod docs;
mod error_codes;
mod errors;
mod events;
mod files;
mod habits;
mod manifests;
mod manifests_planted;
mod map;
mod modules;
mod names;
mod purity;
mod spelling;
mod unused;
mod violation;
mod walk;
mod workspace;

use violation::{Violation, fail_with, sorted};
use workspace::Workspace;

/// The rules that read source. One test applies them all, since parsing takes longer than any of
/// them.
const SOURCE_RULES: &[fn(&Workspace) -> Vec<Violation>] = &[
    circles::circles,
    comments::help,
    comments::riddles,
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
    map::stale_names,
    names::replaced_names,
    purity::impure_code,
    spelling::british,
    unused::only_for_tests,
];

#[test]
fn source_follows_the_rules() {
    let workspace = Workspace::of_this_repository(true);
    assert!(workspace.sources.len() > 3, "no source was found");
    fail_with(&sorted(SOURCE_RULES.iter().flat_map(|rule| rule(&workspace)).collect()));
}
