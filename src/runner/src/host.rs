//! Computes a fingerprint of the runner's own system. A build with `image = "host"` depends on that
//! system as well as on its commit. Blocking.

use std::{fs, path::Path, time::SystemTime};

use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

/// The package databases, which package managers update whenever they change `/usr`.
const PACKAGE_LISTS: [&str; 5] = [
    "/var/lib/dpkg/status",
    "/usr/lib/sysimage/rpm/rpmdb.sqlite",
    "/var/lib/rpm/rpmdb.sqlite",
    "/var/lib/rpm/Packages",
    "/lib/apk/db/installed",
];

/// Directories whose entry names are hashed, to cover software that no package database lists.
const FOLDERS: [&str; 3] = ["/usr/local/bin", "/usr/local/lib", "/usr/local/include"];

/// Maximum size of a package database that is hashed. A larger one is left out of the fingerprint.
const LIST_BYTES_MAX: u64 = 256 << 20;

/// The sizes and modification times of the input files, and the fingerprint itself.
type Fingerprint = (Vec<(u64, SystemTime)>, String);

/// The last fingerprint, which is reused while its input files are unchanged.
static CACHED: Mutex<Option<Fingerprint>> = Mutex::new(None);

/// Returns `sha256:` and a hash of the architecture, `/etc/os-release`, the list of installed
/// packages, and the names in `/usr/local`. Two runners with the same packages have the same
/// fingerprint.
pub(super) fn fingerprint() -> String {
    let stamp = |path: &&str| {
        let meta = fs::metadata(path).ok();
        meta.map_or((0, SystemTime::UNIX_EPOCH), |meta| {
            (meta.len(), meta.modified().unwrap_or(SystemTime::UNIX_EPOCH))
        })
    };
    let stamps: Vec<_> =
        PACKAGE_LISTS.iter().chain(&FOLDERS).chain(&["/etc/os-release"]).map(stamp).collect();
    let mut cached = CACHED.lock();

    match &*cached {
        Some((known, answer)) if *known == stamps => answer.clone(),
        _ => {
            let answer = compute();
            *cached = Some((stamps, answer.clone()));
            answer
        }
    }
}

fn compute() -> String {
    let mut hash = Sha256::new();
    let mut add = |name: &str, bytes: &[u8]| {
        hash.update(format!("{name} {}\n", bytes.len()));
        hash.update(bytes);
    };
    add("arch", std::env::consts::ARCH.as_bytes());
    add("os-release", &fs::read("/etc/os-release").unwrap_or_default());
    for path in PACKAGE_LISTS {
        let small = fs::metadata(path).is_ok_and(|meta| meta.len() <= LIST_BYTES_MAX);
        if small && let Ok(bytes) = fs::read(path) {
            add(path, &bytes);
        }
    }

    for folder in FOLDERS {
        add(folder, names_in(Path::new(folder)).as_bytes());
    }
    format!("sha256:{}", hex::encode(hash.finalize()))
}

fn names_in(folder: &Path) -> String {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<_> =
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names.join("\n")
}

#[cfg(test)]
mod tests {
    #[test]
    fn unchanged_machine_has_one_fingerprint() {
        let first = super::fingerprint();
        assert!(first.starts_with("sha256:") && first.len() == 71, "{first}");
        assert_eq!(first, super::compute());
    }
}
