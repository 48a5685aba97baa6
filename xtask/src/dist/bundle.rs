//! Writes the bundle, as a directory and as an archive. `sha256sum` and `openssl` can verify it on
//! a machine that has no `swell` yet.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use super::{Contents, licenses, sbom};
use crate::steps;

/// The files and directories of the checkout that are shipped.
const SHIPPED: [&str; 8] = [
    "README.md",
    "CONTRIBUTING.md",
    "CHANGELOG.md",
    "SECURITY.md",
    "LICENSE",
    "config",
    "docs",
    "examples",
];

/// Each shell, and the path below `share` at which Debian's build of it looks for completions.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "bash-completion/completions/swell"),
    ("fish", "fish/vendor_completions.d/swell.fish"),
    ("zsh", "zsh/vendor-completions/_swell"),
];

/// A bundle that was written.
pub struct Bundle {
    pub folder: PathBuf,
    pub version: String,
}

impl Bundle {
    /// Writes the archive beside the bundle's directory, and returns its path.
    pub fn archive(&self) -> Result<PathBuf> {
        let (out, name) = self
            .folder
            .parent()
            .zip(self.folder.file_name())
            .context("the bundle's directory has no name")?;
        let archive = self.folder.with_added_extension("tar.gz");
        steps::run(
            steps::command_in(out, "tar --sort=name --owner=0 --group=0 -czf")
                .arg(&archive)
                .arg(name),
        )?;
        Ok(archive)
    }
}

/// Bundles `binary` below `out`.
pub fn create(binary: &Path, contents: &Contents, key: &Path, out: &Path) -> Result<Bundle> {
    let said = steps::output(Command::new(binary).arg("--version"))?;
    let version = said
        .strip_prefix("swell ")
        .with_context(|| format!("{} is not swell", binary.display()))?
        .to_owned();
    let name = format!("swell-{version}-{}", std::env::consts::ARCH);
    let folder = out.join(&name);
    steps::empty_folder(&folder)?;

    let inside = |line: &str| steps::command_in(&folder, line);
    steps::run(inside("install -D -m 755").arg(binary).arg("bin/swell"))?;
    steps::run(inside("cp -r -t .").args(SHIPPED.map(|name| steps::root().join(name))))?;
    write_help(binary, &folder.join("share"))?;

    let libseccomp = if loads_libseccomp(binary)? {
        None
    } else {
        Some(steps::output(&mut inside("pkg-config --modversion libseccomp"))?)
    };
    let sbom = sbom::create(&version, contents, libseccomp)?;
    fs::write(folder.join("sbom.cdx.json"), format!("{sbom:#}\n"))?;
    fs::write(folder.join(licenses::FILE), licenses::create(&sbom, contents)?)?;
    steps::run(inside("openssl pkey -pubout -out release.pub -in").arg(key))?;

    let files = steps::output(&mut inside(r"find . -type f -printf %P\n"))?;
    let mut files: Vec<&str> = files.lines().collect();
    files.sort_unstable();
    fs::write(folder.join("SHA256SUMS"), steps::output(inside("sha256sum").args(files))? + "\n")?;
    sign(&folder.join("SHA256SUMS"), key)?;
    steps::run(&mut inside("chmod -R u=rwX,go=rX ."))?;
    Ok(Bundle { folder, version })
}

/// Has `binary` write its man pages and completion scripts, laid out as in `/usr/share`.
fn write_help(binary: &Path, share: &Path) -> Result<()> {
    steps::run(Command::new(binary).arg("man").arg(share.join("man/man1")))?;
    steps::run(&mut steps::command_in(share, "gzip -9 --no-name --recursive man"))?;

    for (shell, path) in COMPLETIONS {
        let script = steps::output(Command::new(binary).args(["completion", shell]))?;
        let file = share.join(path);
        fs::create_dir_all(file.parent().unwrap_or(share))?;
        fs::write(file, script + "\n")?;
    }
    Ok(())
}

/// Writes the signature of `file` beside it.
pub fn sign(file: &Path, key: &Path) -> Result<()> {
    let mut openssl = Command::new("openssl");
    openssl.args(["pkeyutl", "-sign", "-rawin", "-inkey"]).arg(key);
    steps::run(openssl.arg("-in").arg(file).arg("-out").arg(file.with_added_extension("sig")))
}

/// Whether `binary` links libseccomp dynamically.
pub fn loads_libseccomp(binary: &Path) -> Result<bool> {
    let libraries = Command::new("ldd").arg(binary).output().context("failed to run ldd")?;
    Ok(String::from_utf8_lossy(&libraries.stdout).contains("libseccomp.so"))
}
