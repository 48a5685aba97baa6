//! Keeps the packs of a mirror few: each fetch leaves one, and git looks for an object in all of
//! them. Knows nothing of who fetches.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    command::{Git, NETWORK_TIMEOUT},
    error::GitError,
    files,
};

/// How a mirror survives power cuts: what it fetches stays in packs, which are synced with the refs
/// that lead to them. A loose object would cost a sync of its own.
pub(crate) const DURABLE: [&str; 4] = ["-c", "fetch.unpackLimit=1", "-c", "core.fsync=committed"];

/// Packs beyond which they are merged. More than are left after that, even in the largest
/// repositories.
const PACKS_MAX: usize = 30;

/// How often a mirror is packed as a whole, which drops what no ref has led to for two weeks.
const PACK_ALL_EVERY: Duration = Duration::from_secs(7 * 24 * 3600);

/// The file in a mirror that was written when it was last packed as a whole.
const PACKED: &str = "groundswell-packed";

/// Whether a repository has so many packs that [`merge`] should run.
pub(crate) async fn are_many(git_dir: &Path) -> bool {
    let packs = git_dir.join("objects/pack");
    let count = tokio::task::spawn_blocking(move || {
        let entries = std::fs::read_dir(packs).into_iter().flatten().flatten();
        entries
            .filter(|entry| entry.path().extension().is_some_and(|extension| extension == "pack"))
            .count()
    });
    count.await.is_ok_and(|count| count > PACKS_MAX)
}

/// Merges the small packs of a repository. A pack is written anew only once the smaller ones have
/// half as many objects, so the cost follows what was fetched, not what there is. Others may read
/// and fetch meanwhile.
pub(crate) async fn merge(git: &Git, git_dir: &Path) -> Result<(), GitError> {
    let packed = git_dir.join(PACKED);
    let age = age_of(packed.clone()).await;
    let is_due = age.is_some_and(|age| age >= PACK_ALL_EVERY);
    let how: &[&str] =
        if is_due { &["--cruft", "--cruft-expiration=2.weeks.ago"] } else { &["--geometric=2"] };
    let repack = git
        .command("merging packs")
        .in_repository(git_dir)
        .args(DURABLE)
        .args(["repack", "-d", "-n", "--quiet"])
        .args(how);
    repack.timeout(NETWORK_TIMEOUT).run_ok().await?;
    if is_due || age.is_none() {
        files::touch(&packed).await?;
    }
    Ok(())
}

/// How long ago a file was written; `None` where there is none.
async fn age_of(path: PathBuf) -> Option<Duration> {
    let written = tokio::fs::metadata(path).await.ok()?.modified().ok()?;
    Some(written.elapsed().unwrap_or_default())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{collections::BTreeSet, time::SystemTime};

    use super::*;

    /// Adds a pack of `count` objects that no ref leads to.
    async fn add_pack(git: &Git, git_dir: &Path, count: usize, seed: usize) {
        let blobs: String =
            (0..count).map(|number| format!("blob\ndata <<END\n{seed} {number}\nEND\n")).collect();
        let import = git.command("importing").in_repository(git_dir).args([
            "-c",
            "fastimport.unpackLimit=0",
            "fast-import",
            "--quiet",
        ]);
        import.stdin(blobs).run_ok().await.unwrap();
    }

    fn packs(git_dir: &Path) -> BTreeSet<PathBuf> {
        let entries = std::fs::read_dir(git_dir.join("objects/pack"))
            .unwrap()
            .map(|entry| entry.unwrap().path());
        entries
            .filter(|path| path.extension().is_some_and(|extension| extension == "pack"))
            .collect()
    }

    #[tokio::test]
    async fn small_packs_are_merged_and_the_large_one_is_not_written_again() {
        let dir = tempfile::tempdir().unwrap();
        let (git, git_dir) =
            (Git::with_config_in(dir.path()).await.unwrap(), dir.path().join("x.git"));
        git.init(&git_dir, "main").await.unwrap();
        add_pack(&git, &git_dir, 100, 0).await;
        let large = packs(&git_dir);
        for seed in 1..=PACKS_MAX {
            assert!(!are_many(&git_dir).await);
            add_pack(&git, &git_dir, 1, seed).await;
        }
        assert!(are_many(&git_dir).await);
        merge(&git, &git_dir).await.unwrap();
        let merged = packs(&git_dir);
        assert_eq!(merged.len(), 2, "{merged:?}");
        assert!(merged.is_superset(&large), "the large pack was written again");
        let count = git.command("counting").in_repository(&git_dir).args([
            "cat-file",
            "--batch-all-objects",
            "--batch-check",
        ]);
        let objects = String::from_utf8(count.run_ok().await.unwrap()).unwrap();
        assert_eq!(objects.lines().count(), 100 + PACKS_MAX, "what no ref leads to stays, too");

        let week_ago = SystemTime::now() - PACK_ALL_EVERY;
        std::fs::File::options()
            .write(true)
            .open(git_dir.join(PACKED))
            .unwrap()
            .set_modified(week_ago)
            .unwrap();
        merge(&git, &git_dir).await.unwrap();
        assert!(packs(&git_dir).is_disjoint(&merged), "it was not packed as a whole");
        assert!(age_of(git_dir.join(PACKED)).await.unwrap() < PACK_ALL_EVERY);
    }
}
