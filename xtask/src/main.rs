//! The development commands, which `cargo xtask help` lists. The first thing that a fresh clone compiles, so it stays tiny (the
//! standard library, anyhow and serde_json) and must not depend on the product's crate.

mod bench;
mod chaos;
mod demo;
mod dist;
mod fuzz_api;
mod judge;
mod mutants;
mod product;
mod setup;
mod simulate;
mod steps;
mod table;
mod test;
mod tools;
mod torture;
mod ui;
mod vm;

use std::process::ExitCode;

const USAGE: &str = "\
Development commands of Groundswell

  cargo xtask setup [--full]           install what is missing to build and test
  cargo xtask test                     set-up, then everything that CI runs: lints and the quick tier of the tests
  cargo xtask test --full              the same with the slow tests and the package in a virtual machine
  cargo xtask demo [--port N] [--keep] build, and show one push from commit to fleet, and a bad one turned back
  cargo xtask screenshots [--out DIR]  take a picture of every page of the dashboard, and replace those in docs/images/
  cargo xtask bench [NAME]             run a benchmark beside its peer and write docs/internals/benchmark-tables.md; without a name: list them
  cargo xtask dist [--key FILE] [--binary FILE] [--out DIR]
                                       make the signed bundle and the .deb, of a release build or of the given program
  cargo xtask vm [--binary FILE] [--short]
                                       install the .deb on an emulated Debian 12; check units, limits, purge and, unless short, reboot and upgrade
  cargo xtask history DIR [--days 30] [--builds 500000] [--events 20000000] [--releases 50000] [--seed 1]
                                       write the data folder of a server that has been at work for so long
  cargo xtask simulate [--seed N] [--histories M]
                                       try the rules with many seeded histories, and say how fast that went
  cargo xtask judge                    try the judge of canaries on seeded rollouts, and write its table and plot to docs/
  cargo xtask chaos [--seed N] [--seeds 50] [--moments 50] [--away 2m]
                                       kill what runs a fleet, and its server at moments of a switch, while users are counted
  cargo xtask torture [--seed 1] [--minutes 20]
                                       build and deploy on three servers under kills, partitions, bad disks and clocks, and check it all
  cargo xtask fuzz-api [--cases 10000] send a server requests made from its OpenAPI document, and check the answers (schemathesis)
  cargo xtask mutants [FILTER]...      plant faults in the rules and list those that no test notices (cargo-mutants)

CARGO_TARGET_DIR says where to build; unset: ${XDG_CACHE_HOME:-~/.cache}/groundswell/target";

/// An end that is the user's to change: what was typed, or what the machine lacks. Exit code 2.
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
        ["test"] => test::run(test::Tier::Quick),
        ["test", "--full"] => test::run(test::Tier::Full),
        ["demo", options @ ..] => demo::run(&demo::Options::parse(options)?),
        ["screenshots"] => ui::screenshots(None),
        ["screenshots", "--out", out] => ui::screenshots(Some(out)),
        ["dist", options @ ..] => dist::run(&dist::Options::parse(options)?).map(drop),
        ["vm", options @ ..] => vm::run(&vm::Options::parse(options)?),
        ["bench"] => bench::list(),
        ["bench", name] => bench::run(name),
        ["history", arguments @ ..] if !arguments.is_empty() => bench::make_history(arguments),
        ["simulate", options @ ..] => simulate::run(&simulate::Options::parse(options)?),
        ["judge"] => judge::run(),
        ["chaos", options @ ..] => chaos::run(&chaos::Options::parse(options)?),
        ["torture", options @ ..] => torture::run(options),
        ["fuzz-api", arguments @ ..] => fuzz_api::run(arguments),
        [fuzz_api::ISOLATED, arguments @ ..] => fuzz_api::run_isolated(arguments),
        ["mutants", arguments @ ..] => mutants::run(arguments),
        [] | ["help" | "-h" | "--help"] => {
            println!("{USAGE}");
            Ok(())
        }
        _ => Err(Usage(format!("`{}` is no command here\n\n{USAGE}", arguments.join(" "))).into()),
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
