//! Reads each push once for all pipelines of its repository, so git runs only a few times however
//! many pipelines there are. The model decides which of them build the push.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

use crate::sources::remotes::Remotes;
use swell_git::{CommitFiles, GitError};
use swell_pipeline_file::FILE_BYTES_MAX;
use swell_records::{
    pipeline::{Pipeline, SkipReason, Source},
    repository::CommitId,
};
use swell_repositories::HostedRepositories;
use swell_rules::source::{
    pipeline::affected::AffectedFiles,
    push::{MovedRef, PushDecision, PushedFile},
};
use swell_values::ids::RepositoryName;

/// Number of reads that are cached, so that a pipeline that reaches a push late can reuse the
/// result. With 2,000 pipelines in a repository, one read takes 300 kB.
const READS_KEPT: usize = 32;

/// A branch that moved from `old` to `new`. `old` is `None` if the branch is new or was never
/// considered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PushedRange {
    pub source: Source,
    pub old: Option<CommitId>,
    pub new: CommitId,
}

/// Decisions on a push, by the path of the pipeline file.
type Decisions = BTreeMap<String, PushDecision>;

type Read<T> = Shared<BoxFuture<'static, Result<Arc<T>, Arc<GitError>>>>;

/// Reads pushes to hosted and remote repositories.
pub(crate) struct PushReads {
    repositories: HostedRepositories,
    remotes: Arc<Remotes>,
    reads: SharedReads<Decisions>,
}

/// The running reads and the latest completed ones, oldest first.
#[derive(Default)]
struct SharedReads<T>(Mutex<VecDeque<(PushedRange, Read<T>)>>);

impl PushReads {
    /// Reads from the caches of `repositories`, and fetches only from `remotes`.
    pub fn new(repositories: HostedRepositories, remotes: Arc<Remotes>) -> Self {
        Self { repositories, remotes, reads: SharedReads::default() }
    }

    /// Returns the decision on a push for `pipeline`. `others` returns the pipeline files of all
    /// the repository's pipelines, which are read at the same time.
    ///
    /// # Errors
    /// When the push could not be read.
    pub async fn decision(
        &self,
        push: &PushedRange,
        pipeline: &Pipeline,
        others: impl FnOnce() -> BTreeSet<String>,
    ) -> Result<PushDecision, Arc<GitError>> {
        let file = pipeline.file.as_str();
        let read_all = || {
            let mut files = others();
            files.insert(file.to_owned());
            self.read(pipeline, push, files)
        };
        if let Some(decision) = self.reads.of(push, read_all).await?.get(file) {
            return Ok(decision.clone());
        }
        // The pipeline was created after the shared read, so read its file separately.
        let own = self.read(pipeline, push, BTreeSet::from([file.to_owned()])).await?;
        Ok(own.get(file).cloned().unwrap_or(PushDecision::Skip(SkipReason::NoPipelineFile)))
    }

    /// The text of the pipeline file in `commit`. None if it is missing or too large.
    ///
    /// # Errors
    /// When the commit could not be read.
    pub async fn pipeline_file(
        &self,
        pipeline: &Pipeline,
        commit: &CommitId,
    ) -> Result<Option<String>, GitError> {
        let commits = commit_files(&self.repositories, &self.remotes, pipeline, commit).await?;
        let paths = [pipeline.file.as_str()];
        let mut text = None;
        let found = commits.files_at(commit, &paths, FILE_BYTES_MAX, |_, content| {
            text = content.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        });
        found.await?;
        Ok(text)
    }

    /// Gives the moved `tags` of a hosted repository their commits, and leaves out those that have
    /// not moved after all. A tag that names no commit counts as deleted.
    ///
    /// # Errors
    /// When the repository could not be read.
    pub async fn peel(
        &self,
        repository: &RepositoryName,
        mut tags: Vec<MovedRef>,
    ) -> Result<Vec<MovedRef>, GitError> {
        let objects: Vec<CommitId> =
            tags.iter().filter_map(|tag| tag.new.as_ref()).map(|(id, _)| id.clone()).collect();
        let commits = self.repositories.commit_files(repository).await?.peel(&objects).await?;
        for (tag, commit) in tags.iter_mut().filter(|tag| tag.new.is_some()).zip(commits) {
            tag.new = commit.zip(tag.new.take().map(|(_, pusher)| pusher));
        }
        tags.retain(|tag| tag.old.as_ref() != tag.new.as_ref().map(|(commit, _)| commit));
        Ok(tags)
    }

    fn read(
        &self,
        pipeline: &Pipeline,
        push: &PushedRange,
        files: BTreeSet<String>,
    ) -> impl Future<Output = Result<Decisions, GitError>> + Send + use<> {
        read(
            self.repositories.clone(),
            Arc::clone(&self.remotes),
            pipeline.clone(),
            push.clone(),
            files,
        )
    }
}

impl<T: Send + Sync + 'static> SharedReads<T> {
    /// Returns the result of `read` for `push`, shared by all callers. If the read fails, all
    /// waiting callers get the error, and the next caller starts a new read.
    async fn of<F>(
        &self,
        push: &PushedRange,
        read: impl FnOnce() -> F,
    ) -> Result<Arc<T>, Arc<GitError>>
    where
        F: Future<Output = Result<T, GitError>> + Send + 'static,
    {
        let read = {
            let mut reads = self.reads();
            let known = reads.iter().find(|(known, _)| known == push).map(|(_, read)| read.clone());
            known.unwrap_or_else(|| {
                let read = in_own_task(read()).boxed().shared();
                reads.push_back((push.clone(), read.clone()));
                let beyond = reads.len().saturating_sub(READS_KEPT);
                reads.drain(..beyond);
                read
            })
        };

        let found = read.clone().await;
        if let Err(error) = &found {
            let mut reads = self.reads();
            let count = reads.len();
            reads.retain(|(_, kept)| !kept.ptr_eq(&read));
            if reads.len() < count {
                let PushedRange { source, new, .. } = push;
                tracing::warn!(?source, commit = %new, %error, "failed to read a pushed commit");
            }
        }
        found
    }

    fn reads(&self) -> MutexGuard<'_, VecDeque<(PushedRange, Read<T>)>> {
        self.0.lock()
    }
}

/// Runs a read in its own task, so that it continues if its first caller is gone. A panic in the
/// read becomes an error.
async fn in_own_task<T: Send + 'static>(
    read: impl Future<Output = Result<T, GitError>> + Send + 'static,
) -> Result<Arc<T>, Arc<GitError>> {
    let read = AbortOnDropHandle::new(tokio::spawn(read)).await;
    let failed = |error: JoinError| GitError::Failed {
        what: "reading a push".to_owned(),
        detail: error.to_string(),
    };
    read.map_err(failed).flatten().map(Arc::new).map_err(Arc::new)
}

/// Opens the commits of the source of `pipeline`, and ensures that they include `commit`.
async fn commit_files(
    repositories: &HostedRepositories,
    remotes: &Remotes,
    pipeline: &Pipeline,
    commit: &CommitId,
) -> Result<CommitFiles, GitError> {
    match &pipeline.source {
        Source::Hosted(repository) => repositories.commit_files(repository).await,
        Source::Remote(url) => remotes.commit_files(pipeline, url, commit).await,
    }
}

/// Reads from the pushed commit what the model needs to decide on the push, for the pipelines with
/// `files`.
async fn read(
    repositories: HostedRepositories,
    remotes: Arc<Remotes>,
    pipeline: Pipeline,
    PushedRange { old, new, .. }: PushedRange,
    files: BTreeSet<String>,
) -> Result<Decisions, GitError> {
    let commits = commit_files(&repositories, &remotes, &pipeline, &new).await?;
    let changed = commits.changed_paths(old.as_ref(), &new).await.ok();
    let mut affected = AffectedFiles::new(files, changed);
    while let Some(unread) = affected.take_unread() {
        let paths: Vec<&str> = unread.iter().map(String::as_str).collect();
        let found = commits.files_at(&new, &paths, FILE_BYTES_MAX, |path, content| {
            let text = content.map(String::from_utf8_lossy);
            affected.add(path, text.as_deref().map_or(PushedFile::TooLarge, PushedFile::Text));
        });
        found.await?;
    }
    Ok(affected.decisions())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn push(new: u8) -> PushedRange {
        PushedRange {
            source: Source::Hosted("shop".parse().unwrap()),
            old: None,
            new: format!("{new:040x}").parse().unwrap(),
        }
    }

    #[tokio::test]
    async fn push_is_read_once_for_all_pipelines_and_again_after_a_failure() {
        let reads = SharedReads::<Decisions>::default();
        let count = AtomicUsize::new(0);
        let ask = async |number: u8, fails: bool| {
            let read = || {
                count.fetch_add(1, Ordering::Relaxed);
                async move {
                    tokio::task::yield_now().await;
                    let error =
                        GitError::Failed { what: "reading".to_owned(), detail: "no".to_owned() };
                    if fails { Err(error) } else { Ok(Decisions::new()) }
                }
            };
            reads.of(&push(number), read).await
        };

        let failed = futures::future::join_all((0..2000).map(|_| ask(1, true))).await;
        assert!(failed.iter().all(Result::is_err));
        assert_eq!(count.load(Ordering::Relaxed), 1);
        for number in [1, 2, 1] {
            let found = futures::future::join_all((0..2000).map(|_| ask(number, false))).await;
            assert!(found.iter().all(Result::is_ok));
        }

        assert_eq!(count.load(Ordering::Relaxed), 3);
        for number in 0..=u8::MAX {
            ask(number, false).await.unwrap();
        }
        assert_eq!(reads.reads().len(), READS_KEPT);
    }
}
