//! Deletes content that no record in state refers to anymore, such as the leftovers of refused
//! pushes, canceled builds and expired artifacts. The model defines which objects a record refers
//! to.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use crate::reconcile::{
    leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
};
use swell_artifacts::{
    cache::objects::{MAGIC, objects_of, size_if_begins_with},
    segments::{self, Limits, SegmentError, SegmentReader, list},
    store::{ContentStore, StoreError},
};
use swell_raft::{Node, View};
use swell_records::{
    archive::{ArchiveKind, SegmentSummary, segments_of},
    build::cache::{CacheTotals, SavedCache},
    cluster::Cluster,
    tables::{ReadTables as _, Scan, TablesError},
};
use swell_rules::artifact::release::retention::unnamed_content;
use swell_values::{digest::Digest, subject::Subject, units::Millis};
use swell_wire::{content::sweep_interval, interfaces::ProposeError};

/// Interval at which the task checks whether a sweep is due.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// How long unreferenced content is kept. This is longer than a build or push takes between storing
/// content and referring to it.
const UNNAMED_KEPT: Millis = Millis::from_secs(24 * 3600);

/// Number of digests that are compared with state at once. It is more than a large store has,
/// because each comparison reads all of state. The digests take 132 MiB of memory.
const AT_ONCE: usize = 4 << 20;
const PAGE: usize = 10_000;

/// Sweeps the content store.
#[derive(Default)]
pub(crate) struct SweepTask {
    /// The time of the last sweep, and the total bytes of build caches that had been dropped from
    /// state by then.
    last: Option<(Instant, u64)>,
}

impl PeriodicTask for SweepTask {
    const NAME: &'static str = "sweep";
    /// The delay before the first sweep, and after a failed one. The first sweep waits because
    /// interrupted work may be about to refer to its content.
    const FIRST_AFTER: Duration = Duration::from_secs(3600);

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        let caches = CacheTotals::load(&context.node.view())?;
        let forgotten = caches.saved_bytes.saturating_sub(caches.bytes);
        let level = Cluster::load(&context.node.view())?.content_level;
        let interval = |then| {
            sweep_interval(level, forgotten.saturating_sub(then), caches.bytes).as_duration()
        };
        if self.last.is_some_and(|(at, then)| at.elapsed() < interval(then)) {
            return Ok(POLL_INTERVAL);
        }

        match sweep_unnamed(&context.node, &context.content, UNNAMED_KEPT).await {
            Ok(0) => {}
            Ok(deleted) => tracing::info!(deleted, "deleted unreferenced content"),
            Err(SweepError::Tables(error)) => return Err(error.into()),
            Err(error) => {
                tracing::warn!(%error, retry_in_s = Self::FIRST_AFTER.as_secs(), "failed to delete unreferenced content");
                let why = format!("failed to delete unreferenced content: {error}");
                // A persistent failure here means an unreadable segment, so record it under the
                // archive. Under the cluster, it would hide the failures of other actors.
                context.task_failures.count(Self::NAME, Subject::Archive, why);
                return Ok(Self::FIRST_AFTER);
            }
        }

        context.task_failures.clear(Self::NAME, Subject::Archive);
        context.sweeps.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        self.last = Some((Instant::now(), forgotten));
        Ok(POLL_INTERVAL)
    }
}

/// The reason why a sweep failed or was incomplete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SweepError {
    /// The latest state cannot be read. Without it, no object is known to be garbage.
    #[error("the cluster's state cannot be read, so no content is deleted: {0}")]
    NoState(#[from] ProposeError),
    /// State cannot be read at all.
    #[error(transparent)]
    Tables(#[from] TablesError),
    /// A list of segments cannot be read, so the objects that the archive refers to are unknown.
    #[error("the archive cannot be read, so no more content is deleted: {0}")]
    Archive(#[from] SegmentError),
    /// The store does not answer.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The process is ending.
    #[error("failed to finish reading the cluster's state: {0}")]
    Ending(#[from] tokio::task::JoinError),
}

/// Deletes the objects that no record refers to, and that were neither stored nor leased within
/// `unused_for`. That time must be longer than anyone takes between storing content and referring
/// to it. Returns the number of deleted objects.
///
/// # Errors
/// When the latest state cannot be read, or the store fails. Everything deleted before the error
/// was garbage.
pub(crate) async fn sweep_unnamed(
    node: &Node,
    content: &Arc<dyn ContentStore>,
    unused_for: Millis,
) -> Result<usize, SweepError> {
    // Fail early, without listing the store, if the latest state cannot be read.
    drop(node.linearizable_view().await?);
    let mut deleted = 0;
    let mut after = None;
    loop {
        let stored = some_stored(&**content, after).await?;
        let Some(last) = stored.last().copied() else { return Ok(deleted) };
        after = Some(last);

        // Content is stored first and referred to afterward, and nothing locks the store against
        // the state. Two things keep the sweep from deleting what is needed. State is read after
        // the listing, and through the leader, so it has every reference that was committed by
        // then. An older view, such as that of a deposed leader, would show new content as garbage.
        // And content whose reference is still on its way was stored or leased recently, so
        // `delete_unused` spares it.
        let view = node.linearizable_view().await?;
        let read = move || {
            Ok::<_, TablesError>((
                unnamed_content(&view, stored)?,
                archive_lists(&view)?,
                cache_indexes(&view)?,
            ))
        };

        let (unnamed, lists, indexes) = tokio::task::spawn_blocking(read).await??;

        // Some objects are named only by another object: a segment by a list of the archive, and a
        // chunk by the index of a cache. If such a list cannot be read, we do not know what it
        // names, and must keep every object of that kind. Their first bytes tell the kinds apart.
        // The other garbage is still deleted, so that one lost list does not let the store fill up.
        let segments = listed_segments(content, lists).await?;
        let knows_archive = segments.is_some();
        let mut listed = segments.unwrap_or_default();
        let mut knows_caches = true;
        for index in indexes {
            match objects_of(&**content, index).await {
                Ok(objects) => listed.extend(objects.unwrap_or_default()),
                Err(error) => {
                    tracing::warn!(%error, "failed to read the index of a cache, keeping all chunks");
                    knows_caches = false;
                    break;
                }
            }
        }

        for digest in unnamed.into_iter().filter(|digest| !listed.contains(digest)) {
            if !knows_archive && may_be_segment(&**content, digest).await {
                continue;
            }

            // Build caches need no extra delay. They turn over by the gigabyte, and are referenced
            // before their lease ends.
            let is_of_cache =
                matches!(size_if_begins_with(&**content, digest, MAGIC).await, Ok(Some(_)));
            if is_of_cache && !knows_caches {
                continue;
            }
            match content
                .delete_unused(digest, if is_of_cache { Millis(0) } else { unused_for })
                .await
            {
                Ok(went) => deleted += usize::from(went),
                Err(StoreError::Leased { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// The segments below `lists`, or `None` if a list is lost. Any segment may then be needed, because
/// the list may come back with a server or a backup.
async fn listed_segments(
    content: &Arc<dyn ContentStore>,
    lists: Vec<SegmentSummary>,
) -> Result<Option<BTreeSet<Digest>>, SegmentError> {
    let mut reader = SegmentReader::new(Arc::clone(content), Limits::of_background_work());
    match list::below(&mut reader, lists).await {
        Ok(listed) => Ok(Some(listed.into_iter().collect())),
        Err(error) if error.is_loss() => {
            tracing::warn!(%error, "failed to read a list of the archive, keeping all segments");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Whether an object is a segment of the archive, or cannot be read.
async fn may_be_segment(content: &dyn ContentStore, digest: Digest) -> bool {
    !matches!(size_if_begins_with(content, digest, segments::MAGIC).await, Ok(None))
}

/// The segments of the archive that list others.
fn archive_lists(view: &View) -> Result<Vec<SegmentSummary>, TablesError> {
    let mut lists = Vec::new();
    for kind in ArchiveKind::ALL {
        lists.extend(
            segments_of(view, kind)?
                .into_iter()
                .map(|segment| segment.summary)
                .filter(|segment| segment.is_index),
        );
    }
    Ok(lists)
}

fn cache_indexes(view: &View) -> Result<Vec<Digest>, TablesError> {
    let mut indexes = Vec::new();
    view.for_each(Scan::all(), |saved: SavedCache| indexes.push(saved.cache.index))?;
    Ok(indexes)
}

async fn some_stored(
    content: &dyn ContentStore,
    mut after: Option<Digest>,
) -> Result<Vec<Digest>, StoreError> {
    let mut stored = Vec::new();
    while stored.len() < AT_ONCE {
        let page = content.list(after, PAGE).await?;
        let Some(last) = page.last() else { break };
        after = Some(last.digest);
        stored.extend(page.into_iter().map(|object| object.digest));
    }
    Ok(stored)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_artifacts::cache::objects::{CacheIndex, header};
    use swell_artifacts::store::{Embedded, EmbeddedOptions, stream_of};
    use swell_pipeline_file::PipelineFile;
    use swell_raft::Options;
    use swell_records::{
        build::{
            BuildAction, Resources,
            cache::{CacheAction, Lookup, NewCache},
        },
        command::Action,
        fleet::FleetAction,
        pipeline::{PipelineAction, Retention, Source},
        release::{ArtifactAction, StoredArtifact},
        repository::{RefUpdate, RepositoryAction},
    };
    use swell_rules::testing::{FILE, request};
    use swell_values::{
        ids::BuildId,
        principal::{Principal, Role},
        testing::name,
        units::ByteSize,
    };
    use swell_wire::interfaces::{Proposal, Proposer};

    const SOON: Duration = Duration::from_secs(20);

    async fn apply(node: &Node, action: impl Into<Action>) {
        node.propose(Proposal::new(action, Principal::new(Role::Admin, "ada"))).await.unwrap();
    }

    async fn start(dir: &std::path::Path) -> (Node, Arc<dyn ContentStore>) {
        let node = Node::start(Options::new(dir.join("raft"), 1)).await.unwrap();
        tokio::time::timeout(SOON, node.leadership().wait_for(|now| now.is_leader))
            .await
            .unwrap()
            .unwrap();

        // As if all of this had been stored long ago.
        let old = EmbeddedOptions {
            lease: Millis(0),
            tombstone: Millis(0),
            ..EmbeddedOptions::default()
        };
        let content: Arc<dyn ContentStore> =
            Arc::new(Embedded::open(dir.join("content"), old).await.unwrap());
        (node, content)
    }

    fn create_shop() -> PipelineAction {
        PipelineAction::Create {
            name: "shop".parse().unwrap(),
            source: Source::Remote("https://git.example/shop".into()),
            file: "swell.toml".into(),
            concurrency: 1,
            supersede: true,
            retention: Retention { age: Millis(0), ..Retention::default() },
            team: None,
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn chunks_stay_while_a_cache_lists_them_and_no_longer_than_their_lease_after() {
        let dir = tempfile::tempdir().unwrap();
        let (node, content) = start(dir.path()).await;
        let build = BuildId(1);
        let attempt = 1;
        let owner = Digest::default();
        apply(&node, create_shop()).await;
        apply(
            &node,
            FleetAction::RegisterRunner { name: name("r1"), info: Resources::default().into() },
        )
        .await;

        apply(&node, request(1)).await;
        apply(&node, BuildAction::Assign { build, runner: name("r1") }).await;
        apply(
            &node,
            CacheAction::Offer {
                build,
                attempt,
                lookup: Lookup { inputs: owner, caches: Vec::new(), ..Default::default() },
                intact: None,
            },
        )
        .await;

        let put =
            async |object: Vec<u8>| content.put(stream_of(object), None).await.unwrap().digest;
        let shared = put(header(owner)).await;
        for (number, swept) in [(1, 0), (2, 2)] {
            let own = put([header(owner), vec![number]].concat()).await;
            let index = put(CacheIndex { disk_bytes: 1, chunks: vec![shared, own] }
                .to_object(owner)
                .unwrap())
            .await;
            let cache = NewCache { key: Default::default(), index };
            apply(&node, CacheAction::Save { build, attempt, cache, bytes: 1, total_bytes_max: 9 })
                .await;
            assert_eq!(sweep_unnamed(&node, &content, UNNAMED_KEPT).await.unwrap(), swept);
            let left: BTreeSet<_> = content
                .list(None, 10)
                .await
                .unwrap()
                .into_iter()
                .map(|object| object.digest)
                .collect();
            assert_eq!(left, [shared, own, index].into());
        }
        node.shutdown().await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn garbage_goes_and_what_state_names_stays() {
        let dir = tempfile::tempdir().unwrap();
        let (node, content) = start(dir.path()).await;
        let mut stored = Vec::new();
        for text in ["archive", "manifest", "bundle", "garbage", "more garbage"] {
            stored.push(content.put(stream_of(text), None).await.unwrap().digest);
        }
        let [archive, manifest, bundle, ..] = stored[..] else { unreachable!() };

        apply(
            &node,
            RepositoryAction::Create {
                name: "shop".parse().unwrap(),
                default_branch: "main".into(),
                team: None,
            },
        )
        .await;
        let new = Some("4b825dc642cb6eb9a060e54bf8d69288fbee4904".parse().unwrap());
        let updates =
            vec![RefUpdate { name: "refs/heads/main".into(), old: None, new, is_forced: false }];
        let repository = "shop".parse().unwrap();
        apply(
            &node,
            RepositoryAction::Push { repository, updates, bundle: Some((bundle, ByteSize(6))) },
        )
        .await;
        apply(&node, create_shop()).await;
        let push = BuildAction::ImportArtifact {
            pipeline: "shop".parse().unwrap(),
            commit: "4b825dc642cb6eb9a060e54bf8d69288fbee4904".parse().unwrap(),
            git_ref: "HEAD".into(),
            artifact: StoredArtifact {
                digest: archive,
                size: ByteSize(7),
                unpacked_size: ByteSize(9),
                manifest,
                lost_manifest: None,
                provenance: None,
            },
            file: Box::new(PipelineFile::parse(FILE).unwrap()),
            skips_auto: false,
        };
        apply(&node, push).await;

        assert_eq!(
            sweep_unnamed(&node, &content, Millis::from_secs(86_400)).await.unwrap(),
            0,
            "all of it is young"
        );
        assert_eq!(sweep_unnamed(&node, &content, Millis(0)).await.unwrap(), 2);
        let left: BTreeSet<_> =
            content.list(None, 10).await.unwrap().into_iter().map(|object| object.digest).collect();
        assert_eq!(left, [archive, manifest, bundle].into());

        apply(&node, PipelineAction::Remove { name: "shop".parse().unwrap() }).await;
        apply(&node, ArtifactAction::Delete { digests: vec![archive] }).await;
        assert_eq!(
            sweep_unnamed(&node, &content, Millis(0)).await.unwrap(),
            2,
            "the archive and its manifest"
        );
        content.put(stream_of("late garbage"), None).await.unwrap();
        node.shutdown().await.unwrap();
        sweep_unnamed(&node, &content, Millis(0)).await.unwrap_err();
        assert_eq!(
            content.list(None, 10).await.unwrap().len(),
            2,
            "where state is not known, nothing is garbage"
        );
        std::fs::remove_dir_all(dir.path().join("content")).unwrap();
        let error = sweep_unnamed(&node, &content, Millis(0)).await.unwrap_err();
        assert!(
            matches!(error, SweepError::NoState(_)),
            "the store is not listed in vain: {error}"
        );
    }
}
