//! `cargo xtask judge`: runs the simulation of the judge, and saves its table and its plot.

use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};

use crate::{bench, steps};

const BUILD: &str = "build --locked --release --package swell-analysis --example judge";

const PLOT: &str = "docs/images/judge.svg";

/// Runs the command, which takes several minutes on one core.
pub fn run() -> Result<()> {
    steps::run(&mut steps::cargo(BUILD)?)?;
    let mut simulation = Command::new(steps::target_dir()?.join("release/examples/judge"));
    let section = steps::output(simulation.arg(steps::root().join(PLOT)).stderr(Stdio::inherit()))?;
    let name = section
        .lines()
        .next()
        .and_then(|line| line.strip_prefix("## "))
        .context("the simulation printed no heading")?;
    bench::write(&steps::root().join(bench::RESULTS), name, &section)?;
    println!("\n{section}\n\nwritten to {} and {PLOT}", bench::RESULTS);
    Ok(())
}
