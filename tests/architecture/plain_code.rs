//! Refuses two ways to save a line at the reader's cost, in tests too: a `let` that binds several
//! values as one tuple, and a `filter` that stands in for an `if`.

use proc_macro2::{TokenStream, TokenTree};
use syn::{Expr, Pat, visit::Visit};

use crate::{
    violation::{Violation, assert_each, fail_with, sorted},
    workspace::Workspace,
};

pub fn compressed(workspace: &Workspace) -> Vec<Violation> {
    let mut violations = Vec::new();
    for source in &workspace.sources {
        Finder { file: &source.file, violations: &mut violations }.visit_file(&source.ast);
    }
    violations
}

struct Finder<'a> {
    file: &'a str,
    violations: &'a mut Vec<Violation>,
}

impl Finder<'_> {
    /// Visits the parts of a macro call that parse as blocks, such as the tests in `proptest!`.
    fn visit_blocks(&mut self, tokens: TokenStream) {
        for token in tokens {
            let TokenTree::Group(group) = &token else { continue };
            match syn::parse2::<syn::Block>(token.clone().into()) {
                Ok(block) => self.visit_block(&block),
                Err(_) => self.visit_blocks(group.stream()),
            }
        }
    }
}

impl<'ast> Visit<'ast> for Finder<'_> {
    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        self.visit_blocks(call.tokens.clone());
    }

    fn visit_local(&mut self, local: &'ast syn::Local) {
        if matches!(without_type(&local.pat), Pat::Tuple(_))
            && local.init.as_ref().is_some_and(|init| matches!(*init.expr, Expr::Tuple(_)))
        {
            let line = local.let_token.span.start().line;
            let what = "this tuple is built only to be taken apart: write one `let` for each value";
            self.violations.push(Violation::new(self.file, line, "let", what));
        }
        syn::visit::visit_local(self, local);
    }

    fn visit_expr_method_call(&mut self, call: &'ast syn::ExprMethodCall) {
        if call.method == "filter"
            && let Some(Expr::Closure(closure)) = call.args.first()
            && let Some(Pat::Wild(_)) = closure.inputs.first().map(without_type)
        {
            let line = call.method.span().start().line;
            let what = "this `filter` ignores the value that it filters: write an `if`";
            self.violations.push(Violation::new(self.file, line, "filter", what));
        }
        syn::visit::visit_expr_method_call(self, call);
    }
}

fn without_type(pattern: &Pat) -> &Pat {
    match pattern {
        Pat::Type(typed) => &typed.pat,
        other => other,
    }
}

#[test]
fn integration_tests_are_plain_code_too() {
    let workspace = Workspace::of_folders(&["tests"], true);
    assert!(workspace.sources.len() > 3, "no source was found");
    fail_with(&sorted(compressed(&workspace)));
}

#[test]
fn planted_compression_is_caught_and_plain_code_passes() {
    let file = "src/raft/src/x.rs";
    assert_each(
        compressed,
        &[
            (file, "fn f() { let (a, b) = (1, 2); }", &["let@2"]),
            (file, "#[test]\nfn f() { let (a, b): (u8, u8) = (1, 2); }", &["let@3"]),
            (file, "fn f() { let (Some(a), Some(b)) = (x, y) else { return }; }", &["let@2"]),
            (file, "proptest! { fn f(x in 0..9) { let (a, b) = (x, 2); } }", &["let@2"]),
            (file, "fn f() { x.filter(|_| is_on).map(g); }", &["filter@2"]),
            (file, "fn f() { x.filter(move |_: &u8| is_on); }", &["filter@2"]),
            (file, "fn f() { let (a, b) = g(); let pair = (a, b); }", &[]),
            (file, "fn f() { match (x, y) { (a, b) => g(a, b) } }", &[]),
            (file, "fn f() { x.filter(|(_, b)| *b).map(|_| 1); }", &[]),
        ],
    );
}
