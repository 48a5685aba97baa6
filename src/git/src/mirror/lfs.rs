//! Fetches Git LFS files with a confined `git-lfs`. The LFS objects are kept in the mirror of the
//! address that they came from, and count toward its size limit.

use std::path::Path;

use super::Mirror;
use crate::{
    command::{Invocation, NETWORK_TIMEOUT},
    error::GitError,
    files,
};
use swell_records::repository::CommitId;

const SMUDGE: [&str; 4] =
    ["-c", "filter.lfs.process=git-lfs filter-process", "-c", "filter.lfs.required=true"];

/// Lets `git status` in a build find the files unchanged.
const CLEAN: &str = "[filter \"lfs\"]\n\tclean = git-lfs clean -- %f\n";

impl Mirror {
    /// Whether the checkout at the canonical path `tree` has files in LFS. Errors: `Failed`.
    pub async fn has_lfs_files(&self, tree: &Path) -> Result<bool, GitError> {
        let list =
            self.in_tree("looking for LFS files", tree).envs([("GIT_LITERAL_PATHSPECS", "0")]);
        match list.args(["ls-files", "--", ":(attr:filter=lfs)"]).stdout_bytes_max(0).run_ok().await
        {
            Err(GitError::TooLarge { .. }) => Ok(true),
            none => none.map(|_| false),
        }
    }

    /// Returns the address of the LFS server in the commit's `.lfsconfig`, without checking whether
    /// it is allowed. Errors: `Unusable`, `TooLarge`.
    pub async fn lfs_url(
        &self,
        commit: &CommitId,
        tree: &Path,
    ) -> Result<Option<String>, GitError> {
        Ok(self.settings_in(commit, tree, ".lfsconfig").await?.remove("lfs.url"))
    }

    /// Replaces the LFS pointers in the checkout at `tree` with files fetched from this mirror's
    /// address. That address is an LFS server if `is_lfs_url` is set, and otherwise a repository.
    ///
    /// Errors: `Lfs`, `Unreachable`, `TooLarge`, `TimedOut`, `Failed`.
    pub async fn fill_lfs_files(&self, tree: &Path, is_lfs_url: bool) -> Result<(), GitError> {
        let _one_at_a_time = self.turns.fetching.acquire().await.ok();
        let had_objects = tokio::fs::try_exists(self.git_dir.join("lfs")).await.unwrap_or(false);
        match self.fetch_lfs(tree, is_lfs_url).await {
            // The failed fetch removed the objects of earlier commits, so this commit's objects may
            // now fit.
            Err(GitError::TooLarge { .. }) if had_objects => {
                self.fetch_lfs(tree, is_lfs_url).await?
            }
            fetched => fetched?,
        }

        // Without its index, git rewrites every file. The process that writes them has neither
        // network access nor credentials.
        files::remove(&tree.join(".git/index")).await?;
        let checkout =
            self.with_lfs_objects("checking out LFS files", tree).writing(tree).args(SMUDGE);
        checkout.args(["checkout", "--quiet", "--force", "--detach", "HEAD"]).run_ok().await?;
        files::append(&tree.join(".git/config"), CLEAN.to_owned()).await
    }

    async fn fetch_lfs(&self, tree: &Path, is_lfs_url: bool) -> Result<(), GitError> {
        let objects = self.git_dir.join("lfs");
        tokio::fs::create_dir_all(&objects).await.map_err(GitError::io("create", &objects))?;
        // Check that the directory to be granted is not a link that git left behind.
        files::run_blocking("open", &objects, |objects| {
            files::open(objects, nix::fcntl::OFlag::O_DIRECTORY).map(drop)
        })
        .await?;
        self.git.hand_over(&objects)?;

        let fetch =
            self.remote.reach_lfs(self.with_lfs_objects("fetching LFS files", tree), is_lfs_url);
        let output = self.within_size(fetch.args(["lfs", "fetch", "origin", "HEAD"]).run()).await;
        if let Err(GitError::TooLarge { .. }) = output {
            files::remove(&objects).await?;
        }
        let output = output?;
        if output.success { Ok(()) } else { Err(GitError::of_lfs(self.url(), &output.stderr)) }
    }

    fn in_tree(&self, what: &str, tree: &Path) -> Invocation {
        self.git.command(what).reading(tree).args(["-C"]).args([tree])
    }

    fn with_lfs_objects(&self, what: &str, tree: &Path) -> Invocation {
        let objects = self.git_dir.join("lfs");
        let command = self
            .in_tree(what, tree)
            .writing(&objects)
            .timeout(NETWORK_TIMEOUT)
            .envs([("TMPDIR", &objects)]);
        command.args(["-c".to_owned(), format!("lfs.storage={}", objects.display())])
    }
}
