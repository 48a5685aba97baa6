//! Checks that each source file begins with a head comment, is short enough to read in one sitting,
//! and has no overlong comment lines. Also reports stray files among the sources.

use crate::{
    violation::{Violation, found_in},
    workspace::Workspace,
};

const LINES_WARN: usize = 700;
const LINES_MAX: usize = 800;

/// The width of code, as in rustfmt.toml. rustfmt does not wrap comments.
const COLUMNS_MAX: usize = 100;

pub fn heads(workspace: &Workspace) -> Vec<Violation> {
    let headless = workspace.sources.iter().filter(|source| !source.text.starts_with("//!"));
    headless
        .map(|source| {
            Violation::new(&source.file, 1, "head", "begin with `//!`: what the file is for")
        })
        .collect()
}

pub fn lengths(workspace: &Workspace) -> Vec<Violation> {
    let mut violations = Vec::new();
    for source in workspace.sources.iter().filter(|source| !source.is_test) {
        let lines = source.text.lines().count();
        if lines > LINES_MAX {
            let what =
                format!("{lines} lines, at most {LINES_MAX}: split it; a file is about one thing");
            violations.push(Violation::new(&source.file, lines, "length", what));
        } else if lines > LINES_WARN {
            println!("warning: {} has {lines} lines; over {LINES_MAX} it fails", source.file);
        }
    }
    violations
}

/// Finds comments that are too wide. Rows of tables cannot be wrapped, so they may be wider.
pub fn wide_comments(workspace: &Workspace) -> Vec<Violation> {
    let mut violations = Vec::new();
    for source in &workspace.sources {
        for (at, line) in source.text.lines().enumerate() {
            let is_prose = line.trim_start().starts_with("//") && !line.ends_with('|');
            if is_prose && line.chars().count() > COLUMNS_MAX {
                let what = format!("wrap this comment at {COLUMNS_MAX} columns");
                violations.push(Violation::new(&source.file, at + 1, "width", what));
            }
        }
    }
    violations
}

pub fn strays(workspace: &Workspace) -> Vec<Violation> {
    let strays = workspace.strays.iter().filter(|file| file.starts_with("src/"));
    strays
        .map(|file| {
            Violation::new(file, 1, "stray", "is neither source nor data of a test: delete it")
        })
        .collect()
}

#[test]
fn planted_wide_comment_is_caught() {
    let text = format!("//! {}\n//! {}\n", "a".repeat(96), "a".repeat(97));
    assert_eq!(found_in(wide_comments, &[("src/raft/src/x.rs", &text)]), ["width@2"]);
}

#[test]
fn planted_leftover_of_an_editor_is_caught() {
    let files = [
        ("src/raft/src/log.rs.orig", ""),
        ("src/raft/src/golden.txt", ""),
        ("benches/peers/run.sh", ""),
    ];
    assert_eq!(found_in(strays, &files), ["stray@1"]);
}

#[test]
fn planted_files_without_head_or_too_long_are_caught() {
    assert_eq!(found_in(heads, &[("src/raft/src/x.rs", "use std::fmt;\n")]), ["head@1"]);
    assert_eq!(
        found_in(heads, &[("src/raft/tests/x.rs", "/// No head.\nfn f() {}\n")]),
        ["head@1"]
    );
    let long = format!("//! A file.\n{}", "// line\n".repeat(LINES_MAX));
    assert_eq!(
        found_in(lengths, &[("src/raft/src/x.rs", &long)]),
        [format!("length@{}", LINES_MAX + 1)]
    );
}

#[test]
fn short_files_and_long_tests_pass() {
    let long = "//! Tests.\n".repeat(LINES_MAX);
    let log = ("src/raft/src/log.rs", "//! The log.\n#[cfg(test)]\nmod tests;\n");
    assert_eq!(
        found_in(lengths, &[log, ("src/raft/src/log/tests.rs", &long[..long.len() - 11])]),
        [""; 0]
    );
    assert_eq!(found_in(lengths, &[log, ("src/raft/src/log/tests.rs", &long.repeat(2))]), [""; 0]);
    assert_eq!(
        found_in(lengths, &[("src/raft/src/log/tests.rs", &long.repeat(2))]),
        [format!("length@{}", 2 * LINES_MAX)]
    );
    assert_eq!(found_in(heads, &[log]), [""; 0]);
}
