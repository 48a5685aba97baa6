//! Keeps hints and command lines out of `records` and `rules`. Those crates return a typed
//! `Remedy`, which tests can follow, and a reworded hint does not compile them again.

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};

use crate::{
    violation::{Violation, assert_each},
    workspace::Workspace,
};

const CRATES: &[&str] = &["records", "rules"];

pub fn in_the_model(workspace: &Workspace) -> Vec<Violation> {
    let mut violations = Vec::new();
    for source in &workspace.sources {
        if CRATES.contains(&source.crate_name.as_str()) {
            Finder { file: &source.file, violations: &mut violations }.visit_file(&source.product);
        }
    }
    violations
}

struct Finder<'a> {
    file: &'a str,
    violations: &'a mut Vec<Violation>,
}

impl Finder<'_> {
    fn report(&mut self, line: usize, what: &str) {
        let what = format!("{what}: return a `Remedy`, and word it in src/api/src/remedy");
        self.violations.push(Violation::new(self.file, line, "hint", what));
    }

    fn check_text(&mut self, text: &str, line: usize) {
        if text.contains("`swell ") || text.trim_start_matches('"').starts_with("swell ") {
            self.report(line, "this text has a command line");
        }
    }

    fn check_tokens(&mut self, tokens: TokenStream) {
        for token in tokens {
            match token {
                TokenTree::Group(group) => self.check_tokens(group.stream()),
                TokenTree::Literal(text) => {
                    self.check_text(&text.to_string(), text.span().start().line)
                }
                TokenTree::Ident(_) | TokenTree::Punct(_) => {}
            }
        }
    }
}

impl<'ast> Visit<'ast> for Finder<'_> {
    /// A doc comment may name a command. It is the only attribute of the form `name = "text"`.
    fn visit_attribute(&mut self, attribute: &'ast syn::Attribute) {
        if let syn::Meta::List(list) = &attribute.meta {
            self.check_tokens(list.tokens.clone());
        }
    }

    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        // A call in braces defines items, with their doc comments.
        if !matches!(call.delimiter, syn::MacroDelimiter::Brace(_)) {
            self.check_tokens(call.tokens.clone());
        }
    }

    fn visit_lit_str(&mut self, text: &'ast syn::LitStr) {
        self.check_text(&text.value(), text.span().start().line);
    }

    fn visit_signature(&mut self, signature: &'ast syn::Signature) {
        if signature.ident == "hint" {
            self.report(signature.ident.span().start().line, "this function words a hint");
        }
        visit::visit_signature(self, signature);
    }
}

#[test]
fn planted_hint_is_caught_and_other_text_passes() {
    let file = "src/model/rules/src/x.rs";
    assert_each(
        in_the_model,
        &[
            (file, "fn f() { g(\"run `swell abort`\") }", &["hint@2"]),
            (file, "fn f() { format!(\"run `swell {command} ls`\"); }", &["hint@2"]),
            (file, "enum E { #[error(\"swell status\")] A }", &["hint@2"]),
            (file, "impl E { fn hint(&self) {} }", &["hint@2"]),
            (
                file,
                "/// As `swell abort` does.\nfn f() { g(\"swell.toml\", \"a newer swell on\") }",
                &[],
            ),
            ("src/api/src/x.rs", "fn hint() { g(\"run `swell abort`\") }", &[]),
        ],
    );
}
