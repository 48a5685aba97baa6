//! `cargo xtask upgrade`: upgrades running clusters of version 0.2.0 to this checkout. This file
//! only provides the old program. The tests in `tests/system/upgrade` do the rest.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

use crate::{
    Usage,
    product::{self, SELECTION},
    steps,
};

/// The commit of version 0.2.0.
const COMMIT: &str = "8ad44888ee699e9d3717f287d50ee739e1f88564";

/// The variable from which the tests take the old program.
pub const VARIABLE: &str = "PREVIOUS_SWELL";

/// Runs the tests of the upgrade.
pub fn run() -> Result<()> {
    let program = previous_program()?;
    product::build_for_tests()?;

    let line = format!("nextest run {SELECTION} --test system --profile full upgrade::full::");
    steps::run(steps::cargo_without_ccache(&line)?.env(VARIABLE, program))
}

/// The program of version 0.2.0, which is built once for each user. That build replaces
/// [`product::program`], so build the current program afterward.
pub fn previous_program() -> Result<PathBuf> {
    let folder = steps::tools_dir()?.join("swell-0.2.0");
    let _lock = steps::lock(&folder)?;
    let kept = folder.join("swell");
    if kept.exists() {
        println!("   version 0.2.0 is in {}", kept.display());
        return Ok(kept);
    }

    let source = folder.join("source");
    check_out(&source)?;
    mark_version(&source.join("Cargo.toml"))?;

    // The selection is that of the tests, so the compiled dependencies are shared. It lacks
    // `--locked`, because the lock file has to follow the marked version.
    let mut build = steps::cargo("build --workspace --all-features --bin swell --test docs")?;
    steps::run(build.current_dir(&source).env("CARGO_INCREMENTAL", "0"))?;

    let copied = source.join("swell");
    fs::copy(product::program()?, &copied)
        .and_then(|_| fs::rename(&copied, &kept))
        .and_then(|()| fs::remove_dir_all(&source))
        .with_context(|| format!("failed to keep the program in {}", folder.display()))?;
    Ok(kept)
}

fn check_out(source: &Path) -> Result<()> {
    let git = |line: &str| steps::command_in(&steps::root(), &format!("git {line}"));
    if steps::output(git("cat-file -e").arg(COMMIT)).is_err() {
        let advice = "in a shallow clone, run `git fetch --unshallow`";
        return Err(Usage(format!("this checkout lacks commit {COMMIT} (0.2.0); {advice}")).into());
    }

    steps::empty_folder(source)?;
    steps::run(git("archive --output").arg(source.join("source.tar")).arg(COMMIT))?;
    steps::run(&mut steps::command_in(source, "tar -xf source.tar"))
}

/// Gives the old crates a version of their own. Cargo does not tell two checkouts apart by their
/// paths, so it would otherwise take the compiled crates of one for those of the other.
fn mark_version(manifest: &Path) -> Result<()> {
    let mark =
        |text: String| text.replacen("version = \"0.2.0\"", "version = \"0.2.0+previous\"", 1);
    fs::read_to_string(manifest)
        .and_then(|text| fs::write(manifest, mark(text)))
        .with_context(|| format!("failed to edit {}", manifest.display()))
}
