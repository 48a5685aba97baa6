//! The [`PushSink`] of a server. Bundles go to the content store, and ref updates go through the
//! state machine.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use futures::{StreamExt, TryStreamExt, future::BoxFuture};
use sha2::{Digest as _, Sha256};
use tokio::{fs::File, io::AsyncWriteExt};
use tokio_util::io::ReaderStream;

use crate::{Builders, PushRequest, PushSink, RepositoryState, SinkError};
use swell_artifacts::store::{ContentStore, StoreError};
use swell_raft::{Node, View};
use swell_records::{
    rejection::Rejection,
    repository::{Bundle, BundleRange, Ref, Repository, RepositoryAction},
    tables::{ReadTables, Scan, TablesError, key},
};
use swell_values::{digest::Digest, ids::RepositoryName, principal::Principal, units::ByteSize};
use swell_wire::interfaces::{Proposal, ProposeError, Proposer};

/// How long the disk may take for the next chunk of a bundle.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

/// Stores the pushes to this server's hosted repositories, and reads their refs from the cluster's
/// state.
pub struct RaftPushSink {
    pub node: Node,
    pub proposer: Arc<dyn Proposer>,
    /// The store that keeps the bundles of pushes.
    pub content: Arc<dyn ContentStore>,
    /// Puts the remedies of a refusal into words, which this crate does not know.
    pub hint: fn(&Rejection) -> String,
}

impl PushSink for RaftPushSink {
    fn hint(&self, rejection: &Rejection) -> String {
        (self.hint)(rejection)
    }

    fn store<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, Result<(Digest, ByteSize), SinkError>> {
        Box::pin(async move { self.keep(path).await.map_err(SinkError::failed("store a bundle")) })
    }

    fn builders<'a>(
        &'a self,
        repository: &'a RepositoryName,
        pusher: &'a Principal,
    ) -> BoxFuture<'a, Result<Builders, SinkError>> {
        let view = self.node.view();
        let name = repository.clone();
        let pusher = pusher.clone();
        Box::pin(async move {
            let read = tokio::task::spawn_blocking(move || Builders::read(&view, &name, &pusher));
            read.await
                .map_err(SinkError::failed("read the pipelines"))?
                .map_err(SinkError::failed("read the pipelines"))
        })
    }

    fn push(&self, request: PushRequest) -> BoxFuture<'_, Result<(), SinkError>> {
        Box::pin(async move { self.accept(request).await })
    }

    fn revision<'a>(
        &'a self,
        repository: &'a RepositoryName,
    ) -> BoxFuture<'a, Result<Option<u64>, SinkError>> {
        Box::pin(async move { self.read(repository, revision).await })
    }

    fn state<'a>(
        &'a self,
        repository: &'a RepositoryName,
    ) -> BoxFuture<'a, Result<Option<RepositoryState>, SinkError>> {
        Box::pin(async move { self.read(repository, state).await })
    }

    fn bundles<'a>(
        &'a self,
        repository: &'a RepositoryName,
    ) -> BoxFuture<'a, Result<Vec<Bundle>, SinkError>> {
        Box::pin(async move { self.read(repository, bundles).await })
    }

    fn bundle<'a>(
        &'a self,
        bundle: &'a Bundle,
        destination: &'a Path,
    ) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(async move {
            fetch(&*self.content, bundle.digest, bundle.size, destination)
                .await
                .map_err(SinkError::failed("fetch a bundle"))
        })
    }

    fn merge<'a>(
        &'a self,
        repository: &'a RepositoryName,
        replaced: BundleRange,
        path: &'a Path,
    ) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(async move {
            let bundle = self.store(path).await?;
            let action =
                RepositoryAction::MergeBundles { repository: repository.clone(), replaced, bundle };
            match self
                .proposer
                .propose(Proposal::new(action, Principal::system("repositories")))
                .await
            {
                Ok(_) => Ok(()),
                Err(ProposeError::Rejected(rejection)) => Err(SinkError::Refused(rejection)),
                Err(error) => Err(SinkError::Undecided(error)),
            }
        })
    }
}

impl RaftPushSink {
    /// Reads the cluster's current state of `repository`, with a linearizable read.
    async fn read<T: Send + 'static>(
        &self,
        repository: &RepositoryName,
        read: fn(&View, &RepositoryName) -> Result<T, TablesError>,
    ) -> Result<T, SinkError> {
        let view = self.node.linearizable_view().await.map_err(SinkError::Undecided)?;
        let name = repository.clone();
        let read = tokio::task::spawn_blocking(move || read(&view, &name)).await;
        read.map_err(SinkError::failed("read a repository"))?
            .map_err(SinkError::failed("read a repository"))
    }

    async fn accept(&self, request: PushRequest) -> Result<(), SinkError> {
        let repository = request.repository.clone();
        let updates = request.updates.clone();
        let bundle = request.bundle;
        let action = RepositoryAction::Push { repository, updates, bundle };
        match self.proposer.propose(Proposal::new(action, request.pusher.clone())).await {
            Ok(_) => Ok(()),
            Err(ProposeError::Rejected(Rejection::RefMoved { .. }))
                if self.is_done(&request).await? =>
            {
                Ok(())
            }
            Err(ProposeError::Rejected(rejection)) => Err(SinkError::Refused(rejection)),
            Err(error) => Err(SinkError::Undecided(error)),
        }
    }

    /// Whether every ref already has the value that the push wants. That means that the push was
    /// applied, but its response was lost.
    async fn is_done(&self, request: &PushRequest) -> Result<bool, SinkError> {
        let Some(now) = self.state(&request.repository).await? else { return Ok(false) };
        Ok(request.updates.iter().all(|update| now.refs.get(&update.name) == update.new.as_ref()))
    }

    async fn keep(&self, path: &Path) -> Result<(Digest, ByteSize), StoreError> {
        let file = File::open(path).await.map_err(StoreError::Incoming)?;
        let stored =
            self.content.put(ReaderStream::with_capacity(file, 256 << 10).boxed(), None).await?;
        Ok((stored.digest, ByteSize(stored.size)))
    }
}

/// Writes the object `digest` to a new file, but never more than `size` bytes. The limit keeps
/// anyone with write access to a bucket from filling a server's disk.
async fn fetch(
    store: &dyn ContentStore,
    digest: Digest,
    size: ByteSize,
    destination: &Path,
) -> Result<(), StoreError> {
    let stored = store.stat(digest).await?.ok_or(StoreError::NotFound(digest))?;
    let mut content = store.get_range(digest, 0..stored.size.min(size.0)).await?;
    let mut file = File::create_new(destination).await.map_err(StoreError::Incoming)?;
    let mut hasher = Sha256::new();
    while let Some(chunk) = tokio::time::timeout(CHUNK_TIMEOUT, content.try_next())
        .await
        .map_err(std::io::Error::from)
        .flatten()
        .map_err(StoreError::Incoming)?
    {
        hasher.update(&chunk);
        file.write_all(&chunk).await.map_err(StoreError::Incoming)?;
    }

    file.flush().await.map_err(StoreError::Incoming)?;
    let found = Digest(hasher.finalize().into());
    if found != digest {
        // Quarantine the damaged copy, so that the next read finds another one.
        store.scrub(digest).await?;
        return Err(StoreError::Mismatch { expected: digest, found, size: stored.size });
    }
    Ok(())
}

fn revision(tables: &impl ReadTables, name: &RepositoryName) -> Result<Option<u64>, TablesError> {
    Ok(tables.get::<Repository>(&key(name.as_str()))?.map(|repository| repository.revision))
}

/// Reads a repository with all of its refs. A ref that was left out would be deleted from the
/// cache, along with objects that builds read.
fn state(
    tables: &impl ReadTables,
    name: &RepositoryName,
) -> Result<Option<RepositoryState>, TablesError> {
    let Some(repository) = tables.get::<Repository>(&key(name.as_str()))? else { return Ok(None) };
    let mut refs = BTreeMap::new();
    tables.for_each(Scan::prefix(key(name.as_str())), |kept: Ref| {
        drop(refs.insert(kept.name, kept.commit))
    })?;
    let Repository { default_branch, revision, created_at, next_bundle, .. } = repository;
    Ok(Some(RepositoryState { refs, default_branch, revision, created_at, next_bundle }))
}

fn bundles(tables: &impl ReadTables, name: &RepositoryName) -> Result<Vec<Bundle>, TablesError> {
    let mut bundles = Vec::new();
    tables.for_each(Scan::prefix(key(name.as_str())), |bundle: Bundle| bundles.push(bundle))?;
    Ok(bundles)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_artifacts::store::{Embedded, EmbeddedOptions, stream_of};
    use swell_records::tables::{Key, MemoryTables, Record, SCAN_RECORDS_MAX, Tables};
    use swell_values::{principal::Role, units::Timestamp};

    /// State on a disk that fails.
    struct Unreadable;

    impl ReadTables for Unreadable {
        fn get<R: Record>(&self, _: &Key) -> Result<Option<R>, TablesError> {
            Err(TablesError::Failed {
                tried: "read",
                table: R::TABLE,
                cause: "a bad sector".into(),
            })
        }

        fn read_first<R: Record>(&self, _: &Scan, _: usize) -> Result<Vec<R>, TablesError> {
            Err(TablesError::Failed {
                tried: "read",
                table: R::TABLE,
                cause: "a bad sector".into(),
            })
        }
    }

    #[test]
    fn repository_whose_pipelines_cannot_be_read_does_not_pass_for_one_without_any() {
        let repository = "shop".parse().unwrap();
        let pusher = Principal::new(Role::Admin, "ada");
        let none = Builders::read(&MemoryTables::new(), &repository, &pusher).unwrap();
        assert_eq!(none, Builders::default());
        assert!(Builders::read(&Unreadable, &repository, &pusher).is_err());
    }

    #[test]
    fn repository_with_more_refs_than_one_scan_is_read_whole() {
        let repository: RepositoryName = "shop".parse().unwrap();
        let mut tables = MemoryTables::new();
        let created_at = Timestamp(1);
        let record = Repository {
            name: repository.clone(),
            default_branch: "main".into(),
            next_bundle: 3,
            ref_count: 0,
            protected: Default::default(),
            created_at,
            revision: 0,
        };

        tables.put(&record).unwrap();
        let count = SCAN_RECORDS_MAX + 1;
        for number in 0..count {
            let name = format!("refs/tags/v{number:06}");
            let commit = "4b825dc642cb6eb9a060e54bf8d69288fbee4904".parse().unwrap();
            let moved_by = Principal::new(Role::Developer, "ada");
            tables
                .put(&Ref {
                    repository: repository.clone(),
                    name,
                    commit,
                    moved_at: created_at,
                    moved_by,
                })
                .unwrap();
        }

        for number in [2, 0, 1] {
            let digest = Digest([number; 32]);
            tables
                .put(&Bundle {
                    repository: repository.clone(),
                    number: number.into(),
                    digest,
                    size: ByteSize(1),
                })
                .unwrap();
        }

        assert_eq!(state(&tables, &repository).unwrap().unwrap().refs.len(), count);
        let numbers: Vec<u64> =
            bundles(&tables, &repository).unwrap().iter().map(|bundle| bundle.number).collect();
        assert_eq!(numbers, [0, 1, 2], "in their order");
    }

    #[tokio::test]
    async fn bundle_that_was_replaced_by_a_larger_object_fills_no_disk() {
        let folder = tempfile::tempdir().unwrap();
        let store = Embedded::open(folder.path(), EmbeddedOptions::default()).await.unwrap();
        let digest = store.put(stream_of("bundle"), None).await.unwrap().digest;
        let hex = digest.hex();
        let destination = folder.path().join("fetched");
        std::fs::write(
            folder.path().join("objects").join(&hex[..2]).join(&hex[2..]),
            vec![0; 1 << 20],
        )
        .unwrap();
        assert!(matches!(
            fetch(&store, digest, ByteSize(6), &destination).await,
            Err(StoreError::Mismatch { .. })
        ));
        assert_eq!(destination.metadata().unwrap().len(), 6);
    }
}
