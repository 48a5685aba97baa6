//! Finds or installs SeaweedFS, the real S3 server of the full tier. Debian has none, so it comes
//! from conda-forge.

use std::{env, path::PathBuf, process::Command};

use anyhow::Result;

use crate::steps;

/// The variable that names the program, for this command and for the tests.
pub const VARIABLE: &str = "WEED";

/// The program `weed`: the one that [`VARIABLE`] names, the installed one, or one on PATH.
pub fn program() -> Option<PathBuf> {
    let installed = home().ok().map(|home| home.join("bin/weed"));
    env::var_os(VARIABLE)
        .map(PathBuf::from)
        .or(installed.filter(|program| program.is_file()))
        .or_else(|| on_path("weed"))
}

/// Installs SeaweedFS if it is missing and this machine has micromamba.
pub fn install() -> Result<()> {
    let _lock = steps::lock(&steps::tools_dir()?)?;
    if program().is_some() {
        return Ok(());
    }
    let Some(micromamba) = on_path("micromamba") else {
        println!("   one test needs SeaweedFS: put `weed` on PATH, or name it in {VARIABLE}");
        return Ok(());
    };

    let mut create = Command::new(micromamba);
    create.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
    steps::run(create.arg(home()?).arg("seaweedfs=4.18"))
}

fn home() -> Result<PathBuf> {
    Ok(steps::tools_dir()?.join("seaweedfs"))
}

fn on_path(name: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|folder| folder.join(name)).find(|it| it.is_file())
}
