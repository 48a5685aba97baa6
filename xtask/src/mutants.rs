//! `cargo xtask mutants`: runs cargo-mutants, which changes the code in small ways and lists the
//! changes that no test notices. `.cargo/mutants.toml` says which changes are left out, and why.

use anyhow::Result;

use crate::{steps, tools};

/// By default the rules are mutated. Their simulation is left out, because it would take longer
/// than all other tests.
const DEFAULT_PACKAGE: &str = "--package swell-rules --features testing";

/// Turns off backtraces and the shrinking of failing cases, since nobody reads them. Also makes the
/// generated cases the same for each mutant and in each run.
const ENVIRONMENT: [(&str, &str); 6] = [
    ("CARGO_INCREMENTAL", "1"),
    ("CARGO_PROFILE_DEV_DEBUG", "false"),
    ("RUST_BACKTRACE", "0"),
    ("PROPTEST_MAX_SHRINK_ITERS", "0"),
    ("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1"),
    ("PROPTEST_RNG_SEED", "1"),
];

/// Passes `arguments` on to cargo-mutants. Fails if a mutant survives or keeps a test from ending.
pub fn run(arguments: &[&str]) -> Result<()> {
    tools::install(&[&tools::MUTANTS])?;
    let names_package = |argument: &&str| {
        ["-p", "--package", "--workspace"].iter().any(|flag| argument.starts_with(*flag))
    };
    let package = if arguments.iter().any(names_package) { "" } else { DEFAULT_PACKAGE };
    let mut command = steps::cargo(&format!("mutants {package}"))?;
    // Each job builds in its own copy of the checkout. With a shared target directory, jobs would
    // test each other's mutants.
    command.env_remove("CARGO_TARGET_DIR");
    let output = steps::target_dir()?;
    std::fs::create_dir_all(&output)?;
    steps::run(command.env("CARGO_MUTANTS_OUTPUT", &output).envs(ENVIRONMENT).args(arguments))
}
