//! Removes what a killed git leaves in a repository: locks, unfinished packs, and pushes that were
//! not accepted. Nothing else removes them. The caller must ensure that no other process is using
//! the repository.

use std::{
    io,
    path::{Path, PathBuf},
};

use crate::error::GitError;

/// Removes three kinds of leftovers:
///
/// - Lock files of refs and of the repository, which would make every later change fail.
/// - `.keep` files of packs, which would keep those packs from ever being merged.
/// - An unfinished `packed-refs.new`, which would prevent the deletion of any packed ref.
pub async fn remove_locks(git_dir: &Path) {
    let git_dir = git_dir.to_owned();
    run_blocking(move || {
        let ends_in = |ending: &'static str| {
            move |path: &PathBuf| path.extension().is_some_and(|extension| extension == ending)
        };
        let refs = walkdir::WalkDir::new(git_dir.join("refs"))
            .into_iter()
            .flatten()
            .map(|entry| entry.into_path());
        let of_packs = below(&git_dir.join("objects/pack")).filter(ends_in("keep"));
        let on_top = below(&git_dir)
            .filter(|path| ends_in("lock")(path) || path.ends_with("packed-refs.new"));
        for leftover in on_top.chain(refs.filter(ends_in("lock"))).chain(of_packs) {
            remove(&leftover);
        }
    })
    .await;
}

/// Removes the objects of pushes that were not accepted, which may take gigabytes. Git leaves them
/// behind even when it is asked to terminate.
pub async fn remove_pushes(git_dir: &Path) {
    let objects = git_dir.join("objects");
    run_blocking(move || {
        for push in below(&objects).filter(|path| begins(path, &["tmp_objdir-"])) {
            remove(&push);
        }
    })
    .await;
}

/// Removes unfinished packs.
pub async fn remove_half_packs(git_dir: &Path) {
    let packs = git_dir.join("objects/pack");
    run_blocking(move || {
        for half in below(&packs).filter(|path| begins(path, &["tmp_", ".tmp-"])) {
            remove(&half);
        }
    })
    .await;
}

/// Removes all kinds of leftovers from every repository under `root`. Fails if `root` cannot be
/// listed.
pub async fn remove_all(root: &Path) -> Result<(), GitError> {
    let mut entries = tokio::fs::read_dir(root).await.map_err(GitError::io("list", root))?;
    while let Some(entry) = entries.next_entry().await.map_err(GitError::io("list", root))? {
        let git_dir = entry.path();
        if git_dir.extension().is_some_and(|extension| extension == "git") {
            remove_locks(&git_dir).await;
            remove_pushes(&git_dir).await;
            remove_half_packs(&git_dir).await;
        }
    }
    Ok(())
}

async fn run_blocking(work: impl FnOnce() + Send + 'static) {
    if let Err(error) = tokio::task::spawn_blocking(work).await {
        tracing::warn!(%error, "failed to look for leftovers of git");
    }
}

fn below(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn begins(path: &Path, prefixes: &[&str]) -> bool {
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    prefixes.iter().any(|prefix| name.starts_with(prefix.as_bytes()))
}

fn remove(path: &Path) {
    // A link in the path could lead out of the repository.
    if !path.parent().is_some_and(|folder| folder.canonicalize().is_ok_and(|real| real == folder)) {
        return;
    }
    match swell_system::removal::remove_tree(path) {
        Ok(()) => {
            tracing::warn!(path = %path.display(), "removed leftovers of a killed git command")
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => {
            tracing::warn!(%error, path = %path.display(), "failed to remove leftovers of a git command")
        }
    }
}
