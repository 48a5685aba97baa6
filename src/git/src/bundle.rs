//! Bundles: the new objects of a push as one file that git itself can read (gitformat-bundle(5),
//! version 2). A bundle is written while the objects are still in git's quarantine.
//! `git bundle create` cannot be used there, because the refs do not exist yet.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{BufRead as _, BufReader, Read as _, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
};

use nix::fcntl::OFlag;

use crate::{
    command::{Git, NETWORK_TIMEOUT},
    error::GitError,
    files,
};
use swell_records::repository::{CommitId, RefUpdate};

const SIGNATURE_V2: &str = "# v2 git bundle";
const SIGNATURE_V3: &str = "# v3 git bundle";
/// Maximum size of the commit listing that is used to find a push's bases, in bytes. It fits about
/// 1.5 million commits.
const COMMITS_BYTES_MAX: usize = 64 << 20;

/// The environment variables that let git see the objects of a push that is not accepted yet.
pub struct Quarantine {
    pub env: Vec<(&'static str, PathBuf)>,
}

/// Writes a bundle to `path` with the objects that `updates` add to the commits in `existing`. If
/// they add no objects, returns false and leaves no file.
pub async fn write(
    git: &Git,
    git_dir: &Path,
    quarantine: &Quarantine,
    updates: &[RefUpdate],
    existing: &BTreeSet<CommitId>,
    path: &Path,
) -> Result<bool, GitError> {
    let tips: Vec<(&CommitId, &str)> =
        updates.iter().filter_map(|u| Some((u.new.as_ref()?, u.name.as_str()))).collect();
    if tips.is_empty() {
        return Ok(false);
    }
    let mut revisions = String::new();
    for (id, _) in tips.iter() {
        revisions.push_str(&format!("{id}\n"));
    }
    for id in existing.iter() {
        revisions.push_str(&format!("^{id}\n"));
    }

    let list = git
        .command("finding what the push builds on")
        .in_repository(git_dir)
        .envs(quarantine.env.iter().cloned());
    let list = list
        .args(["rev-list", "--boundary", "--stdin"])
        .stdin(revisions.clone())
        .stdout_bytes_max(COMMITS_BYTES_MAX);
    let commits = list.run_ok().await?;
    let mut header = format!("{SIGNATURE_V2}\n");
    for line in String::from_utf8_lossy(&commits).lines().filter(|line| line.starts_with('-')) {
        header.push_str(&format!("{line} \n"));
    }
    for (id, name) in tips.iter() {
        header.push_str(&format!("{id} {name}\n"));
    }
    header.push('\n');

    let mut file = File::options()
        .read(true)
        .append(true)
        .create_new(true)
        .open(path)
        .map_err(GitError::io("create", path))?;
    file.write_all(header.as_bytes()).map_err(GitError::io("write", path))?;
    let pack =
        git.command("packing the push").in_repository(git_dir).envs(quarantine.env.iter().cloned());
    let pack = pack.args([
        "pack-objects",
        "--quiet",
        "--stdout",
        "--revs",
        "--thin",
        "--delta-base-offset",
    ]);
    let output = file.try_clone().map_err(GitError::io("write", path))?;
    pack.stdin(revisions).timeout(NETWORK_TIMEOUT).run_with_files(None, Some(output)).await?;

    // A pack begins with `PACK`, its version, and the number of objects, each four bytes.
    let mut pack_head = [0; 12];
    file.seek(SeekFrom::Start(header.len() as u64)).map_err(GitError::io("read", path))?;
    file.read_exact(&mut pack_head).map_err(GitError::io("read", path))?;
    let has_objects = pack_head[8..] != [0; 4];
    if !has_objects {
        std::fs::remove_file(path).map_err(GitError::io("remove", path))?;
    }
    Ok(has_objects)
}

/// Writes a bundle with all objects of a repository to `path`. The bundle lists those of `refs`
/// whose commits the repository has. Its prerequisites are those of `bases` that the repository
/// lacks. As a side effect, the repository is repacked into one pack.
pub async fn write_all(
    git: &Git,
    git_dir: &Path,
    refs: &BTreeMap<String, CommitId>,
    bases: &BTreeSet<CommitId>,
    path: &Path,
) -> Result<(), GitError> {
    let pack = git.command("packing a repository").in_repository(git_dir).timeout(NETWORK_TIMEOUT);
    // Keep unreachable objects, because a commit can still be built after its branch is deleted.
    pack.args(["repack", "-a", "-d", "--keep-unreachable", "--quiet"]).run_ok().await?;
    let find = git
        .command("looking for commits")
        .in_repository(git_dir)
        .stdout_bytes_max(COMMITS_BYTES_MAX);
    let names: String =
        bases.iter().chain(refs.values()).map(|commit| format!("{commit}\n")).collect();
    let found =
        find.args(["cat-file", "--batch-check=%(objectname)"]).stdin(names).run_ok().await?;
    let found = String::from_utf8_lossy(&found);
    let mut found = found.lines();
    let mut header = format!("{SIGNATURE_V2}\n");
    for (base, found) in bases.iter().zip(&mut found) {
        if found != base.as_str() {
            header.push_str(&format!("-{base} \n"));
        }
    }
    for ((name, commit), found) in refs.iter().zip(found) {
        if found == commit.as_str() {
            header.push_str(&format!("{commit} {name}\n"));
        }
    }

    header.push('\n');
    let packs = git_dir.join("objects/pack");
    let to = path.to_owned();
    let written = tokio::task::spawn_blocking(move || copy_pack(&header, &packs, &to)).await;
    written
        .unwrap_or_else(|error| Err(std::io::Error::other(error)))
        .map_err(GitError::io("write", path))
}

/// Writes `header` and the one pack in `packs` to `path`.
fn copy_pack(header: &str, packs: &Path, path: &Path) -> std::io::Result<()> {
    let is_pack = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "pack");
    let pack = std::fs::read_dir(packs)?.flatten().map(|entry| entry.path()).find(is_pack);
    let pack = pack.ok_or_else(|| std::io::Error::other("the repository has no pack"))?;
    let mut file = File::options().write(true).create_new(true).open(path)?;
    file.write_all(header.as_bytes())?;
    std::io::copy(&mut files::open(&pack, OFlag::O_RDONLY)?, &mut file).map(drop)
}

/// Adds a bundle's objects to a repository, without changing any refs. The objects that the bundle
/// builds on must be in that repository or in the repository `lender`. Returns the commits that the
/// bundle builds on.
pub async fn apply(
    git: &Git,
    git_dir: &Path,
    lender: Option<&Path>,
    path: &Path,
) -> Result<Vec<CommitId>, GitError> {
    let mut reader = BufReader::new(File::open(path).map_err(GitError::io("open", path))?);
    let mut header_len = 0;
    let mut bases = Vec::new();
    loop {
        let mut line = Vec::new();
        // A header line holds only an id and a ref name. A file with a longer line is not a bundle.
        let read = reader
            .by_ref()
            .take(4096)
            .read_until(b'\n', &mut line)
            .map_err(GitError::io("read", path))?;
        let first_is_wrong = header_len == 0
            && ![SIGNATURE_V2, SIGNATURE_V3].iter().any(|s| line.trim_ascii_end() == s.as_bytes());
        if first_is_wrong || !line.ends_with(b"\n") {
            return Err(GitError::Failed {
                what: format!("reading `{}`", path.display()),
                detail: "the file is not a git bundle".to_owned(),
            });
        }

        header_len += read as u64;
        if line == b"\n" {
            break;
        }

        let base = line.strip_prefix(b"-").and_then(|line| {
            std::str::from_utf8(line).ok()?.split_whitespace().next()?.parse().ok()
        });
        bases.extend(base);
    }

    let mut file = reader.into_inner();
    file.seek(SeekFrom::Start(header_len)).map_err(GitError::io("read", path))?;
    let mut index = git.command("unpacking a bundle").in_repository(git_dir).args([
        "index-pack",
        "--stdin",
        "--fix-thin",
    ]);
    if let Some(lender) = lender {
        index = index
            .reading(lender)
            .envs([("GIT_ALTERNATE_OBJECT_DIRECTORIES", lender.join("objects"))]);
    }
    index.timeout(NETWORK_TIMEOUT).run_with_files(Some(file), None).await?;
    Ok(bases)
}
