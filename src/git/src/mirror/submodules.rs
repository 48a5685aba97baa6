//! Finds the submodules of a commit. Git never fetches a submodule itself. Each is fetched into its
//! own mirror, like any other source.

use std::{collections::BTreeMap, path::Path};

use nix::fcntl::OFlag;

use super::Mirror;
use crate::{error::GitError, files};
use swell_records::{pipeline::submodule::Submodule, repository::CommitId};

/// Maximum size of the settings in `.gitmodules` or `.lfsconfig`, in bytes.
const SETTINGS_BYTES_MAX: usize = 128 << 10;

impl Mirror {
    /// Returns the submodules of `commit`, except those with `update = none`. The commit must be
    /// checked out at the canonical path `tree`.
    ///
    /// Errors: `Unusable`, `TooLarge`, `Failed`.
    pub async fn submodules(
        &self,
        commit: &CommitId,
        tree: &Path,
    ) -> Result<Vec<Submodule>, GitError> {
        let settings = self.settings_in(commit, tree, ".gitmodules").await?;
        let mut urls = BTreeMap::new();
        for (section, path) in settings
            .iter()
            .filter_map(|(key, path)| Some((key.strip_suffix(".path")?, path.as_str())))
        {
            let value =
                |key: &str| settings.get(&format!("{section}.{key}")).cloned().unwrap_or_default();
            if path.split('/').any(|part| matches!(part, "" | "." | ".." | ".git"))
                || path.contains(char::is_control)
            {
                return Err(GitError::Unusable(
                    "`.gitmodules` has a path that is not a directory of the repository".to_owned(),
                ));
            }
            if value("update") != "none" {
                urls.insert(path, value("url"));
            }
        }

        if urls.is_empty() {
            return Ok(Vec::new());
        }
        // So that `git submodule update --init` in a build finds nothing left to do.
        files::append(&tree.join(".git/config"), "[submodule]\n\tactive = .\n".to_owned()).await?;

        let list = self.local("looking for submodules").args([
            "ls-tree",
            "-z",
            "--full-tree",
            commit.as_str(),
            "--",
        ]);
        let listing = list.args(urls.keys()).run_ok().await?;

        let submodule = |entry: &str| {
            let (commit, path) = entry.strip_prefix("160000 commit ")?.split_once('\t')?;
            Some(Submodule {
                path: path.to_owned(),
                url: urls.remove(path)?,
                commit: commit.parse().ok()?,
            })
        };
        Ok(String::from_utf8_lossy(&listing).split('\0').filter_map(submodule).collect())
    }

    /// Checks out `commit` into the empty directory that the parent's checkout created. Fails if a
    /// crafted tree has put a link there instead.
    ///
    /// Errors: `Unusable`, and those of [`Mirror::checkout`].
    pub async fn checkout_submodule(&self, commit: &CommitId, dest: &Path) -> Result<(), GitError> {
        let opened = files::run_blocking("open", dest, |dest| {
            files::open(dest, OFlag::O_DIRECTORY).map(drop)
        })
        .await;
        opened.map_err(|_| {
            GitError::Unusable("its path is not a directory of the repository".to_owned())
        })?;
        self.checkout(commit, dest).await.map(drop)
    }

    /// Returns the settings in the commit's `file`, by their full keys. Starts no process if `tree`
    /// has no such file.
    pub(super) async fn settings_in(
        &self,
        commit: &CommitId,
        tree: &Path,
        file: &str,
    ) -> Result<BTreeMap<String, String>, GitError> {
        if tokio::fs::symlink_metadata(tree.join(file)).await.is_err() {
            return Ok(BTreeMap::new());
        }
        let read = self.local(format!("`{file}`")).args([
            "config",
            "--no-includes",
            "--list",
            "-z",
            "--blob",
        ]);

        let read = read
            .args([format!("{commit}:{file}")])
            .stdout_bytes_max(SETTINGS_BYTES_MAX)
            .run()
            .await?;
        if !read.success {
            return Err(GitError::Unusable(format!(
                "`{file}` cannot be parsed; `git config --list --file {file}` says why"
            )));
        }

        let text = String::from_utf8_lossy(&read.stdout);
        Ok(text
            .split('\0')
            .filter_map(|entry| entry.split_once('\n'))
            .map(|(key, value)| (key.into(), value.into()))
            .collect())
    }
}
