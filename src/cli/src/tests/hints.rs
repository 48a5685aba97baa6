//! Checks every command line that appears in back quotes in the source or the documents: its
//! subcommands and flags must exist.
//!
//! Words in capitals, braces or brackets are placeholders for values.

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::CommandFactory as _;

use crate::Cli;

/// The paths that are searched for command lines, relative to the repository.
const PLACES: &[&str] =
    &["src", "xtask/src", "docs", "config", "examples", "README.md", "CONTRIBUTING.md"];

/// Names that examples use.
const EXAMPLES: &[&str] =
    &["production", "staging", "shop", "shop+db", "db", "hello", "payments", "default", "owner"];

/// Internal commands that only the program itself runs. They are not in the command tree.
const INTERNAL: &[&str] = &["shim", "peer-port"];

fn whole_tree() -> clap::Command {
    let mut tree = Cli::command();
    tree.build();
    tree
}

/// Explains why a command line is invalid. Returns `None` if it is a valid command line or a prefix
/// of one.
fn fault(tree: &clap::Command, line: &str) -> Option<String> {
    let mut at = tree;
    let mut values = 0;
    let mut words = line.split_whitespace().skip(1).peekable();
    if words.peek().is_some_and(|first| INTERNAL.contains(first)) {
        return None;
    }

    while let Some(word) = words.next() {
        if ["|", "…", "\\", "--"].contains(&word) {
            return None;
        }
        if word.starts_with('-') {
            let Some(flag) = flag(at, word) else {
                return Some(format!("`{}` has no flag {word}", at.get_name()));
            };
            if flag.get_action().takes_values()
                && words.peek().is_some_and(|next| !next.starts_with('-'))
            {
                words.next();
            }
        } else if let Some(below) = at.find_subcommand(word) {
            at = below;
        } else if at.has_subcommands() {
            return (!is_value(word))
                .then(|| format!("`{}` has no subcommand {word}", at.get_name()));
        } else {
            values += 1;
            if values > at.get_positionals().count() {
                return Some(format!("`{}` takes no value {word}", at.get_name()));
            }
            // `show` after `build` is not a subcommand, so that a pipeline can be named "show".
            if !is_value(word) && (at.get_name(), values, word) != ("build", 1, "show") {
                return Some(format!(
                    "`{}` takes {word} as a value: write a value in capitals",
                    at.get_name()
                ));
            }
        }
    }
    None
}

fn flag<'c>(command: &'c clap::Command, word: &str) -> Option<&'c clap::Arg> {
    let name = word.trim_start_matches('-').split('=').next().unwrap_or_default();
    let is_long = word.starts_with("--");
    command.get_arguments().find(|argument| match is_long {
        true => argument.get_long() == Some(name),
        false => argument.get_short().is_some_and(|short| name.starts_with(short)),
    })
}

/// Whether `word` is a placeholder, or can only be the name of a resource.
fn is_value(word: &str) -> bool {
    word.contains(['{', '[', '<', '@', '.', '/'])
        || word.chars().any(|letter| letter.is_ascii_uppercase() || letter.is_ascii_digit())
        || EXAMPLES.contains(&word)
}

/// The command lines in back quotes, with their line numbers. Lines that are continued with `\`
/// count as one line.
fn command_lines(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut lines = text.lines().enumerate();
    while let Some((number, line)) = lines.next() {
        let mut whole = line.to_owned();
        while let Some(before) = whole.strip_suffix('\\') {
            whole = before.to_owned() + lines.next().map_or("", |(_, next)| next.trim_start());
        }
        let spans = whole.split('`').skip(1).step_by(2).filter(|span| span.starts_with("swell "));
        found.extend(spans.map(|span| (number + 1, span.to_owned())));
    }
    found
}

fn files(place: &Path, found: &mut Vec<PathBuf>) {
    if place.is_dir() {
        fs::read_dir(place).unwrap().for_each(|entry| files(&entry.unwrap().path(), found));
    } else if ["rs", "md", "toml", "service"]
        .iter()
        .any(|extension| place.extension().is_some_and(|found| found == *extension))
    {
        found.push(place.to_owned());
    }
}

#[test]
fn named_command_lines_can_be_typed() {
    let root = Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("../..");
    let mut sources = Vec::new();
    PLACES.iter().for_each(|place| files(&root.join(place), &mut sources));
    let tree = whole_tree();
    let mut count = 0;
    let mut faults = Vec::new();
    for path in sources.iter().filter(|path| !path.ends_with(file!())) {
        for (number, line) in command_lines(&fs::read_to_string(path).unwrap()) {
            count += 1;
            let place = path.strip_prefix(&root).unwrap().display();
            faults.extend(
                fault(&tree, &line).map(|fault| format!("{place}:{number}: `{line}`: {fault}")),
            );
        }
    }
    assert!(count > 100, "only {count} command lines were found");
    assert!(faults.is_empty(), "these cannot be typed:\n{}", faults.join("\n"));
}

#[test]
fn planted_command_lines_that_cannot_be_typed_are_caught() {
    let tree = whole_tree();
    for line in [
        "swell secret put",
        "swell fleet remove {name}",
        "swell build cancel",
        "swell deploy PIPELINE --enviroment NAME",
        "swell cluster status now",
        "swell whoami NAME",
        "swell status -z",
    ] {
        assert!(fault(&tree, line).is_some(), "{line}");
    }

    assert_eq!(
        command_lines("one\n\"run `swell \\\n    secret set`\" and `cargo run`"),
        [(2, "swell secret set".to_owned())]
    );
}

#[test]
fn command_lines_that_can_be_typed_pass() {
    let tree = whole_tree();
    for line in [
        "swell fleet rm {name}",
        "swell fleet rm web-1 --yes",
        "swell abort BUILD",
        "swell deploy {} --release RELEASE",
        "swell logs {id} -f",
        "swell {role}",
        "swell --json",
        "swell env create production",
        "swell promote | pause",
        "swell shim DIR",
        "swell … | head",
    ] {
        assert_eq!(fault(&tree, line), None, "{line}");
    }
}
