//! Builds the unoptimized program, for tests or for users.
//!
//! Cargo unifies features over the packages that one command selects. A different selection
//! therefore rebuilds dependencies, including RocksDB, which is a sixth of a first build. So both
//! builds select all packages. They differ only in the feature `planted-bugs`, which changes no
//! third-party crate.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::SystemTime,
};

use anyhow::{Context as _, Result, bail, ensure};

use crate::steps;

/// The arguments of cargo for clippy and the tests. The program that they select has planted bugs.
pub const SELECTION: &str = "--locked --workspace --all-features";

/// [`SELECTION`] without planted bugs.
const SELECTION_FOR_USERS: &str = "--locked --workspace";

/// Text that a program contains only if it has planted bugs. It comes from
/// `src/storage/src/planted_bug.rs`.
pub const PLANTED_BUGS_MARKER: &str = "planted-bug::";

/// Builds the `swell` that tests run, and returns its path.
pub fn build_for_tests() -> Result<PathBuf> {
    let program = build(SELECTION)?;
    expect_planted_bugs()?;
    Ok(program)
}

/// Fails unless the program that was built last can be recognized as one for tests.
pub fn expect_planted_bugs() -> Result<()> {
    ensure!(
        has_planted_bugs(&program()?)?,
        "the program for tests does not contain `{PLANTED_BUGS_MARKER}`, so `cargo xtask dist` would not refuse it. \
         Compare xtask/src/product.rs with src/storage/src/planted_bug.rs"
    );
    Ok(())
}

/// Builds the `swell` of the demo and of `cargo xtask install`, and returns its path.
pub fn build_for_users() -> Result<PathBuf> {
    build(SELECTION_FOR_USERS)
}

fn build(selection: &str) -> Result<PathBuf> {
    // With an example among the targets, dependencies get the features that the dev-dependencies of
    // all packages ask for, so the tests do not compile them again. This example is small, and
    // needs no crate that the program does not.
    steps::run(&mut steps::cargo(&format!("build {selection} --bin swell --example judge"))?)?;
    program()
}

/// The path of the program that was built last, for tests or for users.
pub fn program() -> Result<PathBuf> {
    Ok(steps::target_dir()?.join("debug/swell"))
}

/// Whether `program` was built with the feature `planted-bugs`. Works on a stripped program too.
pub fn has_planted_bugs(program: &Path) -> Result<bool> {
    let mut grep = Command::new("grep");
    grep.args(["-qF", "--", PLANTED_BUGS_MARKER]).arg(program).env("LC_ALL", "C");
    let output = grep.output().context("failed to run grep")?;
    match output.status.code() {
        Some(0) => Ok(true),
        Some(1) => Ok(false),
        _ => bail!(
            "failed to read {}: {}",
            program.display(),
            String::from_utf8_lossy(&output.stderr).trim()
        ),
    }
}

/// Counts how often RocksDB is compiled from now on.
pub struct RocksDbBuilds {
    since: SystemTime,
}

impl RocksDbBuilds {
    /// Begins to count.
    pub fn watch() -> Self {
        Self { since: SystemTime::now() }
    }

    /// Fails if RocksDB was compiled more than once, which means that two steps needed it with
    /// different features, profiles or dependencies.
    pub fn expect_at_most_one(&self) -> Result<()> {
        let count = self.count(&steps::target_dir()?.join("debug/build"))?;
        ensure!(
            count <= 1,
            "RocksDB was compiled {count} times where once is enough: two steps select different packages, features or profiles. \
             Compare librocksdb-sys and its build dependencies in `cargo build --unit-graph` of each step, and see [profile.dev] \
             in Cargo.toml"
        );
        println!(
            "   RocksDB was compiled {}",
            if count == 1 { "once" } else { "before, and not again" }
        );
        Ok(())
    }

    /// Counts the runs of RocksDB's build script. Cargo saves a script's output in a file in the
    /// unit's directory, and rewrites that file only when the script runs.
    fn count(&self, builds: &Path) -> Result<usize> {
        let entries = std::fs::read_dir(builds)
            .with_context(|| format!("failed to list {}", builds.display()))?;
        let folders = entries
            .flatten()
            .filter(|entry| entry.file_name().to_string_lossy().starts_with("librocksdb-sys-"));
        let ran = folders.filter(|folder| {
            let output = std::fs::metadata(folder.path().join("output"))
                .and_then(|output| output.modified());
            output.is_ok_and(|at| at >= self.since)
        });
        Ok(ran.count())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        time::{Duration, SystemTime},
    };

    use super::RocksDbBuilds;

    #[test]
    fn rocksdb_builds_count_only_what_ran_since() {
        let folder =
            std::env::temp_dir().join(format!("xtask-rocksdb-builds-{}", std::process::id()));
        for name in ["librocksdb-sys-1", "librocksdb-sys-2", "zstd-sys-1"] {
            fs::create_dir_all(folder.join(name)).unwrap();
        }
        fs::write(folder.join("librocksdb-sys-1/output"), "").unwrap();
        fs::write(folder.join("zstd-sys-1/output"), "").unwrap();
        let hour = Duration::from_secs(3600);
        let earlier = RocksDbBuilds { since: SystemTime::now() - hour };
        let later = RocksDbBuilds { since: SystemTime::now() + hour };
        let counts = (earlier.count(&folder).unwrap(), later.count(&folder).unwrap());
        fs::remove_dir_all(&folder).unwrap();
        assert_eq!(counts, (1, 0));
    }
}
