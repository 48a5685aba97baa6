//! `cargo xtask chaos`: runs the long forms of the system's fault tests, and prints a table of the
//! injected faults. The faults themselves are defined in the tests.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{
    Usage,
    product::SELECTION,
    setup, steps,
    table::{Align, Table},
    tools,
};

/// What the command line asked for.
#[derive(Debug, PartialEq)]
pub struct Options {
    /// The first seed.
    pub seed: u64,
    /// How many versions are pushed while processes are killed.
    pub seeds: u64,
    /// The number of moments during a switch of releases at which the server is killed.
    pub moments: u64,
    /// The seconds for which the server stays down.
    pub away_secs: u64,
}

const USAGE: &str = "chaos takes [--seed N] [--seeds N] [--moments N] [--away 2m]";

impl Options {
    /// Parses the options. If only `--seeds` or only `--moments` is given, the other kind of test
    /// is skipped.
    pub fn parse(arguments: &[&str]) -> Result<Self> {
        let mut seed = 1;
        let mut seeds = None;
        let mut moments = None;
        let mut away_secs = 120;
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            let mut value = |read: fn(&str) -> Option<u64>| {
                let value = arguments.next().and_then(|text| read(text)).filter(|value| *value > 0);
                value.with_context(|| Usage(format!("`{argument}` needs a value above 0; {USAGE}")))
            };
            match *argument {
                "--seed" => seed = value(number)?,
                "--seeds" => seeds = Some(value(number)?),
                "--moments" => moments = Some(value(number)?),
                "--away" => away_secs = value(seconds)?,
                other => return Err(Usage(format!("`{other}` is unknown: {USAGE}")).into()),
            }
        }

        let (seeds, moments) = match (seeds, moments) {
            (None, None) => (50, 50),
            (seeds, moments) => (seeds.unwrap_or(0), moments.unwrap_or(0)),
        };
        Ok(Self { seed, seeds, moments, away_secs })
    }
}

fn number(text: &str) -> Option<u64> {
    text.parse().ok()
}

/// Parses `90s`, `2m`, or a plain number of seconds.
fn seconds(text: &str) -> Option<u64> {
    match text.strip_suffix('m') {
        Some(minutes) => number(minutes)?.checked_mul(60),
        None => number(text.strip_suffix('s').unwrap_or(text)),
    }
}

/// Runs the tests that `options` ask for.
pub fn run(options: &Options) -> Result<()> {
    let chosen =
        [(options.seeds, "test(/^chaos::/)"), (options.moments, "test(/^switch_outage::/)")];
    let tests: Vec<&str> =
        chosen.iter().filter(|(count, _)| *count > 0).map(|(_, test)| *test).collect();
    let values = [
        ("SEED", options.seed),
        ("SEEDS", options.seeds),
        ("MOMENTS", options.moments),
        ("AWAY_S", options.away_secs),
    ];
    run_counted(&tests, &values)
}

/// Runs `tests` with `values` as environment variables. Shows the injected faults whether or not
/// the tests pass.
pub fn run_counted(tests: &[&str], values: &[(&str, u64)]) -> Result<()> {
    setup::run(setup::Purpose::Test)?;
    tools::install(&[&tools::NEXTEST])?;
    let ledger = steps::target_dir()?.join("faults.jsonl");
    if let Err(error) = fs::remove_file(&ledger) {
        ensure!(
            error.kind() == std::io::ErrorKind::NotFound,
            "cannot remove {}: {error}",
            ledger.display()
        );
    }

    let line =
        format!("nextest run {SELECTION} --profile long --test system --no-capture --no-fail-fast");
    let mut command = steps::cargo_without_ccache(&line)?;
    command.args(["-E", &tests.join(" | ")]).env("FAULTS_LEDGER", &ledger);

    let ran =
        steps::run(command.envs(values.iter().map(|(name, value)| (name, value.to_string()))));
    let summed = sum(&fs::read_to_string(&ledger).unwrap_or_default())?;
    print!("\n{}", shown(&summed).text());
    ran?;
    check(&summed, tests.len(), &ledger)
}

/// The sum of the ledger lines that the tests wrote, one line each.
#[derive(Debug, Default, PartialEq)]
struct Summed {
    lines: usize,
    injected: BTreeMap<String, u64>,
    endings: BTreeMap<String, u64>,
    requests: u64,
    failed: u64,
}

fn sum(ledger: &str) -> Result<Summed> {
    let mut summed = Summed::default();
    for line in ledger.lines() {
        let line: Value =
            serde_json::from_str(line).context("a test kept a ledger that is not JSON")?;
        summed.lines += 1;
        for (name, counts) in [("injected", &mut summed.injected), ("endings", &mut summed.endings)]
        {
            for (kind, times) in line[name].as_object().into_iter().flatten() {
                *counts.entry(kind.clone()).or_default() += times.as_u64().unwrap_or_default();
            }
        }
        summed.requests += line["requests"].as_u64().unwrap_or_default();
        summed.failed += line["failed"].as_u64().unwrap_or_default();
    }
    Ok(summed)
}

fn shown(summed: &Summed) -> Table {
    let mut table = Table::new(&[("WHAT", Align::Left), ("TIMES", Align::Right)]);
    let mut row = |what: String, times: u64| table.push(vec![what, times.to_string()]);
    for (kind, times) in &summed.injected {
        row(kind.clone(), *times);
    }
    for (ending, times) in &summed.endings {
        row(format!("rollout {ending}"), *times);
    }
    row("request sent".to_owned(), summed.requests);
    row("request failed".to_owned(), summed.failed);
    table
}

/// Fails if a test wrote no ledger line, or if a kind of fault was never injected. A pass proves
/// nothing about a fault that did not happen.
fn check(summed: &Summed, tests: usize, ledger: &Path) -> Result<()> {
    ensure!(
        summed.lines == tests,
        "{} tests ran, and {} wrote to {}",
        tests,
        summed.lines,
        ledger.display()
    );

    let missing: Vec<&str> = summed
        .injected
        .iter()
        .filter(|(_, times)| **times == 0)
        .map(|(kind, _)| kind.as_str())
        .collect();
    ensure!(
        missing.is_empty() && !summed.injected.is_empty(),
        "never injected: {}",
        missing.join(", ")
    );
    ensure!(
        summed.requests > 0 && summed.failed == 0,
        "{} of {} requests failed",
        summed.failed,
        summed.requests
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{Options, check, shown, sum};

    #[test]
    fn chaos_options_choose_seeds_moments_or_both() {
        let options = |seed, seeds, moments, away_secs| Options { seed, seeds, moments, away_secs };
        assert_eq!(Options::parse(&[]).unwrap(), options(1, 50, 50, 120));
        assert_eq!(
            Options::parse(&["--seeds", "7", "--seed", "3"]).unwrap(),
            options(3, 7, 0, 120)
        );
        assert_eq!(
            Options::parse(&["--moments", "5", "--away", "90s"]).unwrap(),
            options(1, 0, 5, 90)
        );
        assert_eq!(Options::parse(&["--away", "2m"]).unwrap(), options(1, 50, 50, 120));

        for wrong in [&["--seeds"][..], &["--seeds", "0"], &["--away", "x"], &["--fast"]] {
            let error = Options::parse(wrong).unwrap_err();
            assert!(
                error.is::<crate::Usage>() || error.downcast_ref::<crate::Usage>().is_some(),
                "{wrong:?}: {error:#}"
            );
        }
    }

    #[test]
    fn chaos_ledgers_are_summed_and_missing_faults_fail() {
        let line =
            r#"{"injected":{"killed server":2},"endings":{"deployed":5},"requests":10,"failed":0}"#;
        let both = sum(&format!("{line}\n{line}\n")).unwrap();
        let table = "WHAT              TIMES\nkilled server         4\nrollout deployed     10\nrequest sent         20\nrequest failed        0\n";
        assert_eq!(shown(&both).text(), table);

        let ledger = Path::new("ledger");
        check(&both, 2, ledger).unwrap();
        assert!(check(&both, 3, ledger).is_err());
        for wrong in [
            line.replace(":2}", ":0}"),
            line.replace("\"failed\":0", "\"failed\":1"),
            line.replace(":10", ":0"),
        ] {
            assert!(check(&sum(&wrong).unwrap(), 1, ledger).is_err(), "{wrong}");
        }
    }
}
