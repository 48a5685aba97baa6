//! `cargo xtask zoo`: deploys bad and good releases under traffic, and prints what the judge did.
//!
//! The cases, their applications and their users are in `xtask/zoo/`. The outcome is statistical,
//! so no tier of tests runs this.

use std::{path::PathBuf, process::Command};

use anyhow::Result;

use crate::{demo::cluster::Cluster, product, setup, steps};

/// Not the product's default, so that a terminal that is logged in there cannot reach the trial.
const PORT: u16 = 7600;

const TARGETS: u16 = 2;

/// Reads `[--binary FILE]`, and passes the other arguments to `xtask/zoo/run.mjs`.
pub fn run(arguments: &[&str]) -> Result<()> {
    match arguments {
        ["--binary", program, rest @ ..] => run_on(std::path::absolute(program)?, rest),
        _ => {
            setup::run(setup::Purpose::Test)?;
            run_on(product::build_for_users()?, arguments)
        }
    }
}

fn run_on(program: PathBuf, arguments: &[&str]) -> Result<()> {
    let folder = std::env::temp_dir().join("groundswell-zoo");
    let mut cluster = Cluster::start(&program, &folder, PORT, 1, TARGETS)?;
    cluster.ok(&["env", "create", "production"])?;
    println!("    The log and the verdicts go to {}\n", folder.display());

    let mut trial = Command::new("node");
    trial.arg(steps::root().join("xtask/zoo/run.mjs")).args(arguments).current_dir(&folder);
    trial.env("SWELL_ADDR", format!("http://{}", cluster.api));
    trial.env("SWELL_TOKEN", cluster.admin_token());
    trial.env("ZOO_PROGRAM", program).env("ZOO_GATEWAY_PORT", cluster.gateway.port().to_string());
    steps::run(&mut trial)?;
    cluster.stop()
}
