//! The development commands, which `cargo xtask help` lists.
//!
//! This crate is the first thing that a fresh clone compiles, so it stays tiny. It uses only the
//! standard library, anyhow and serde_json, and must not depend on the product's crates.

mod bench;
mod buildah;
mod chaos;
mod conda;
mod demo;
mod dist;
mod fuzz_api;
mod install;
mod judge;
mod mutants;
mod parts;
mod product;
mod setup;
mod simulate;
mod skips;
mod steps;
mod table;
mod test;
mod times;
mod tools;
mod torture;
mod ui;
mod upgrade;
mod vm;
mod zoo;

use std::process::ExitCode;

const USAGE: &str = "\
Usage: cargo xtask COMMAND

Try and install:
  demo [--port N] [--keep]    Start a local cluster, deploy a push, and roll back a bad release
  install [--to DIR]          Build an unoptimized swell and copy it to ~/.cargo/bin
  dist [--key FILE] [--binary FILE] [--out DIR]
                              Build an optimized swell, and make the signed bundle and the Debian package

Test:
  setup [--full]              Install the tools that building and testing need
  test                        Run what CI runs: setup, lints and the quick tests
  test --full [PART]          Run every test, or one part: quick, faults, cluster, builds, rollouts,
                              services, data, upgrade, vm, simulation or rest
  advisories                  Check the dependencies for known vulnerabilities (needs the internet)
  vm [--binary FILE] [--short]
                              Test the Debian package in a virtual machine; --short skips reboot and upgrade
  simulate [--seed N] [--histories 10000]
                              Check the state machine against random sequences of commands
  chaos [--seed 1] [--seeds 50] [--moments 50] [--away 2m]
                              Kill processes during rollouts, and check that no request of a user fails
  torture [--seed 1] [--minutes 20]
                              Deploy on three servers during crashes, partitions, slow disks and wrong clocks
  upgrade                     Build version 0.2.0 once, and upgrade running clusters of it to this checkout
  fuzz-api [--cases 10000]    Send generated requests to the API, and check the responses (uses schemathesis)
  mutants [ARGS]              List code changes that no test notices; ARGS go to cargo-mutants,
                              for example --in-diff FILE or --shard 0/8

Measure and document:
  bench [NAME]                Run a benchmark and update docs/internals/benchmark-tables.md; without NAME, list them
  history DIR [--days 30] [--builds 500000] [--events 20000000] [--releases 50000] [--seed 1]
                              Generate the data directory of a server with a long history
  judge                       Simulate canary analysis, and update its table and plot in docs/
  zoo [--binary FILE] [--at-once 10] [--bake 30s] [stateless|stateful|in-place|CASE]...
                              Deploy bad and good releases under traffic, and print what the judge did
  screenshots [--out DIR]     Take a screenshot of every dashboard page, and update docs/images/

Builds go to $CARGO_TARGET_DIR. The default is ${XDG_CACHE_HOME:-~/.cache}/groundswell/target.";

/// An error that the user can fix: a wrong argument, or something that the machine lacks. The exit
/// code is 2.
#[derive(Debug)]
struct Usage(String);

impl std::fmt::Display for Usage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Usage {}

fn run(arguments: &[&str]) -> anyhow::Result<()> {
    match arguments {
        ["setup"] => test::set_up(test::Tier::Quick),
        ["setup", "--full"] => test::set_up(test::Tier::Full),
        ["test"] => test::run(&parts::PARTS[..1]),
        ["test", "--full"] => test::run(parts::PARTS),
        ["test", "--full", part] => test::run(std::slice::from_ref(parts::named(part)?)),
        ["advisories"] => test::advisories(),
        ["demo", options @ ..] => demo::run(&demo::Options::parse(options)?),
        ["install"] => install::run(None),
        ["install", "--to", directory] => install::run(Some(directory)),
        ["screenshots"] => ui::screenshots(None),
        ["screenshots", "--out", out] => ui::screenshots(Some(out)),
        ["dist", options @ ..] => dist::run(&dist::Options::parse(options)?).map(drop),
        ["vm", options @ ..] => vm::run(&vm::Options::parse(options)?),
        ["bench"] => bench::list(),
        ["bench", name] => bench::run(name),
        ["history", arguments @ ..] if !arguments.is_empty() => bench::make_history(arguments),
        ["simulate", options @ ..] => simulate::run(&simulate::Options::parse(options)?),
        ["upgrade"] => test::set_up(test::Tier::Quick).and_then(|()| upgrade::run()),
        ["judge"] => judge::run(),
        ["zoo", arguments @ ..] => zoo::run(arguments),
        ["chaos", options @ ..] => chaos::run(&chaos::Options::parse(options)?),
        ["torture", options @ ..] => torture::run(options),
        ["fuzz-api", arguments @ ..] => fuzz_api::run(arguments),
        [fuzz_api::ISOLATED, arguments @ ..] => fuzz_api::run_isolated(arguments),
        ["mutants", arguments @ ..] => mutants::run(arguments),
        [] | ["help" | "-h" | "--help"] => {
            println!("{USAGE}");
            Ok(())
        }
        _ => {
            Err(Usage(format!("`{}` is not a valid command\n\n{USAGE}", arguments.join(" ")))
                .into())
        }
    }
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("\nerror: {error:#}");
            ExitCode::from(if error.is::<Usage>() { 2 } else { 1 })
        }
    }
}
