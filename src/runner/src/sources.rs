//! Checks out all sources of an attempt: its commit, submodules and LFS files. The same access
//! rules apply to each.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    cluster::ClusterError,
    job::GitSource,
    run::{Run, Stop, lost},
    transfer::{fetch_logins, fetch_source},
};
use swell_git::{Checkout, GitError, Mirror, Mirrors};
use swell_records::{
    build::{AttemptEnd, BuildFailure, LossReason, Phase},
    pipeline::{
        Address, Source,
        submodule::{SUBMODULES_MAX, Submodule, SubmoduleError, named_source},
    },
    repository::CommitId,
};
use swell_system::error_chain::chain;

const SUBMODULE_HINT: &str = "correct it in .gitmodules and push its commit, or leave it out with `update = none` there; an admin gives \
                              access with `swell pipeline edit` (--login, --submodule-repos) or `swell team allow` (--source)";
const LFS_HINT: &str = "push the files with `git lfs push --all`, or leave them out with `lfs.fetchexclude` in .lfsconfig; a hosted \
                        repository needs an `lfs.url` there, and the runner git-lfs";

/// A fetched commit, with its mirror and its checkout directory.
pub(super) struct Tree {
    pub mirror: Mirror,
    /// The repository's address. `None` for a hosted repository.
    address: Option<Address>,
    commit: CommitId,
    folder: PathBuf,
}

impl Tree {
    pub async fn fetch(
        mirrors: &Mirrors,
        source: GitSource,
        commit: CommitId,
        folder: PathBuf,
        max_wait: Duration,
    ) -> Result<Self, Stop> {
        let is_hosted = source.token.is_some();
        let mirror = mirrors.of(&source.url, source.token).await.map_err(stop_for)?;
        fetch_source(max_wait, || mirror.fetch_commit(&commit)).await.map_err(
            |error| match error {
                // The runner's token is at fault, not the pipeline: another runner may build it.
                GitError::Denied { .. } if is_hosted => stop_for(GitError::Failed {
                    what: "fetching".into(),
                    detail: "the server refused the runner's token".into(),
                }),
                error => stop_for(error),
            },
        )?;
        Ok(Self {
            mirror,
            address: if is_hosted { None } else { source.url.parse().ok() },
            commit,
            folder,
        })
    }
}

impl Run {
    /// The runner's mirrors with the pipeline's logins, which only this process and git see.
    pub(super) async fn mirrors(&self) -> Result<Mirrors, Stop> {
        if self.job.access.logins.is_empty() {
            return Ok(self.context.mirrors.clone());
        }
        match fetch_logins(&*self.context.cluster, self.key(), self.context.options.fetch_timeout)
            .await
        {
            Ok(logins) => {
                self.context.mirrors.with_logins(&self.job.build.pipeline, logins).map_err(stop_for)
            }
            Err(ClusterError::Fenced) => Err(Stop::Fenced),
            Err(ClusterError::Refused(why)) => Err(failed(
                why,
                "allow the secret of the login with `swell secret set NAME --pipeline PIPELINE --host HOST`",
            )),
            Err(error) => Err(lost(format!("failed to get the pipeline's logins: {error}"))),
        }
    }

    /// Checks out `root` with its submodules and LFS files.
    pub(super) async fn lay_out(
        &self,
        mirrors: &Mirrors,
        root: Tree,
        with_history: bool,
    ) -> Result<Checkout, Stop> {
        let checkout = root.mirror.checkout(&root.commit, &root.folder).await.map_err(stop_for)?;
        if with_history {
            root.mirror.add_history(&root.commit, &root.folder).await.map_err(stop_for)?;
        }

        // The commit's author chose all further addresses. That of a fork gets no credentials.
        let limited = mirrors.limited_to(self.job.allowed_sources.clone());
        let mirrors = &if self.job.build.is_of_fork() { limited.anonymous() } else { limited };
        let mut parents = vec![root];
        let mut count = 0;
        let mut bytes = 0;
        while let Some(parent) = parents.pop() {
            self.fill_lfs_files(mirrors, &parent)
                .await
                .map_err(|stop| self.blame(&parent.folder, LFS_HINT, stop))?;
            let submodules = parent.mirror.submodules(&parent.commit, &parent.folder).await;
            let submodules = submodules
                .map_err(|error| self.blame(&parent.folder, SUBMODULE_HINT, stop_for(error)))?;
            count += submodules.len();
            if count > SUBMODULES_MAX {
                let reason = format!(
                    "the commit has more than {SUBMODULES_MAX} submodules, nested ones included"
                );
                return Err(failed(reason, "leave some out with `update = none` in .gitmodules"));
            }
            for submodule in submodules {
                let folder = parent.folder.join(&submodule.path);
                let added = self.add_submodule(mirrors, &parent, submodule).await;
                let added = added.map_err(|stop| self.blame(&folder, SUBMODULE_HINT, stop))?;
                added.mirror.add_size_to(&mut bytes).await.map_err(stop_for)?;
                parents.push(added);
            }
        }
        Ok(checkout)
    }

    async fn add_submodule(
        &self,
        mirrors: &Mirrors,
        parent: &Tree,
        submodule: Submodule,
    ) -> Result<Tree, Stop> {
        let source = self
            .source_named(parent, &submodule.url)
            .map_err(|error| failed(format!("`url`: {error}"), SUBMODULE_HINT))?;
        let folder = parent.folder.join(submodule.path);
        let max_wait = self.context.options.fetch_timeout;
        let tree = Tree::fetch(mirrors, source, submodule.commit, folder, max_wait).await?;
        tree.mirror.checkout_submodule(&tree.commit, &tree.folder).await.map_err(stop_for)?;
        Ok(tree)
    }

    async fn fill_lfs_files(&self, mirrors: &Mirrors, tree: &Tree) -> Result<(), Stop> {
        if !tree.mirror.has_lfs_files(&tree.folder).await.map_err(stop_for)? {
            return Ok(());
        }
        let max_wait = self.context.options.fetch_timeout;
        let Some(url) = tree.mirror.lfs_url(&tree.commit, &tree.folder).await.map_err(stop_for)?
        else {
            return fetch_source(max_wait, || tree.mirror.fill_lfs_files(&tree.folder, false))
                .await
                .map_err(stop_for);
        };

        let source = self
            .source_named(tree, &url)
            .map_err(|error| failed(format!("`lfs.url`: {error}"), LFS_HINT))?;
        let mirror = mirrors.of(&source.url, source.token).await.map_err(stop_for)?;
        fetch_source(max_wait, || mirror.fill_lfs_files(&tree.folder, true)).await.map_err(stop_for)
    }

    fn source_named(&self, parent: &Tree, url: &str) -> Result<GitSource, SubmoduleError> {
        Ok(
            match named_source(
                url,
                parent.address.as_ref(),
                &self.job.access,
                self.job.build.is_of_fork(),
            )? {
                Source::Remote(url) => GitSource { url, token: None },
                // Only a hosted repository can refer to another hosted one, so the attempt's own
                // source URL points at the relay.
                Source::Hosted(name) => {
                    let (relay, _) = self.job.source.url.rsplit_once('/').unwrap_or_default();
                    GitSource {
                        url: format!("{relay}/{name}.git"),
                        token: self.job.source.token.clone(),
                    }
                }
            },
        )
    }

    /// Adds the path of the submodule at `folder` to the reason in `stop`, unless `folder` is the
    /// workspace. A failure also gets `hint`.
    fn blame(&self, folder: &Path, hint: &str, stop: Stop) -> Stop {
        let path = folder.strip_prefix(self.folder.workspace()).unwrap_or(folder).to_string_lossy();
        let about =
            if path.is_empty() { String::new() } else { format!("submodule `{path:.200}`: ") };
        match stop {
            Stop::End(AttemptEnd::Failed(failure)) => failed(about + &failure.reason, hint),
            Stop::End(AttemptEnd::Lost(LossReason::Reported(why))) => lost(about + &why),
            stop => stop,
        }
    }
}

/// Fails the build in its checkout phase.
pub(super) fn failed(reason: String, hint: &str) -> Stop {
    Stop::End(AttemptEnd::Failed(BuildFailure {
        phase: Phase::Checkout,
        reason,
        hint: hint.to_owned(),
        output: String::new(),
    }))
}

/// Classifies a git error. The build fails if no retry can succeed. Otherwise the attempt is lost,
/// because it may work later or on another runner.
pub(super) fn stop_for(error: GitError) -> Stop {
    let hint = match &error {
        GitError::RefNotFound { .. } => {
            "push the commit again, or build another one: `swell build PIPELINE --ref BRANCH`"
        }
        GitError::PathNotFound { .. } => {
            "add the file and push again, or register the pipeline with the right path: `swell pipeline create`"
        }
        GitError::NoRepository { .. } | GitError::Invalid { .. } | GitError::Address(_) => {
            "register the pipeline with the right address: `swell pipeline create`"
        }
        GitError::Denied { .. } => {
            "check the pipeline's login with its host keys, or the runner's `[[git.credential]]`"
        }
        GitError::NotAllowed { .. } => {
            "the runner needs the same `[git]` as the server; ask its operator"
        }
        GitError::TooLarge { .. } => "make it smaller and push again",
        GitError::Lfs { .. } => LFS_HINT,
        GitError::Unusable(_) => SUBMODULE_HINT,
        _ => return lost(chain(&error)),
    };
    failed(error.to_string(), hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn git_error_is_lost_only_when_it_may_work_later() {
        let url = || "https://h/x.git".to_owned();
        let is_lost = |error| matches!(stop_for(error), Stop::End(AttemptEnd::Lost(_)));
        assert!(is_lost(GitError::Unreachable { url: url(), detail: String::new() }));
        assert!(is_lost(GitError::Failed {
            what: "fetching".into(),
            detail: "the sky fell".into()
        }));
        assert!(!is_lost(GitError::NoRepository { url: url(), detail: String::new() }));
        assert!(!is_lost(GitError::RefNotFound { reference: "1234".into(), url: url() }));
    }
}
