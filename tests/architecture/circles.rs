//! Checks that the top-level modules of a crate do not import each other in a circle. Modules in a
//! circle can only be understood together.
//!
//! Every path in product code counts as an import, in a `use` or elsewhere. A name that `lib.rs`
//! re-exports counts as imported from the module that defines it.
//!
//! Most subjects of `rules` are mere folders. Each module in them counts as a top-level module
//! (ADR 97).

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    circles_known::{Circle, KNOWN},
    modules::{Modules, Target},
    violation::{Violation, sorted},
    walk::{Form, Mention, Walk},
    workspace::{Source, Workspace},
};

const LIST: &str = "tests/architecture/circles_known.rs";

/// The module name for the items that `lib.rs` or `main.rs` defines.
const CRATE_ROOT: &str = "crate";

/// The subjects of `rules` that only hold modules.
const FOLDERS_OF_RULES: &[&str] = &[
    "artifact",
    "authentication",
    "authorization",
    "control_plane",
    "monitoring",
    "network",
    "source",
    "workload",
];

/// Maps each top-level module to those that it imports, with the file and line of one import.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, (&'a str, usize)>>;

pub fn circles(workspace: &Workspace) -> Vec<Violation> {
    circles_but(workspace, KNOWN)
}

/// Reports the circles that are not `known`, and the known ones that are not exactly as listed.
fn circles_but(workspace: &Workspace, known: &[Circle]) -> Vec<Violation> {
    let mut crates: BTreeMap<&str, Vec<(&Source, Walk)>> = BTreeMap::new();
    for source in workspace.sources.iter().filter(|source| source.is_in_src() && !source.is_test) {
        crates.entry(&source.crate_name).or_default().push((source, Walk::of(&source.product)));
    }

    let mut violations = Vec::new();
    let mut unmatched = Vec::from_iter(known);
    for (crate_name, files) in &crates {
        let graph = graph_of(files);
        for circle in circles_in(&graph) {
            let listed = unmatched.iter().position(|known| {
                known.crate_name == *crate_name
                    && BTreeSet::from_iter(known.modules.iter().copied()) == circle
                    && !known.reason.is_empty()
            });
            match listed {
                Some(at) => _ = unmatched.remove(at),
                None => violations.push(describe(crate_name, &graph, &circle)),
            }
        }
    }

    for Circle { crate_name, modules, .. } in unmatched {
        let what = format!(
            "the entry {modules:?} of `{crate_name}` matches no circle, or lacks its reason: \
             remove the modules that have left the circle"
        );
        violations.push(Violation::new(LIST, 1, "known circle", what));
    }
    sorted(violations)
}

/// Reports a circle with all imports that it consists of.
fn describe(crate_name: &str, graph: &Graph<'_>, circle: &BTreeSet<&str>) -> Violation {
    let mut what = format!(
        "the modules {:?} of `{crate_name}` import each other: move what they share to a lower \
         module, or pass it in",
        Vec::from_iter(circle)
    );
    let mut places = Vec::new();
    for (from, imports) in graph {
        for (to, (file, line)) in imports {
            if circle.contains(from) && circle.contains(to) {
                what += &format!("\n    {from} → {to} at {file}:{line}");
                places.push((*file, *line));
            }
        }
    }

    let (file, line) = places[0];
    Violation::new(file, line, "circle", what)
}

fn top_level(source: &Source) -> &str {
    module_below_folder(source).first().map_or(CRATE_ROOT, String::as_str)
}

/// The path of a file's module, without the folder of its subject. Empty for `lib.rs`, and for the
/// file that lists a folder's modules.
fn module_below_folder(source: &Source) -> &[String] {
    if source.crate_name == "rules"
        && let [first, below @ ..] = &source.module[..]
        && FOLDERS_OF_RULES.contains(&first.as_str())
    {
        return below;
    }
    &source.module
}

fn graph_of<'a>(files: &[(&'a Source, Walk)]) -> Graph<'a> {
    let modules = Modules::of(files);
    let mut graph = Graph::new();
    for &(source, ref walk) in files {
        let imports = graph.entry(top_level(source)).or_default();
        for mention in &walk.mentions {
            if let Some(to) = imported_module(files, &modules, source, mention) {
                imports.entry(to).or_insert((source.file.as_str(), mention.line));
            }
        }
    }
    graph
}

/// The first other top-level module that a path enters. The rest of the path need not resolve,
/// since a macro may define the item.
fn imported_module<'a>(
    files: &[(&'a Source, Walk)],
    modules: &Modules,
    source: &Source,
    mention: &Mention,
) -> Option<&'a str> {
    let from = top_level(source);
    let is_re_export =
        matches!(mention.form, Form::Import { public: true, .. } | Form::Glob { public: true });
    if is_re_export && from == CRATE_ROOT {
        return None;
    }

    // A variable may have the name of a module.
    let may_name_module = mention.form != Form::Code || mention.names.len() > 1;
    let module = [&source.module[..], &mention.inside].concat();
    for length in 1..=mention.names.len() {
        let file = match modules.resolve(&module, &mention.names[..length])? {
            Target::Item(file) => file,
            Target::Module(file) if module_below_folder(files[file].0).is_empty() => continue,
            Target::Module(file) if may_name_module => file,
            Target::Module(_) => continue,
        };
        let to = top_level(files[file].0);
        if to != from {
            return Some(to);
        }
    }
    None
}

/// The largest sets of modules in which each reaches all others.
fn circles_in<'a>(graph: &Graph<'a>) -> BTreeSet<BTreeSet<&'a str>> {
    let reach: BTreeMap<_, _> =
        graph.keys().map(|module| (*module, reached_from(graph, module))).collect();
    let mut circles = BTreeSet::new();
    for (module, reached) in &reach {
        if reached.contains(module) {
            let reaching_back = reached.iter().filter(|other| reach[**other].contains(module));
            circles.insert(reaching_back.copied().collect());
        }
    }
    circles
}

fn reached_from<'a>(graph: &Graph<'a>, start: &'a str) -> BTreeSet<&'a str> {
    let mut reached = BTreeSet::new();
    let mut pending = vec![start];
    while let Some(module) = pending.pop() {
        for &imported in graph[module].keys() {
            if reached.insert(imported) {
                pending.push(imported);
            }
        }
    }
    reached
}

/// The rules that are broken by a crate with the modules `a`, `b` and `c::deep`.
fn planted([a, b, deep]: [&str; 3], known: &[Circle]) -> Vec<&'static str> {
    let lib = "pub use c::deep::C;\npub struct Options(b::B);\nfn f(a: u8) -> u8 { a }";
    let workspace = Workspace::planted(&[
        ("src/raft/src/lib.rs", lib),
        ("src/raft/src/a.rs", &format!("pub struct A;\n{a}")),
        ("src/raft/src/b.rs", &format!("pub struct B;\n{b}")),
        ("src/raft/src/c/mod.rs", "pub mod deep;\npub struct Parent(deep::C);"),
        ("src/raft/src/c/deep.rs", &format!("pub struct C;\n{deep}")),
    ]);
    assert_eq!(workspace.broken, []);
    circles_but(&workspace, known).iter().map(|violation| violation.rule).collect()
}

const PAIR: [&str; 3] = ["use crate::b::B;", "use crate::a::A;", ""];
const TRIPLE: [&str; 3] = ["use crate::b::B;", "use crate::c::Parent;", "use crate::a::A;"];

#[test]
fn planted_circles_are_caught() {
    for case in [
        PAIR,
        TRIPLE,
        ["use super::b::{self, B as Other};", "fn g() { super::a::A::new(); }", ""],
        ["use crate::b::*;", "fn g() { log!(crate::a::A); }", ""],
        ["pub use crate::b::B;", "use crate::a::DefinedByMacro;", ""],
        ["use crate::C;", "", "fn g(_: super::super::a::A) {}"],
        ["", "use crate::Options;", ""],
    ] {
        assert_eq!(planted(case, &[]), ["circle"], "{case:?}");
    }
}

#[test]
fn imports_in_one_direction_in_tests_and_within_a_module_pass() {
    for case in [
        ["use crate::{b, C, Options};", "use crate::C;", ""],
        ["use crate::b::B;", "#[cfg(test)]\nmod tests { use crate::a::A; }", ""],
        ["", "", "use super::Parent;\nuse crate::Options;"],
    ] {
        assert_eq!(planted(case, &[]), [""; 0], "{case:?}");
    }
}

/// The number of circles in `rules`, where `network::a` imports `rollout`, and that imports
/// `network::b`.
fn circles_through_a_folder(b: &str) -> usize {
    let workspace = Workspace::planted(&[
        ("src/model/rules/src/lib.rs", "pub mod network;\npub mod rollout;"),
        ("src/model/rules/src/network/mod.rs", "pub mod a;\npub mod b;"),
        ("src/model/rules/src/network/a.rs", "use crate::rollout::R;\npub struct A;"),
        ("src/model/rules/src/network/b.rs", &format!("pub struct B;\n{b}")),
        ("src/model/rules/src/rollout.rs", "use crate::network::b::B;\npub struct R;"),
    ]);
    assert_eq!(workspace.broken, []);
    circles_but(&workspace, &[]).len()
}

#[test]
fn modules_in_a_folder_of_the_rules_count_one_by_one() {
    assert_eq!(circles_through_a_folder(""), 0);
    assert_eq!(circles_through_a_folder("use super::a::A;"), 1);
    assert_eq!(circles_through_a_folder("use crate::rollout::R;"), 1);
}

#[test]
fn known_circle_passes_only_while_it_is_exactly_as_listed() {
    let known = |modules, reason| [Circle { crate_name: "raft", modules, reason }];
    let pair: &[&str] = &["b", "a"];
    assert_eq!(planted(PAIR, &known(pair, "why")), [""; 0]);
    assert_eq!(planted(["", "", ""], &known(pair, "why")), ["known circle"]);

    let both = ["circle", "known circle"];
    assert_eq!(planted(TRIPLE, &known(pair, "why")), both);
    assert_eq!(planted(PAIR, &known(&["a", "b", "c"], "why")), both);
    assert_eq!(planted(PAIR, &known(pair, "")), both);
}
