//! Limits the number of packs in a mirror. Each fetch adds a pack, and git searches all of them for
//! every object.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    command::{Git, NETWORK_TIMEOUT},
    error::GitError,
    files,
};

/// Options that let a mirror survive a power failure. Fetched objects stay in packs, which are
/// synced together with their refs. Each loose object would cost a sync of its own.
pub(crate) const DURABLE: [&str; 4] = ["-c", "fetch.unpackLimit=1", "-c", "core.fsync=committed"];

/// Number of packs above which they are merged. A merge leaves fewer than this, even in the largest
/// repositories.
const PACKS_MAX: usize = 30;

/// Interval between full repacks of a mirror. A full repack drops objects that have been
/// unreachable for two weeks.
const PACK_ALL_EVERY: Duration = Duration::from_secs(7 * 24 * 3600);

/// The marker file in a mirror that records the time of the last full repack.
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

/// Merges the small packs of a repository. A pack is rewritten only once the smaller packs have
/// half as many objects. The cost therefore depends on how much was fetched, and not on the
/// repository's size. Reads and fetches may run concurrently.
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

/// Time since a file was last written, or `None` if it does not exist.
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
        let git = Git::with_config_in(dir.path()).await.unwrap();
        let git_dir = dir.path().join("x.git");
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
