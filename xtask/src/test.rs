//! Runs the lints and tests, cheapest first: the quick tier, or parts of the full tier.

use std::{env, ffi::OsString, fs, path, process::Command};

use anyhow::{Context as _, Result, ensure};

use crate::{
    Usage, buildah, conda,
    parts::{PARTS, Part, Work},
    product::{self, RocksDbBuilds, SELECTION},
    setup, simulate,
    skips::{self, Skipped},
    steps::{self, Steps},
    times, tools, ui, upgrade, vm,
};

/// Runs exactly the tests that a filter selects, in which `default()` is the quick tier.
const NEXTEST_RUN: &str = "nextest run --profile default --ignore-default-filter";

/// The variable that names the directory of recorded data, which is not part of the repository.
const TESTDATA: &str = "GROUNDSWELL_TESTDATA";

/// How much is tested. `.config/nextest.toml` says which tests belong to each tier.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Tier {
    /// The tier that CI runs.
    Quick,
    /// Every test, and the package in a virtual machine.
    Full,
}

/// Installs the packages and tools that `tier` needs.
pub fn set_up(tier: Tier) -> Result<()> {
    setup::run(if tier == Tier::Full { setup::Purpose::FullTest } else { setup::Purpose::Test })?;
    if tier == Tier::Full {
        buildah::install()?;
        conda::PROGRAMS.iter().try_for_each(conda::Program::install)?;
    }
    ui::install()?;
    tools::install(tools::OF_TESTS)
}

/// Runs `parts` in order. A part stops at its first step that fails, and the next part still runs.
pub fn run(parts: &[Part]) -> Result<()> {
    println!("target directory: {}", steps::target_dir()?.display());
    let mut outcomes = Vec::new();
    let mut failed = Vec::new();
    for part in parts {
        println!("\n==== part {}", part.name);
        let mut steps = Steps::default();
        let outcome = match run_part(part, &mut steps) {
            Ok(()) => "passed",
            Err(error) if error.is::<Usage>() => return Err(error),
            Err(error) => {
                failed.push(format!("part `{}`: {error:#}", part.name));
                "FAILED"
            }
        };
        outcomes.push(format!("{} {outcome}: {}", part.name, steps.summary()));
    }

    println!("\n{}", outcomes.join("\n"));
    print_what_was_left_out(parts);
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    Ok(())
}

fn run_part(part: &Part, steps: &mut Steps) -> Result<()> {
    let tier = if part.work == Work::Quick { Tier::Quick } else { Tier::Full };
    let rocksdb = RocksDbBuilds::watch();
    if part.work != Work::Simulation {
        steps.step("set-up", || set_up(tier))?;
    }

    match part.work {
        Work::Quick => {
            lint(steps)?;
            steps.step("build", || build_tests(part, &rocksdb))?;
            if let Some(folder) = recorded_data() {
                steps.step("tests with recorded data", || test_with_recorded_data(folder))?;
            }
            // The tests run last, so that the test runner's summary is near the end of the output.
            steps.step("tests", || run_tests(part, &mut nextest(part)?))
        }
        Work::System(_) => {
            steps.step("build", || build_tests(part, &rocksdb))?;
            steps.step("tests", || run_tests(part, &mut nextest(part)?))
        }
        Work::Upgrade => {
            steps.step("previous version", || upgrade::previous_program().map(drop))?;
            steps.step("build", || build_tests(part, &rocksdb))?;
            let previous = upgrade::previous_program()?;
            steps.step("tests", || run_tests(part, nextest(part)?.env(upgrade::VARIABLE, previous)))
        }
        Work::VirtualMachine => {
            steps.step("build", || product::build_for_tests().map(drop))?;
            steps.step("the package in a virtual machine", vm::run_as_test)
        }
        Work::Simulation => {
            steps.step("histories", || simulate::run(&simulate::Options::parse(&[])?))
        }
        Work::Rest => {
            steps.step("build", || build_tests(part, &rocksdb))?;
            // This runs rustdoc on every crate, and our doc comments rarely have an example in
            // Rust.
            steps.step("examples in documentation", || {
                steps::run(&mut steps::cargo_without_ccache(&format!("test {SELECTION} --doc"))?)
            })?;
            steps.step("tests", || run_tests(part, &mut nextest(part)?))
        }
    }
}

fn lint(steps: &mut Steps) -> Result<()> {
    steps.step("format", || cargo("fmt --all --check"))?;
    steps.step("spelling", || steps::run(&mut tools::TYPOS.command()?))?;
    steps.step("dependencies", deny)?;
    steps.step("types and format of the dashboard", ui::check)?;
    steps.step("clippy", || cargo(&format!("clippy {SELECTION} --all-targets -- -D warnings")))
}

/// Builds the program and the tests in a separate step, so that ccache serves this compilation but
/// not the compilers that the tests start. With one command for both, the crates' tests compile
/// while the last crates of the program would leave cores idle.
fn build_tests(part: &Part, rocksdb: &RocksDbBuilds) -> Result<()> {
    cargo(&format!("nextest run {SELECTION} {} --no-run", part.targets()))?;
    product::expect_planted_bugs()?;
    rocksdb.expect_at_most_one()
}

/// A command that runs the tests of `part` that this machine can run.
fn nextest(part: &Part) -> Result<Command> {
    let skipped = skips::of_this_machine();
    let left_out: String = skipped.iter().map(|tests| format!(" - ({})", tests.filter)).collect();
    let line = format!("{NEXTEST_RUN} {SELECTION} {} --no-fail-fast", part.targets());
    let mut command = steps::cargo_without_ccache(&line)?;
    command.args(["-E", &format!("({}){left_out}", part.filter())]);
    for program in &conda::PROGRAMS {
        command.envs(program.find().map(|path| (program.variable, path)));
    }
    Ok(command)
}

/// Runs the tests, and reports their times whether or not they pass.
fn run_tests(part: &Part, nextest: &mut Command) -> Result<()> {
    times::forget_last_run()?;
    let tested = steps::run(nextest);
    let reported = times::report(part.name);
    tested.and(reported)
}

fn recorded_data() -> Option<OsString> {
    env::var_os(TESTDATA).filter(|folder| !folder.is_empty())
}

fn test_with_recorded_data(folder: OsString) -> Result<()> {
    let line = format!("{NEXTEST_RUN} {SELECTION} --run-ignored only -E test(::corpus_)");
    steps::run(steps::cargo_without_ccache(&line)?.env(TESTDATA, path::absolute(folder)?))
}

fn print_what_was_left_out(parts: &[Part]) {
    if recorded_data().is_none() && parts.iter().any(|part| part.work == Work::Quick) {
        println!("The tests with recorded data were skipped, because {TESTDATA} is not set.");
    }
    for Skipped { need, .. } in skips::of_this_machine() {
        println!("The tests that need {need} were skipped.");
    }
    if parts.len() < PARTS.len() {
        println!("The other parts were left out. `cargo xtask test --full` runs them all.");
    }
}

fn cargo(line: &str) -> Result<()> {
    steps::run(&mut steps::cargo(line)?)
}

/// Checks licenses, bans and sources. Also checks advisories if a copy of their database is
/// provided.
fn deny() -> Result<()> {
    cargo("deny --locked check licenses bans sources")?;
    let Some(database) = env::var_os("GROUNDSWELL_ADVISORY_DB") else {
        println!(
            "   advisories are not checked: GROUNDSWELL_ADVISORY_DB names no copy of the RustSec database"
        );
        return Ok(());
    };
    let database = database.to_str().context("GROUNDSWELL_ADVISORY_DB is not UTF-8")?;

    // Only a configuration file can set the database's path. Appending the key works because
    // `[advisories]` is the last table in our file.
    let rules =
        fs::read_to_string(steps::root().join("deny.toml")).context("cannot read deny.toml")?;
    let path = steps::target_dir()?.join("deny-advisories.toml");
    fs::write(&path, format!("{rules}\ndb-path = {database:?}\n"))
        .with_context(|| format!("cannot write {}", path.display()))?;
    steps::run(
        steps::cargo("deny --locked --offline --config")?.arg(&path).args(["check", "advisories"]),
    )
}

/// Downloads the RustSec database, and checks the dependencies against it.
pub fn advisories() -> Result<()> {
    tools::install(&[&tools::DENY])?;
    cargo("deny --locked check advisories")
}
