//! `cargo xtask bench [NAME]`: builds the product as it ships, runs a benchmark against its peer,
//! and writes the benchmark's section of docs/internals/benchmark-tables.md. The peer is the
//! comparable third-party program.
//!
//! `swell-bench NAME` prints JSON lines on standard output: first
//! `{"versions": {PROGRAM: VERSION, …}}`, then one row on each line,
//! `{"bench", "case", "ours", "peer", "ratio", "unit", "goal", "met", "runs", "note"}`. Progress
//! goes to standard error. The `swell` of the same build is in the same directory. Without a name,
//! `swell-bench` lists the benchmarks.

mod report;
mod section;

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, bail, ensure};

use self::{
    report::Report,
    section::{Place, replace},
};
use crate::{setup, steps, ui};

/// Differs from [`crate::product::SELECTION`], because the measured program must contain no test
/// support.
const BUILD: &str = "build --locked --profile release --package groundswell --package swell-bench --package swell-loadgen --bins";

/// The benchmarks that are scripts in `ui/tests`, and print the same lines as `swell-bench`. Each
/// has a name, a script and a description.
const IN_BROWSER: [(&str, &str, &str); 2] = [
    ("teams", "bench-teams.mjs", "a member's Overview with 10,000 people and 500 teams"),
    (
        "ui",
        "bench.mjs",
        "the dashboard with 50,000 targets, 2,000 pipelines and a log of a million lines",
    ),
];

/// The file of results, relative to the checkout.
pub const RESULTS: &str = "docs/internals/benchmark-tables.md";

/// Lists the available benchmarks.
pub fn list() -> Result<()> {
    steps::run(&mut Command::new(build()?))?;
    for (name, _, what) in IN_BROWSER {
        println!("{name:<10} {what}");
    }
    Ok(())
}

/// Runs the benchmark `name`, and writes its rows to the file of results.
pub fn run(name: &str) -> Result<()> {
    let mut command = command(name)?;
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = command.spawn().context("failed to start the benchmark")?;
    let stdout = child.stdout.take().context("the benchmark has no standard output")?;
    let mut report = Report::default();
    let mut wrong = None;
    for line in BufReader::new(stdout).lines() {
        let line = line.context("failed to read what the benchmark prints")?;
        println!("   {line}");
        if let Err(error) = report.read(&line) {
            wrong.get_or_insert(error);
        }
    }
    let status = child.wait().context("failed to wait for swell-bench")?;
    ensure!(status.success(), "benchmark {name} failed ({status}): nothing is written");
    if let Some(error) = wrong {
        return Err(error.context(format!(
            "benchmark {name} does not print what is expected: nothing is written"
        )));
    }
    ensure!(!report.rows.is_empty(), "benchmark {name} measured nothing: nothing is written");
    if let Some(row) = report.rows.iter().find(|row| row.bench != name) {
        bail!("benchmark {name} printed a row of benchmark {}: nothing is written", row.bench);
    }

    let place = Place::here()?;
    println!("\n{}\n{}", place.line(), report.table().text());
    let path = steps::root().join(RESULTS);
    write(&path, name, &section::render(name, &place, &report))?;
    println!("written to {RESULTS}, section `{name}`");
    Ok(())
}

/// Writes a data directory with a history. `arguments` are passed on to `swell-bench`.
pub fn make_history(arguments: &[&str]) -> Result<()> {
    steps::run(Command::new(build()?).arg("make-history").args(arguments))
}

fn command(name: &str) -> Result<Command> {
    let program = build()?;
    if let Some((_, script, _)) = IN_BROWSER.iter().find(|(known, ..)| *known == name) {
        setup::run(setup::Purpose::Test)?;
        return ui::script(script, &program.with_file_name("swell"));
    }
    let mut command = Command::new(program);
    command.arg(name).current_dir(steps::root());
    Ok(command)
}

fn build() -> Result<std::path::PathBuf> {
    setup::run(setup::Purpose::Build)?;
    steps::run(&mut steps::cargo(BUILD)?)?;
    Ok(steps::target_dir()?.join("release/swell-bench"))
}

/// Replaces the section `name` of the file, or appends it.
pub fn write(path: &Path, name: &str, text: &str) -> Result<()> {
    let before = match fs::read_to_string(path) {
        Ok(before) => before,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => section::HEAD.to_owned(),
        Err(error) => {
            return Err(error).with_context(|| format!("failed to read {}", path.display()));
        }
    };
    fs::write(path, replace(&before, name, text))
        .with_context(|| format!("failed to write {}", path.display()))
}
