//! `cargo xtask mutants`: faults planted in the rules, one by one, and which of them no test notices. `.cargo/mutants.toml` says what is
//! left out, and why.

use std::{
    collections::HashMap,
    env, fs,
    io::ErrorKind,
    os::unix::process::ExitStatusExt as _,
    path::Path,
    process::{Command, Output},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};

use crate::{steps, tools};

/// The command of xtask through which cargo runs the tests of a mutant.
pub const RUNNER: &str = "test-mutant";

/// A test that takes longer keeps its place when it notices a mutant: trying it first would cost more than it saves.
const QUICK: Duration = Duration::from_millis(100);

const SIGKILL: i32 = 9;

/// Beyond its limit rustc merges units of code generation by size, so that a mutant which removes code makes it compile many of them again.
const UNMERGED_UNITS: &str = "profile.dev.package.swell-model.codegen-units=9999";

/// Runs cargo-mutants on the rules, on a copy of the checkout; further arguments are its own.
pub fn run(arguments: &[&str]) -> Result<()> {
    let has_jobs = arguments.iter().any(|argument| argument.starts_with("-j") || argument.starts_with("--jobs"));
    ensure!(!has_jobs, "jobs would run each other's mutants: run several `--shard`s, each with its own CARGO_TARGET_DIR");
    tools::install(&[&tools::MUTANTS])?;
    // Apart from the other builds: every mutant rebuilds the rules from another path.
    let target = steps::target_dir()?.join("mutants");
    fs::create_dir_all(&target).with_context(|| format!("failed to create {}", target.display()))?;
    // Another build may replace this program during the run.
    let runner = target.join("xtask");
    fs::copy(env::current_exe()?, &runner).with_context(|| format!("failed to write {}", runner.display()))?;
    let settings = [&format!("target.'cfg(all())'.runner=[{runner:?}, {RUNNER:?}]"), UNMERGED_UNITS, "profile.dev.debug=false"];
    let mut command = steps::cargo("mutants --package swell-model --features testing --output")?;
    command.arg(&target).args(settings.map(|setting| format!("--cargo-arg=--config={setting}"))).args(arguments);
    command.env("CARGO_TARGET_DIR", &target);
    command.envs([("CARGO_INCREMENTAL", "1"), ("RUST_BACKTRACE", "0"), ("PROPTEST_MAX_SHRINK_ITERS", "0")]);
    steps::run(&mut command)
}

/// Fails only where a test of `program` does, since cargo-mutants takes any failure for a mutant that was caught.
pub fn test(program: &Path) -> Result<()> {
    match first_failure(program) {
        Ok(Some(failure)) => bail!("noticed by {failure}"),
        Ok(None) => {}
        Err(error) => eprintln!("failed to run the tests, so the mutant counts as missed: {error:#}"),
    }
    Ok(())
}

/// Runs tests until one fails, and describes it. Neighboring mutants mostly fail the same tests, so those that failed last run first, and
/// then the quickest. The order is kept in a file beside the program.
fn first_failure(program: &Path) -> Result<Option<String>> {
    let file = program.with_extension("order");
    let known = match fs::read_to_string(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.with_context(|| format!("failed to read {}", file.display()))?,
    };
    let keep = |tests: &[&str]| fs::write(&file, tests.join("\n")).with_context(|| format!("failed to write {}", file.display()));
    let listed = String::from_utf8(output(program, &["--list"])?.stdout)?;
    let mut tests = in_order(&listed, &known);
    ensure!(!tests.is_empty(), "{} lists no tests", program.display());
    let mut passed = Vec::new();
    for (place, test) in tests.clone().into_iter().enumerate() {
        let began = Instant::now();
        let ended = output(program, &["--exact", test])?;
        ensure!(ended.status.signal() != Some(SIGKILL), "{test} was killed");
        if !ended.status.success() {
            if began.elapsed() < QUICK {
                tests[..=place].rotate_right(1);
                keep(&tests)?;
            }
            let printed = [ended.stdout, ended.stderr].concat();
            return Ok(Some(format!("{test} ({})\n{}", ended.status, String::from_utf8_lossy(&printed))));
        }
        passed.push((began.elapsed(), test));
    }
    passed.sort_unstable();
    keep(&Vec::from_iter(passed.into_iter().map(|(_, test)| test)))?;
    Ok(None)
}

fn output(program: &Path, arguments: &[&str]) -> Result<Output> {
    Command::new(program).args(arguments).output().with_context(|| format!("failed to start {}", program.display()))
}

/// The tests that a program `listed`: new ones, then the others in the order of the lines of `known`.
fn in_order<'l>(listed: &'l str, known: &str) -> Vec<&'l str> {
    let places: HashMap<&str, usize> = known.lines().zip(0..).collect();
    let mut tests: Vec<&str> = listed.lines().filter_map(|line| line.strip_suffix(": test")).collect();
    tests.sort_by_cached_key(|test| places.get(test).copied());
    tests
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_of_an_earlier_run_neither_drops_a_test_nor_adds_one() {
        assert_eq!(in_order("a: test\nb: test\nnew: test\n\n3 tests, 0 benchmarks\n", "b\ngone\na"), ["new", "b", "a"]);
    }
}
