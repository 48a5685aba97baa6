//! Checks that every path and module named in back quotes exists. This covers
//! docs/internals/architecture.md, docs/internals/testing.md, CONTRIBUTING.md, the decision records
//! and the heads of source files.
//!
//! Only code spans are checked, so prose may mention things that no longer exist.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use crate::{
    modules::Modules,
    violation::{Violation, sorted},
    walk::Walk,
    workspace::{ROOT, Source, Workspace},
};

/// The top-level directories by which a code span is recognized as a path.
const FOLDERS: &[&str] =
    &["src", "tests", "docs", "config", "examples", "xtask", "benches", "loadgen"];

/// The paths of the documents that describe the whole repository.
const DOCUMENTS: &[&str] =
    &["docs/internals/architecture.md", "docs/internals/testing.md", "CONTRIBUTING.md"];

/// The directory of the decision records.
const DECISIONS: &str = "docs/adr";

/// The documents to check, and the paths that they may name.
struct Map {
    /// Files and directories, relative to the repository.
    paths: BTreeSet<String>,
    /// The path and the text of each document.
    documents: Vec<(String, String)>,
}

impl Map {
    fn of_this_repository() -> Self {
        let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR").unwrap());
        let mut map = Self { paths: BTreeSet::new(), documents: Vec::new() };
        let mut folders: Vec<PathBuf> = FOLDERS
            .iter()
            .map(|folder| root.join(folder))
            .filter(|folder| folder.is_dir())
            .collect();
        while let Some(folder) = folders.pop() {
            map.paths.insert(within(&root, &folder));
            for entry in fs::read_dir(&folder).unwrap() {
                let path = entry.unwrap().path();
                let is_output =
                    path.ends_with("node_modules") || path.join("CACHEDIR.TAG").exists();
                if path.is_dir() {
                    folders.extend((!is_output).then_some(path));
                } else {
                    map.paths.insert(within(&root, &path));
                }
            }
        }

        let decisions =
            map.paths.iter().filter(|path| path.starts_with(DECISIONS) && path.ends_with(".md"));
        let named = decisions.cloned().chain(DOCUMENTS.iter().map(|name| (*name).to_owned()));
        let named: Vec<String> = named.filter(|name| root.join(name).is_file()).collect();
        map.documents = named
            .into_iter()
            .map(|name| (name.clone(), fs::read_to_string(root.join(&name)).unwrap()))
            .collect();
        map
    }

    /// Whether a path exists. A component in capitals, such as `NAME.rs`, matches any name.
    fn has(&self, path: &str) -> bool {
        let path = path.trim_end_matches('/');
        if self.paths.contains(path) {
            return true;
        }
        let wanted: Vec<&str> = path.split('/').collect();
        wanted.iter().any(|part| is_wildcard(part))
            && self.paths.iter().any(|path| {
                let parts: Vec<&str> = path.split('/').collect();
                parts.len() == wanted.len()
                    && parts.iter().zip(&wanted).all(|(part, wanted)| matches(part, wanted))
            })
    }
}

fn within(root: &Path, path: &Path) -> String {
    path.strip_prefix(root).unwrap().to_str().unwrap().to_owned()
}

fn stem_and_extension(part: &str) -> (&str, &str) {
    part.split_once('.').unwrap_or((part, ""))
}

fn is_wildcard(part: &str) -> bool {
    let (stem, _) = stem_and_extension(part);
    stem.len() > 1 && stem.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
}

fn matches(part: &str, wanted: &str) -> bool {
    part == wanted
        || (is_wildcard(wanted) && stem_and_extension(part).1 == stem_and_extension(wanted).1)
}

/// Spans in back quotes with the numbers of their lines. Fenced blocks are left out.
fn spans(text: &str) -> Vec<(usize, &str)> {
    let mut found = Vec::new();
    let mut is_fenced = false;
    for (at, line) in text.lines().enumerate() {
        if line.trim_start().trim_start_matches("//!").trim_start().starts_with("```") {
            is_fenced = !is_fenced;
        } else if !is_fenced {
            found.extend(line.split('`').skip(1).step_by(2).map(|span| (at + 1, span)));
        }
    }
    found
}

/// The lines of a file's head.
fn head(source: &Source) -> String {
    source
        .text
        .lines()
        .take_while(|line| line.starts_with("//!"))
        .map(|line| format!("{line}\n"))
        .collect()
}

/// Splits a module path such as `rules::rollout::decide` into its names, ignoring a trailing `()`.
fn module_path(span: &str) -> Option<Vec<String>> {
    let span = span.strip_suffix("()").unwrap_or(span);
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    let names: Vec<String> = span.split("::").map(str::to_owned).collect();
    (names.len() > 1 && names.iter().all(|name| is_name(name))).then_some(names)
}

/// The crates, each with its modules and its files.
struct Crates<'a>(BTreeMap<&'a str, Modules>);

impl<'a> Crates<'a> {
    fn of(workspace: &'a Workspace) -> Self {
        let mut files: BTreeMap<&str, Vec<(&Source, Walk)>> = BTreeMap::new();
        for source in &workspace.sources {
            files.entry(&source.crate_name).or_default().push((source, Walk::of(&source.product)));
        }
        Self(files.into_iter().map(|(name, files)| (name, Modules::of(&files))).collect())
    }

    /// Whether a path resolves to a module or an item. The path must begin with one of our crates
    /// or, in the head of a source file, with `crate`, `self` or `super`. Returns `None` for other
    /// paths.
    fn leads_somewhere(&self, source: Option<&Source>, names: &[String]) -> Option<bool> {
        let first = names[0].strip_prefix("swell_").unwrap_or(&names[0]);
        let of_source =
            source.and_then(|source| Some((source, self.0.get(source.crate_name.as_str())?)));
        match (first, of_source) {
            ("crate" | "self" | "super", Some((source, modules))) => {
                Some(source.is_test || modules.resolve(&source.module, names).is_some())
            }
            (ROOT, _) => None,
            // The model is a directory of crates, so a path must begin with one of its layers.
            ("model", _) => Some(false),
            _ => {
                let modules = self.0.get(first.replace('_', "-").as_str())?;
                let inside = [&["crate".to_owned()], &names[1..]].concat();
                Some(modules.resolve(&[], &inside).is_some())
            }
        }
    }
}

/// Reports the paths and modules that documents and file heads name, but that do not exist.
fn stale(workspace: &Workspace, map: &Map) -> Vec<Violation> {
    let crates = Crates::of(workspace);
    let heads =
        workspace.sources.iter().map(|source| (source.file.as_str(), head(source), Some(source)));
    let documents = map.documents.iter().map(|(file, text)| (file.as_str(), text.clone(), None));
    let mut violations = Vec::new();
    for (file, text, source) in heads.chain(documents) {
        for (line, span) in spans(&text) {
            let span = span.split_once(char::is_whitespace).map_or(span, |(first, _)| first);
            let is_path = span.split_once('/').is_some_and(|(folder, _)| FOLDERS.contains(&folder))
                && !span.contains('…');
            if is_path && !map.has(span) {
                violations.push(Violation::new(
                    file,
                    line,
                    "map",
                    format!("`{span}` does not exist: name the file as it is called now"),
                ));
            }

            let Some(names) = module_path(span) else { continue };
            // The names of crash points begin with a crate's name, too.
            let is_literal = || {
                workspace.sources.iter().any(|source| source.text.contains(&format!("\"{span}\"")))
            };
            if crates.leads_somewhere(source, &names) == Some(false) && !is_literal() {
                let what =
                    format!("`{span}` leads to nothing: name the module that defines it now");
                violations.push(Violation::new(file, line, "map", what));
            }
        }
    }
    sorted(violations)
}

/// The crates of the workspace that the document `map` does not mention.
fn missing(manifest: &str, map: &str) -> Vec<String> {
    let manifest: toml::Table = manifest.parse().unwrap();
    let members =
        manifest["workspace"]["members"].as_array().unwrap().iter().filter_map(toml::Value::as_str);
    members.filter(|member| !map.contains(&format!("`{member}/`"))).map(str::to_owned).collect()
}

#[test]
fn map_names_each_crate_of_the_workspace() {
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR").unwrap());
    let read = |name: &str| fs::read_to_string(root.join(name)).unwrap();
    let missing = missing(&read("Cargo.toml"), &read("docs/internals/architecture.md"));
    assert!(
        missing.is_empty(),
        "say in the table of docs/internals/architecture.md what these are for: {missing:?}"
    );
}

#[test]
fn crate_that_the_map_does_not_name_is_caught() {
    let manifest = "[workspace]\nmembers = [\"benches\", \"src/raft\"]";
    assert_eq!(missing(manifest, "| `src/raft/` | how state is agreed |"), ["benches"]);
}

/// Reports stale names in the documents of this repository and in the file heads of `workspace`.
pub fn stale_names(workspace: &Workspace) -> Vec<Violation> {
    let map = Map::of_this_repository();
    assert!(map.documents.len() > 3 && map.paths.len() > 100, "no document was found");
    stale(workspace, &map)
}

/// The lines at which the rule reports a stale name, in `document` and in the heads of the planted
/// `files`.
#[cfg(test)]
fn stale_lines(document: &str, files: &[(&str, &str)]) -> Vec<usize> {
    let mut paths = BTreeSet::from(["docs/adr".to_owned(), "config/server.toml".to_owned()]);
    for (file, _) in files {
        let parts: Vec<&str> = file.split('/').collect();
        paths.extend((1..=parts.len()).map(|count| parts[..count].join("/")));
    }
    let map = Map {
        paths,
        documents: vec![("docs/internals/architecture.md".to_owned(), document.to_owned())],
    };
    stale(&Workspace::planted(files), &map).iter().map(|violation| violation.line).collect()
}

#[cfg(test)]
const TREE: &[(&str, &str)] = &[
    (
        "src/model/rules/src/lib.rs",
        "//! The rules.\npub mod rollout;\npub use rollout::plan::Plan;",
    ),
    ("src/model/rules/src/rollout/mod.rs", "//! Rollouts.\npub mod plan;"),
    (
        "src/model/rules/src/rollout/plan.rs",
        "//! Plans.\npub struct Plan;\nfn f() { at(\"rules::planned\"); }",
    ),
];

#[test]
fn planted_documents_that_name_what_is_gone_are_caught() {
    let cases = [
        "walks `src/model/rules/rollout/plan.rs`",
        "reads\n`src/model/rules/src/decide.rs`",
        "in `src/http/`",
        "in `config/ROLE.yaml`",
        "asks `rules::plan`",
        "asks `model::rollout`",
        "asks `rules::rollout::decide` and `rules::rollout::plan`",
        "asks `swell_rules::planning::Plan`",
        "asks `rules::rollout::plan::Waves`",
    ];

    for case in cases {
        assert_eq!(stale_lines(case, TREE).len(), 1, "{case}");
    }
    assert_eq!(stale_lines("one\n\n`src/gone.rs` and `rules::gone`", TREE), [3, 3]);

    for head in [
        "//! As `rules::plan` says.",
        "//! See [`super::gone`].",
        "//! Head.\n//! In `src/model/rules/plan.rs`.",
    ] {
        let with_head = [TREE, &[("src/model/rules/src/rollout/apply.rs", head)]].concat();
        assert_eq!(stale_lines("", &with_head).len(), 1, "{head}");
    }
}

#[test]
fn documents_that_name_what_is_there_pass() {
    let document = "
        `src/model/rules/`, `src/model/rules/src/rollout/plan.rs`, `docs/adr/`, `src/model/rules/src/ENTITY/plan.rs`, `config/ROLE.toml`,
        `rules::rollout`, `rules::rollout::plan::Plan`, `rules::Plan::new()`, `swell_rules::rollout::plan`, `cargo nextest run -p x`,
        `std::fmt`, `apply::Check`, `rules::planned`, `swell fleet rm`, `refs/heads/main`
        ```text
        `src/gone.rs`
        ```
    ";

    assert_eq!(stale_lines(document, TREE), [0; 0]);
    let heads = [
        TREE,
        &[(
            "src/model/rules/src/rollout/apply.rs",
            "//! Uses [`super::plan`], `crate::Plan` and `src/model/rules/src/lib.rs`.",
        )],
    ]
    .concat();
    assert_eq!(stale_lines("", &heads), [0; 0]);
}
