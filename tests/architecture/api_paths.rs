//! Checks that the command line and the load generator spell no path of the API. They take their
//! requests from `swell_client::api`, which a test compares with the OpenAPI document.

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::Visit;

use crate::{
    violation::{Violation, assert_each, sorted},
    workspace::Workspace,
};

const CLIENTS: &[&str] = &["src/cli/src/", "loadgen/src/"];

/// The lines of string literals that have the path segment `v1`.
#[derive(Default)]
struct Paths(Vec<usize>);

impl Paths {
    fn search(&mut self, tokens: TokenStream) {
        for token in tokens {
            if let TokenTree::Group(group) = &token {
                self.search(group.stream());
            } else if let Ok(literal) = syn::parse2::<syn::LitStr>(token.into()) {
                self.visit_lit_str(&literal);
            }
        }
    }
}

impl Visit<'_> for Paths {
    // A doc comment may name a path.
    fn visit_attribute(&mut self, _: &syn::Attribute) {}

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.search(call.tokens.clone());
    }

    fn visit_lit_str(&mut self, literal: &syn::LitStr) {
        if literal.value().split('/').any(|segment| segment == "v1") {
            self.0.push(literal.span().start().line);
        }
    }
}

pub fn spelled_by_hand(workspace: &Workspace) -> Vec<Violation> {
    let mut violations = Vec::new();
    for source in &workspace.sources {
        if !CLIENTS.iter().any(|folder| source.file.starts_with(folder)) {
            continue;
        }

        let mut paths = Paths::default();
        paths.visit_file(&source.product);
        for line in paths.0 {
            let what = "a path of the API is spelled by hand: use a function of src/client/src/api";
            violations.push(Violation::new(&source.file, line, "api-path", what));
        }
    }
    sorted(violations)
}

#[test]
fn planted_paths_are_caught() {
    assert_each(
        spelled_by_hand,
        &[
            ("src/cli/src/x.rs", r#"fn f() { get(&["v1", "builds"]); }"#, &["api-path@2"]),
            ("src/cli/src/x.rs", r#"fn f() { vec![format!("{a}/v1/builds")]; }"#, &["api-path@2"]),
            ("loadgen/src/x.rs", r#"const PATH: &str = "/v1/events";"#, &["api-path@2"]),
        ],
    );
}

#[test]
fn paths_in_the_client_in_comments_and_in_tests_pass() {
    assert_each(
        spelled_by_hand,
        &[
            ("src/client/src/x.rs", r#"const PATH: &str = "/v1/events";"#, &[]),
            ("src/cli/src/x.rs", "/// Reads /v1/events.\nfn f() {}", &[]),
            ("src/cli/src/x.rs", r#"#[test] fn f() { get("/v1/events"); }"#, &[]),
        ],
    );
}
