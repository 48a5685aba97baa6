//! Checks that error messages say what failed (`failed to VERB OBJECT`), not what was being done.
//!
//! Only the messages in `#[error]` attributes are checked.

use syn::{spanned::Spanned as _, visit::Visit};

use crate::{
    violation::{Violation, assert_each, sorted},
    workspace::Workspace,
};

/// Words that end in "ing" but are not gerunds.
const NO_GERUNDS: &[&str] =
    &["nothing", "something", "anything", "everything", "string", "during", "missing"];

#[derive(Default)]
struct Texts(Vec<(usize, String)>);

impl Visit<'_> for Texts {
    fn visit_attribute(&mut self, attribute: &syn::Attribute) {
        let syn::Meta::List(list) = &attribute.meta else { return };
        let first = list.tokens.clone().into_iter().next();
        let text = first.and_then(|token| syn::parse2::<syn::LitStr>(token.into()).ok());
        if let (true, Some(text)) = (list.path.is_ident("error"), text) {
            self.0.push((attribute.span().start().line, text.value()));
        }
    }
}

fn is_gerund(word: &str) -> bool {
    word.len() > 4
        && word.ends_with("ing")
        && word.bytes().all(|byte| byte.is_ascii_lowercase())
        && !NO_GERUNDS.contains(&word)
}

pub fn gerunds(workspace: &Workspace) -> Vec<Violation> {
    let mut violations = Vec::new();
    for source in &workspace.sources {
        let mut texts = Texts::default();
        texts.visit_file(&source.product);
        for (line, text) in texts.0 {
            let first = text.split(' ').next().unwrap_or_default();
            if is_gerund(first) {
                let what = format!(
                    "an error begins with `{first}`: write `failed to VERB OBJECT`, the cause and the way out"
                );
                violations.push(Violation::new(&source.file, line, "gerund", what));
            }
        }
    }
    sorted(violations)
}

#[test]
fn planted_texts_that_begin_with_a_gerund_are_caught() {
    let file = "src/raft/src/x.rs";
    assert_each(
        gerunds,
        &[
            (file, "enum E {\n    #[error(\"reading {0}\")]\n    Read(u8),\n}", &["gerund@3"]),
            (file, "#[error(\"waiting for the log\")]\nstruct E;", &["gerund@2"]),
            (
                file,
                "enum E {\n    #[error(\n        \"signaling {}\", .0.display()\n    )]\n    Signal(u8),\n}",
                &["gerund@3"],
            ),
        ],
    );
}

#[test]
fn texts_that_say_what_failed_pass() {
    let file = "src/raft/src/x.rs";
    assert_each(
        gerunds,
        &[
            (
                file,
                "enum E {\n    #[error(\"failed to read {0}\")]\n    Read(u8),\n    #[error(transparent)]\n    Other(F),\n}",
                &[],
            ),
            (
                file,
                "enum E {\n    #[error(\"nothing was received\")]\n    Empty,\n    #[error(\"{0}\")]\n    Text(u8),\n}",
                &[],
            ),
            (file, "#[cfg(test)]\nmod tests {\n    #[error(\"reading\")]\n    struct E;\n}", &[]),
        ],
    );
}
