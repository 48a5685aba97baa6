//! Checks that code names kinds of events through `EventKind`. Only one table in `model` spells
//! them as strings.
//!
//! This file has no list of kinds. It reports any string literal that is shaped like one.

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::Visit;

use crate::{
    violation::{Violation, assert_each},
    workspace::{MODEL_FOLDER, Source, Workspace},
};

/// What an event can be about: the part of its kind before the dot.
const NOUNS: &[&str] = &[
    "agent",
    "artifact",
    "build",
    "cluster",
    "deploy",
    "environment",
    "gateway",
    "instance",
    "pipeline",
    "release",
    "repository",
    "rollout",
    "runner",
    "server",
    "service",
    "session",
    "target",
    "token",
    "wave",
];

/// File extensions. A file name such as `cluster.toml` has the same shape as a kind of event.
const FILE_ENDS: &[&str] = &[
    "db", "gradle", "js", "json", "lock", "log", "md", "mjs", "pid", "py", "rs", "service", "sh",
    "sock", "tmp", "toml", "txt", "zst",
];

/// The modules of the model that define the kinds.
const EXEMPT: &[&str] = &["event"];

pub fn literal_kinds(workspace: &Workspace) -> Vec<Violation> {
    let mut violations = Vec::new();
    for source in workspace.sources.iter().filter(|source| source.is_in_src() && !is_exempt(source))
    {
        let mut finder = Finder(Vec::new());
        finder.visit_file(&source.product);
        for (line, text) in finder.0.iter().filter(|(_, text)| is_kind(text)) {
            let what = format!("\"{text}\" is an event's kind as text: use `EventKind`");
            violations.push(Violation::new(&source.file, *line, "event", what));
        }
    }
    violations
}

fn is_exempt(source: &Source) -> bool {
    let defines_kinds = source.file.starts_with(MODEL_FOLDER)
        && source.module.iter().any(|module| EXEMPT.contains(&module.as_str()));
    // The keys of pipeline files and Compose files only look like kinds, as `build.image` does.
    defines_kinds || ["pipeline-file", "init"].contains(&source.crate_name.as_str())
}

fn is_kind(text: &str) -> bool {
    let Some((noun, verb)) = text.split_once('.') else { return false };
    let is_verb = !verb.is_empty() && verb.chars().all(|c| c.is_ascii_lowercase() || c == '_');
    NOUNS.contains(&noun) && is_verb && !FILE_ENDS.contains(&verb)
}

/// Collects string literals with their lines, including those in macros.
struct Finder(Vec<(usize, String)>);

impl Finder {
    fn tokens(&mut self, tokens: TokenStream) {
        for token in tokens {
            match token {
                TokenTree::Group(group) => self.tokens(group.stream()),
                TokenTree::Literal(literal) => {
                    if let syn::Lit::Str(text) = syn::Lit::new(literal) {
                        self.visit_lit_str(&text);
                    }
                }
                _ => {}
            }
        }
    }
}

impl<'ast> Visit<'ast> for Finder {
    fn visit_lit_str(&mut self, literal: &'ast syn::LitStr) {
        self.0.push((literal.span().start().line, literal.value()));
    }

    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        self.tokens(call.tokens.clone());
    }
}

#[test]
fn planted_event_kinds_are_caught() {
    assert_each(
        literal_kinds,
        &[
            ("src/actors/src/x.rs", "fn f() { on(\"build.state\"); }", &["event@2"]),
            (
                "src/http/src/x.rs",
                "fn f() { matches!(kind, \"rollout.cancel_requested\"); }",
                &["event@2"],
            ),
            (
                "src/model/rules/src/build/apply.rs",
                "const KIND: &str = \"build.state\";",
                &["event@2"],
            ),
            (
                "src/cli/src/x.rs",
                "fn f() {\n    match k {\n        \"target.joined\" => {}\n    }\n}",
                &["event@4"],
            ),
        ],
    );
}

#[test]
fn other_text_of_that_shape_passes() {
    assert_each(
        literal_kinds,
        &[
            (
                "src/actors/src/x.rs",
                "fn f() { read(\"cluster.toml\"); read(\"build.rs\"); ask(\"example.org\"); }",
                &[],
            ),
            (
                "src/actors/src/x.rs",
                "fn f() { \"build.State\"; \"build. state\"; \"the build.state\"; \"build.\"; }",
                &[],
            ),
            ("src/model/records/src/event.rs", "fn f() { \"build.state\"; }", &[]),
            ("src/model/pipeline-file/src/check.rs", "fn f() { \"build.image\"; }", &[]),
            (
                "src/actors/src/x.rs",
                "/// build.state\n#[cfg(test)]\nmod tests { fn f() { \"build.state\"; } }",
                &[],
            ),
        ],
    );
}
