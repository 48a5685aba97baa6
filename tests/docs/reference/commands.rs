//! Generates the page of commands from clap's command tree and the comments of `Exit`.

use clap::{Arg, Command, CommandFactory as _};
use swell_cli::{Cli, help::GROUPS};

use super::text::{code, documented_lines, link, prose, table};
use crate::repository;

const INTRODUCTION: &str = "\
# Commands

This page lists every command of `swell` with its arguments, grouped by purpose. Every command also
takes the [global options](#global-options), and ends with one of the [exit codes](#exit-codes).";

pub fn page() -> Vec<String> {
    let mut root = Cli::command();
    root.build();
    let index = GROUPS.iter().map(|(title, names)| {
        let links: Vec<String> =
            names.iter().map(|name| link(&code(name), &format!("swell {name}"))).collect();
        vec![link(title, title), links.join(", ")]
    });
    let mut blocks = vec![INTRODUCTION.to_owned(), table(&["Purpose", "Commands"], index)];
    for (title, names) in GROUPS {
        blocks.push(format!("## {title}"));
        for name in *names {
            describe(root.find_subcommand(name).unwrap(), "###", &mut blocks);
        }
    }

    let globals = root.get_arguments().filter(|argument| argument.is_global_set());
    blocks
        .extend(["## Global options".to_owned(), table(&["Option", "Meaning"], globals.map(row))]);
    blocks.extend(["## Exit codes".to_owned(), table(&["Code", "Meaning"], exit_codes())]);
    blocks
}

/// Adds a section for the command, and one for each command below it.
fn describe(command: &Command, level: &str, blocks: &mut Vec<String>) {
    let about = command.get_long_about().or(command.get_about()).unwrap().to_string();
    blocks.extend([format!("{level} {}", command.get_bin_name().unwrap()), sentence(&about)]);
    let is_own = |argument: &&Arg| {
        !argument.is_global_set() && !argument.is_hide_set() && argument.get_id() != "help"
    };
    let mut arguments: Vec<&Arg> = command.get_arguments().filter(is_own).collect();
    arguments.sort_by_key(|argument| !argument.is_positional());
    if !arguments.is_empty() {
        let usage = command.clone().render_usage().to_string();
        let lines: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
        blocks.push(format!("```text\n{}\n```", lines.join("\n")));
        blocks.push(table(&["Argument", "Meaning"], arguments.into_iter().map(row)));
    }

    for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
        describe(below, "####", blocks);
    }
}

fn row(argument: &Arg) -> Vec<String> {
    let help = argument.get_long_help().or(argument.get_help()).unwrap().to_string();
    let mut meaning = sentence(&help);
    let values: Vec<String> =
        argument.get_possible_values().iter().map(|value| code(value.get_name())).collect();
    if !values.is_empty() {
        meaning += &format!(" Values: {}.", values.join(", "));
    }

    let defaults: Vec<String> =
        argument.get_default_values().iter().map(|value| code(value.to_string_lossy())).collect();
    if !defaults.is_empty()
        && argument.get_action().takes_values()
        && !argument.is_hide_default_value_set()
    {
        meaning += &format!(" Default: {}.", defaults.join(", "));
    }

    if let Some(variable) = argument.get_env() {
        meaning += &format!(" Variable: `{}`.", variable.to_string_lossy());
    }
    let short = match argument.get_short() {
        Some(short) if argument.get_long().is_some() => Some(format!("-{short}, ")),
        _ => None,
    };
    vec![format!("`{}{argument}`", short.unwrap_or_default()), meaning]
}

/// Ends a help text with a period. A final `[default: …]` becomes a sentence of its own.
fn sentence(help: &str) -> String {
    match help.strip_suffix(']').and_then(|text| text.rsplit_once(" [default")) {
        Some((text, default)) => prose(&format!("{text}. Default{default}.")),
        None => prose(&format!("{}.", help.trim_end_matches('.'))),
    }
}

fn exit_codes() -> Vec<Vec<String>> {
    let source = repository::read("src/cli/src/failure.rs");
    let (_, rest) = source.split_once("pub enum Exit {\n").unwrap();
    let (variants, _) = rest.split_once("\n}").unwrap();
    let mut rows = Vec::new();
    for (line, meaning) in documented_lines(variants) {
        assert!(
            !meaning.is_empty(),
            "give `{line}` of `Exit` a doc comment that says what the exit code means"
        );
        let (_, number) = line.split_once(" = ").unwrap();
        rows.push(vec![number.trim_end_matches(',').to_owned(), meaning]);
    }
    rows
}
