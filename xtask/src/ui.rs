//! Installs the npm packages of the dashboard in `ui/`, and runs its checks and scripts.

use std::{
    fs,
    path::{Path, PathBuf, absolute},
    process::Command,
};

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::{
    product, setup,
    steps::{self, Steps},
};

/// Installs the npm packages, unless those of this lock file are installed already.
pub fn install() -> Result<()> {
    let lock = fs::read(folder().join("package-lock.json"))
        .context("failed to read ui/package-lock.json")?;
    let installed = folder().join("node_modules/.installed-lock.json");
    if fs::read(&installed).is_ok_and(|installed| installed == lock) {
        return Ok(());
    }
    steps::run(&mut steps::command_in(
        &folder(),
        "npm ci --ignore-scripts --include=dev --prefer-offline",
    ))?;
    fs::write(&installed, lock).with_context(|| format!("failed to write {}", installed.display()))
}

/// Checks the types and the format.
pub fn check() -> Result<()> {
    install()?;
    steps::run(&mut steps::command_in(&folder(), "npm run check"))
}

/// The npm packages whose code is in the dashboard, each with `name`, `version`, `license` and the
/// `path` of its directory.
pub fn bundled_packages() -> Result<Vec<Value>> {
    install()?;
    let out = steps::target_dir()?.join("ui");
    let _lock = steps::lock(&out)?;
    steps::run(steps::command_in(&folder(), "node scripts/build.mjs").arg(out.join("site")))?;
    let list = fs::read(out.join("packages.json"))
        .context("failed to read the dashboard's packages.json")?;
    serde_json::from_slice(&list).context("the dashboard's packages.json is not a list")
}

/// A script of `ui/tests/` that drives `program` through Chromium.
pub fn script(name: &str, program: &Path) -> Result<Command> {
    install()?;
    let mut command = steps::command_in(&folder(), &format!("node tests/{name}"));
    command.env("SWELL_PROGRAM", program);
    Ok(command)
}

/// Writes a picture of every page to `out`, and replaces the few that the documentation shows.
pub fn screenshots(out: Option<&str>) -> Result<()> {
    let out = out.map_or_else(
        || Ok(steps::target_dir()?.join("screenshots")),
        |out| anyhow::Ok(absolute(out)?),
    )?;
    let mut steps = Steps::default();
    steps.step("set-up", || setup::run(setup::Purpose::Test))?;
    steps.step("build", || product::build_for_tests().map(drop))?;
    steps.step("screenshots", || {
        steps::run(
            script("screenshots.mjs", &product::program()?)?
                .arg(&out)
                .arg(steps::root().join("docs/images")),
        )
    })
}

fn folder() -> PathBuf {
    steps::root().join("ui")
}
