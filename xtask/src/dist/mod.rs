//! `cargo xtask dist`: builds the signed bundle for machines without a network, and a Debian
//! package of the same files.
//!
//! - `bundle`, `deb`: the two formats
//! - `sbom`: the list of linked software
//! - `licenses`: the license terms of that software

mod bundle;
mod deb;
mod licenses;
mod sbom;

#[cfg(test)]
mod tests;

use std::{
    fs,
    path::{Path, PathBuf, absolute},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{Usage, product, setup, steps, ui};

/// Differs from [`product::SELECTION`], because the shipped program must contain no test support.
const SELECTION: &str = "--locked --package groundswell";

/// The third-party software in the program.
struct Contents {
    /// Lines of `NAME vVERSION|LICENSE|`.
    crates: String,
    /// The output of `cargo metadata`, which says where the sources of the crates are.
    metadata: Value,
    /// The npm packages, as [`ui::bundled_packages`] lists them.
    npm_packages: Vec<Value>,
}

/// Options of the command.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// A program to package in place of a release build.
    pub binary: Option<PathBuf>,
    /// The file with the Ed25519 private key, in PEM format.
    pub key: Option<PathBuf>,
    pub out: Option<PathBuf>,
    /// Skips compression, and leaves the bundle as a directory. This saves time for a package that
    /// is installed only once.
    pub is_uncompressed: bool,
    /// Only for the test in a virtual machine, which deletes its package. No flag sets it.
    pub allows_planted_bugs: bool,
}

impl Options {
    /// Reads the flags of the command.
    pub fn parse(arguments: &[&str]) -> Result<Self> {
        let mut options = Self::default();
        for pair in arguments.chunks(2) {
            match pair {
                ["--binary", path] => options.binary = Some(absolute(path)?),
                ["--key", path] => options.key = Some(absolute(path)?),
                ["--out", path] => options.out = Some(absolute(path)?),
                _ => {
                    return Err(Usage(format!(
                        "`{}` is none of --binary FILE, --key FILE and --out DIR",
                        pair.join(" ")
                    ))
                    .into());
                }
            }
        }
        Ok(options)
    }
}

/// Builds both formats. Returns the bundle's directory and the package's path.
pub fn run(options: &Options) -> Result<(PathBuf, PathBuf)> {
    let binary = options.binary.clone().map_or_else(build, Ok)?;
    if !options.allows_planted_bugs && product::has_planted_bugs(&binary)? {
        let advice =
            "Run `cargo xtask dist` without --binary, or build without the feature `planted-bugs`";
        return Err(Usage(format!(
            "{} was built for tests and has planted bugs. {advice}",
            binary.display()
        ))
        .into());
    }

    let out = options.out.clone().unwrap_or(steps::target_dir()?.join("dist"));
    let key = options.key.clone().map_or_else(|| trial_key(&steps::target_dir()?), Ok)?;
    let tree = format!(
        "tree {SELECTION} --edges normal,no-proc-macro --prefix none --color never --format {{p}}|{{l}}|"
    );
    let platform = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let metadata = steps::output(&mut steps::cargo(&format!(
        "metadata --locked --format-version 1 --filter-platform {platform}"
    ))?)?;
    let contents = Contents {
        crates: steps::output(&mut steps::cargo(&tree)?)?,
        metadata: serde_json::from_str(&metadata)?,
        npm_packages: ui::bundled_packages()?,
    };
    let bundle = bundle::create(&binary, &contents, &key, &out)?;
    let package = deb::create(&bundle, &key, &out, options.is_uncompressed)?;
    let shipped = if options.is_uncompressed { bundle.folder.clone() } else { bundle.archive()? };
    println!("\n{}\n{}", shipped.display(), package.display());
    Ok((bundle.folder, package))
}

fn build() -> Result<PathBuf> {
    setup::run(setup::Purpose::Build)?;
    let libraries =
        steps::output(Command::new("pkg-config").args(["--variable=libdir", "libseccomp"]))?;
    let mut cargo = steps::cargo(&format!("build {SELECTION} --profile dist --bin swell"))?;
    steps::run(cargo.env("LIBSECCOMP_LINK_TYPE", "static").env("LIBSECCOMP_LIB_PATH", libraries))?;
    let binary = steps::target_dir()?.join("dist/swell");
    ensure!(
        !bundle::loads_libseccomp(&binary)?,
        "libseccomp was not linked in; install the package with libseccomp.a"
    );
    Ok(binary)
}

/// A signing key for trials. It is kept in `folder`, so that one trial build can upgrade another.
fn trial_key(folder: &Path) -> Result<PathBuf> {
    let key = folder.join("trial.key");
    fs::create_dir_all(folder).with_context(|| format!("failed to create {}", folder.display()))?;
    if !key.exists() {
        steps::run(
            Command::new("openssl").args(["genpkey", "-algorithm", "ed25519", "-out"]).arg(&key),
        )?;
    }
    println!(
        "   signing with {}, which is for trials; name the key of your releases with --key",
        key.display()
    );
    Ok(key)
}
