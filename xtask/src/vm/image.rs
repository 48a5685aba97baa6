//! Builds the guest's kernel and root disk: a plain Debian 12 from this machine's apt sources. The
//! image is cached in the target directory.

use std::{
    collections::BTreeSet,
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use crate::steps;

/// Debian 12, as apt names it.
pub const SUITE: &str = "bookworm";

/// The packages to install in addition to apt's own dependencies. The kernel's package requires an
/// initramfs generator, although it boots from NVMe without one.
const PACKAGES: &str = "systemd,systemd-sysv,linux-image-cloud-amd64,tiny-initramfs,mount,e2fsprogs,git,libseccomp2,procps,busybox,iproute2,nftables";

/// Settings that are copied from this machine's apt, because its sources may be unreachable without
/// them.
const APT_SETTINGS: &str =
    "Acquire::http Acquire::https Acquire::Check-Valid-Until Acquire::Check-Date";

/// Files that a guest starts from, and never changes.
pub struct Image {
    pub kernel: PathBuf,
    pub disk: PathBuf,
}

impl Image {
    fn at(folder: &Path) -> Self {
        Self { kernel: folder.join("kernel"), disk: folder.join("root.ext4") }
    }
}

/// Returns the image in `cache` that was built from the same sources, packages and scripts. If
/// there is none, builds it in `scratch` and moves it to `cache`.
pub fn find_or_create(cache: &Path, scratch: &Path) -> Result<Image> {
    let sources = sources()?;
    let script = steps::root().join("xtask/vm/image.sh");
    let mut key = DefaultHasher::new();
    let script_text =
        fs::read(&script).with_context(|| format!("failed to read {}", script.display()))?;
    (&sources, script_text, include_str!("image.rs")).hash(&mut key);

    let folder = cache.join(format!("image-{:016x}", key.finish()));
    if folder.exists() {
        println!("   made before: {}", folder.display());
    } else {
        let unfinished = scratch.join("image");
        create(&sources, &script, &unfinished)?;
        // Another checkout with the same target directory may have finished first.
        let moved = fs::rename(&unfinished, &folder)
            .or_else(|error| if folder.exists() { Ok(()) } else { Err(error) });
        moved.with_context(|| format!("failed to create {}", folder.display()))?;
    }
    Ok(Image::at(&folder))
}

fn create(sources: &BTreeSet<String>, script: &Path, folder: &Path) -> Result<()> {
    steps::empty_folder(folder)?;
    let inside = |line: &str| steps::command_in(folder, line);
    fs::write(
        folder.join("apt.conf"),
        steps::output(&mut inside(&format!("apt-config dump {APT_SETTINGS}")))? + "\n",
    )?;

    // mmdebstrap runs in a mount namespace, so its mounts disappear no matter how it exits.
    let mut mmdebstrap = inside(
        "unshare --mount mmdebstrap --mode=root --variant=apt --aptopt=apt.conf --dpkgopt=force-unsafe-io",
    );
    steps::run(
        mmdebstrap.args(["--include", PACKAGES, SUITE, "root"]).args(sources).env("INITRD", "No"),
    )?;
    steps::run(inside("sh").arg(script).arg("root"))?;

    let image = Image::at(folder);
    steps::run(inside("cp --dereference root/vmlinuz").arg(&image.kernel))?;
    create_disk(&folder.join("root"), &image.disk)?;
    steps::run(&mut inside("rm -r --one-file-system root apt.conf"))
}

/// Writes a sparse file system with the files of `folder`.
pub fn create_disk(folder: &Path, disk: &Path) -> Result<()> {
    let mut mke2fs = Command::new("/sbin/mke2fs");
    mke2fs.args(["-q", "-t", "ext4", "-E", "lazy_itable_init=0", "-N", "65536", "-d"]);
    steps::run(mke2fs.arg(folder).arg(disk).arg("8G"))
}

/// This machine's sources of Debian 12, as lines of a sources.list.
fn sources() -> Result<BTreeSet<String>> {
    let listed = || {
        let mut apt = Command::new("apt-get");
        apt.args([
            "indextargets",
            "--format",
            "deb $(REPO_URI) $(RELEASE) main",
            "Origin: Debian",
            "Component: main",
        ]);
        steps::output(&mut apt).map(|lines| of_suite(&lines))
    };

    // apt knows the origin of a source only after it has fetched that source's package lists.
    if listed()?.is_empty() {
        steps::run(Command::new("apt-get").args(["-q", "update"]))?;
    }

    Some(listed()?)
        .filter(|sources| !sources.is_empty())
        .with_context(|| format!("apt has no source of Debian {SUITE}; add one"))
}

fn of_suite(lines: &str) -> BTreeSet<String> {
    let endings = ["", "-updates", "-security"].map(|part| format!(" {SUITE}{part} main"));
    lines
        .lines()
        .filter(|line| endings.iter().any(|ending| line.ends_with(ending)))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn sources_are_those_of_debian_12_once_each_without_backports() {
        let line = |suite: &str| format!("deb http://mirror.example/ {suite} main");
        let listed = ["bookworm", "bookworm", "bookworm-backports", "bookworm-security", "trixie"]
            .map(line)
            .join("\n");
        assert_eq!(
            Vec::from_iter(super::of_suite(&listed)),
            ["bookworm", "bookworm-security"].map(line)
        );
    }
}
