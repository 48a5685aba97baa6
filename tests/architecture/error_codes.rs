//! Checks that every error code that a user can see is explained in `src/api/error_codes.toml`,
//! from which the manual's page is generated.
//!
//! This file has no list of codes. It finds them in the calls that take a code, and in the method
//! `code` of every type named `…Rejection`.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream, TokenTree};
use syn::{
    Expr,
    parse::Parser as _,
    punctuated::Punctuated,
    spanned::Spanned as _,
    visit::{self, Visit},
};

use crate::{
    violation::{Violation, found_in},
    workspace::Workspace,
};

const MEANINGS: &str = "src/api/error_codes.toml";

/// Maps each source directory to the table that explains its codes. The first directory that
/// contains a file applies.
const TABLES: &[(&str, &str)] = &[
    ("src/cli/", "command_line"),
    ("src/client/", "command_line"),
    ("src/client/", "command_line"),
    ("src/model/pipeline-file/src/", "pipeline_file"),
    ("src/", "api"),
];

/// Functions that take a code: the table that they belong to, their name, and the number of
/// arguments after the code.
const TAKERS: &[(&str, &str, usize)] = &[
    ("api", "Problem::new", 2),
    ("command_line", "Failure::new", 1),
    ("command_line", "ClientError::new", 1),
    ("command_line", "locally", 1),
    ("pipeline_file", "add", 2),
    ("pipeline_file", "diagnostic", 2),
    ("pipeline_file", "problem", 1),
    ("pipeline_file", "report", 2),
];

/// Structs and variants whose field `code` is an error code.
const HOLDERS: &[&str] = &["Diagnostic", "Rejected"];

/// The file that converts a server's errors into errors of the command line.
const PASSES_ON: &str = "src/client/src/problem.rs";

type Arguments = Punctuated<Expr, syn::Token![,]>;

struct Finder {
    table: &'static str,
    /// The type that `Self` refers to.
    own_type: String,
    /// The constants and variables whose possible values are known.
    known: BTreeMap<String, Vec<String>>,
    /// Each line that supplies a code, with its possible values, or `None` if they cannot be
    /// determined.
    found: Vec<(usize, Option<Vec<String>>)>,
}

impl Finder {
    /// The strings that an expression can evaluate to. With `at`, the expression is a tuple, and
    /// the result is for the element at that index.
    fn values(&self, expression: &Expr, at: Option<usize>) -> Option<Vec<String>> {
        match (expression, at) {
            (Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(text), .. }), None) => {
                Some(vec![text.value()])
            }
            (Expr::Path(name), None) => {
                self.known.get(&name.path.get_ident()?.to_string()).cloned()
            }
            (Expr::Tuple(tuple), Some(at)) => self.values(tuple.elems.iter().nth(at)?, None),
            (Expr::MethodCall(call), None) if call.method == "to_owned" => {
                self.values(&call.receiver, None)
            }
            // The codes of a rejection are collected at the rejection's definition.
            (Expr::MethodCall(call), None) if call.method == "code" => Some(Vec::new()),
            (Expr::Return(_), _) => Some(Vec::new()),
            (Expr::Block(inner), _) => self.values_of_block(&inner.block, at),
            (Expr::If(choice), _) => {
                let (_, otherwise) = choice.else_branch.as_ref()?;
                Some(
                    [self.values_of_block(&choice.then_branch, at)?, self.values(otherwise, at)?]
                        .concat(),
                )
            }
            (Expr::Match(choice), _) => {
                let arms: Option<Vec<Vec<String>>> =
                    choice.arms.iter().map(|arm| self.values(&arm.body, at)).collect();
                Some(arms?.concat())
            }
            _ => None,
        }
    }

    fn values_of_block(&self, block: &syn::Block, at: Option<usize>) -> Option<Vec<String>> {
        let syn::Stmt::Expr(last, _) = block.stmts.last()? else { return None };
        self.values(last, at)
    }

    fn remember(&mut self, name: &syn::Ident, expression: &Expr, at: Option<usize>) {
        if let Some(values) = self.values(expression, at) {
            self.known.insert(name.to_string(), values);
        }
    }

    fn add(&mut self, code: &Expr) {
        let values = self.values(code, None);
        self.found.push((code.span().start().line, values));
    }

    /// The number of arguments after the code, if the function at `path` takes one.
    fn taker(&self, path: &[String]) -> Option<usize> {
        let path = format!("::{}", path.join("::")).replace("Self", &self.own_type);
        let taker = TAKERS
            .iter()
            .find(|(table, name, _)| *table == self.table && path.ends_with(&format!("::{name}")));
        taker.map(|(_, _, after)| *after)
    }

    /// Whether the function of this name takes a code. Its body only passes that code on.
    fn is_taker(&self, name: &syn::Ident) -> bool {
        self.taker(&[name.to_string()]).is_some()
    }

    fn call(&mut self, path: &[String], arguments: &Arguments) {
        if let Some(code) = self.taker(path).and_then(|after| arguments.iter().nth_back(after)) {
            self.add(code);
        }
    }

    /// Finds calls among the tokens of a macro, whose body need not parse.
    fn tokens(&mut self, tokens: TokenStream) {
        let mut path: Vec<String> = Vec::new();
        for token in tokens {
            match token {
                TokenTree::Ident(name) => path.push(name.to_string()),
                TokenTree::Punct(punct) if punct.as_char() == ':' => {}
                TokenTree::Group(group) => {
                    if self.taker(&path).is_some()
                        && let Ok(arguments) = Arguments::parse_terminated.parse2(group.stream())
                    {
                        self.call(&path, &arguments);
                    }
                    path.clear();
                    self.tokens(group.stream());
                }
                _ => path.clear(),
            }
        }
    }
}

fn names(path: &syn::Path) -> Vec<String> {
    path.segments.iter().map(|segment| segment.ident.to_string()).collect()
}

impl<'ast> Visit<'ast> for Finder {
    fn visit_item_const(&mut self, item: &'ast syn::ItemConst) {
        self.remember(&item.ident, &item.expr, None);
    }

    fn visit_item_impl(&mut self, item: &'ast syn::ItemImpl) {
        if let syn::Type::Path(own) = &*item.self_ty {
            self.own_type = names(&own.path).join("::");
        }
        visit::visit_item_impl(self, item);
    }

    fn visit_item_fn(&mut self, function: &'ast syn::ItemFn) {
        if !self.is_taker(&function.sig.ident) {
            visit::visit_item_fn(self, function);
        }
    }

    fn visit_impl_item_fn(&mut self, function: &'ast syn::ImplItemFn) {
        let name = &function.sig.ident;
        let is_rejection = self.own_type.ends_with("Rejection") || self.own_type == "Forbidden";
        if *name == "code" && is_rejection {
            let values = self.values_of_block(&function.block, None);
            self.found.push((name.span().start().line, values));
        } else if !self.is_taker(name) {
            visit::visit_impl_item_fn(self, function);
        }
    }

    /// A new variable or parameter shadows an earlier one of the same name.
    fn visit_pat_ident(&mut self, pattern: &'ast syn::PatIdent) {
        self.known.remove(&pattern.ident.to_string());
    }

    fn visit_local(&mut self, local: &'ast syn::Local) {
        let value = local.init.as_ref().map(|init| &*init.expr);
        if matches!((&local.pat, value), (syn::Pat::Ident(name), Some(Expr::Closure(_))) if self.is_taker(&name.ident))
        {
            return;
        }

        visit::visit_local(self, local);
        match (&local.pat, value) {
            (syn::Pat::Ident(name), Some(value)) => self.remember(&name.ident, value, None),
            (syn::Pat::Tuple(tuple), Some(value)) => {
                for (at, element) in tuple.elems.iter().enumerate() {
                    if let syn::Pat::Ident(name) = element {
                        self.remember(&name.ident, value, Some(at));
                    }
                }
            }
            _ => {}
        }
    }

    fn visit_expr_call(&mut self, call: &'ast syn::ExprCall) {
        if let Expr::Path(function) = &*call.func {
            self.call(&names(&function.path), &call.args);
        }
        visit::visit_expr_call(self, call);
    }

    fn visit_expr_method_call(&mut self, call: &'ast syn::ExprMethodCall) {
        self.call(&[call.method.to_string()], &call.args);
        visit::visit_expr_method_call(self, call);
    }

    fn visit_expr_struct(&mut self, value: &'ast syn::ExprStruct) {
        let is_holder =
            names(&value.path).last().is_some_and(|name| HOLDERS.contains(&name.as_str()));
        let code = value
            .fields
            .iter()
            .find(|field| matches!(&field.member, syn::Member::Named(name) if *name == "code"));
        if is_holder && let Some(code) = code {
            self.add(&code.expr);
        }
        visit::visit_expr_struct(self, value);
    }

    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        self.tokens(call.tokens.clone());
    }
}

/// Reports codes that are unexplained or cannot be determined, and explanations of codes that no
/// longer exist.
fn compare(workspace: &Workspace, meanings: &str) -> Vec<Violation> {
    let tables: toml::Table = meanings.parse().unwrap();
    let mut explained: BTreeSet<(&str, String)> = BTreeSet::new();
    for (table, codes) in &tables {
        explained
            .extend(codes.as_table().unwrap().keys().map(|code| (table.as_str(), code.clone())));
    }

    let mut unused = explained.clone();
    let mut violations = Vec::new();
    for source in workspace.sources.iter().filter(|source| source.file != PASSES_ON) {
        let Some(&(_, table)) =
            TABLES.iter().find(|(directory, _)| source.file.starts_with(*directory))
        else {
            continue;
        };
        let mut finder =
            Finder { table, own_type: String::new(), known: BTreeMap::new(), found: Vec::new() };
        finder.visit_file(&source.product);

        for (line, codes) in finder.found {
            let mut report =
                |what: String| violations.push(Violation::new(&source.file, line, "code", what));
            let Some(codes) = codes else {
                report("this error code cannot be read: write it as a literal, in the call or in a `let` above it".to_owned());
                continue;
            };
            for entry in codes.into_iter().map(|code| (table, code)) {
                unused.remove(&entry);
                if !explained.contains(&entry) {
                    report(format!(
                        "`{}` has no meaning: add one to [{table}] in {MEANINGS}, with what to do",
                        entry.1
                    ));
                }
            }
        }
    }

    for (table, code) in unused {
        violations.push(Violation::new(
            MEANINGS,
            1,
            "code",
            format!("no error has the code `{code}`: remove it from [{table}]"),
        ));
    }
    violations
}

pub fn unexplained(workspace: &Workspace) -> Vec<Violation> {
    let root = std::env::var("CARGO_MANIFEST_DIR").unwrap();
    compare(
        workspace,
        &std::fs::read_to_string(std::path::Path::new(&root).join(MEANINGS)).unwrap(),
    )
}

#[test]
fn planted_code_is_caught_until_it_has_a_meaning() {
    let http = "src/http/src/x.rs";
    let cli = "src/cli/src/x.rs";
    let file = "src/model/pipeline-file/src/x.rs";
    for (table, path, text) in [
        ("api", http, r#"fn f() { Problem::new(GONE, "lost", "detail", "hint"); }"#),
        (
            "api",
            http,
            r#"const C: &str = "lost"; impl Problem { fn f() { Self::new(GONE, C, d, h); } }"#,
        ),
        (
            "api",
            http,
            r#"fn f() { let (s, c) = match e { A => return x, B => { (GONE, "lost") } }; Problem::new(s, c, d, h); }"#,
        ),
        ("api", http, r#"fn f() { Refusal::Rejected { code: "lost".to_owned(), reason }; }"#),
        (
            "api",
            "src/model/records/src/x.rs",
            r#"impl XRejection { fn code(&self) { match self { A => "lost", B(b) => b.code() } } }"#,
        ),
        (
            "command_line",
            cli,
            r#"fn f() { select! { _ = a => return Err(Failure::new(Exit::Failed, "lost", d)) } }"#,
        ),
        (
            "command_line",
            cli,
            r#"fn locally(code: &str) { Failure::new(e, code, d); } fn f() { locally(c, "lost", w); }"#,
        ),
        (
            "pipeline_file",
            file,
            r#"fn f() { set.add(glob); value.report("lost", message, None); }"#,
        ),
    ] {
        assert_eq!(
            found_in(|workspace| compare(workspace, ""), &[(path, text)]),
            ["code@1"],
            "{text}"
        );
        let meanings = format!("[{table}]\nlost = \"The thing is lost.\"");
        assert_eq!(
            found_in(|workspace| compare(workspace, &meanings), &[(path, text)]),
            [""; 0],
            "{text}"
        );
    }
}

#[test]
fn planted_unreadable_code_and_unused_meaning_are_caught() {
    let hidden =
        "fn f() { let code = \"lost\"; }\nfn g(code: &str) { Problem::new(GONE, code, d, h); }";
    let found = found_in(
        |workspace| compare(workspace, "[api]\nlost = \"The thing is lost.\""),
        &[("src/http/src/x.rs", hidden)],
    );
    assert_eq!(found, ["code@1", "code@2"]);
}
