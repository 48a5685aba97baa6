//! Deletes content that no record in state refers to anymore, such as the leftovers of refused
//! pushes, canceled builds and expired artifacts. The model defines which objects a record refers
//! to.

use std::{
    collections::BTreeSet,
    io,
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
    data::{Snapshot, Volume, VolumeId, Work},
    tables::{ReadTables as _, Scan, TablesError},
};
use swell_rules::artifact::release::retention::unnamed_content;
use swell_snapshots::{SnapshotStore, VolumeStore, is_damage};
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

        match sweep_unnamed(&context.node, &context.snapshots, UNNAMED_KEPT).await {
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
    snapshots: &SnapshotStore,
    unused_for: Millis,
) -> Result<usize, SweepError> {
    let content = &snapshots.content;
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
                volume_lists(&view)?,
            ))
        };

        let (unnamed, lists, indexes, volumes) = tokio::task::spawn_blocking(read).await??;
        let unnamed = outside_snapshots(snapshots, volumes, unnamed).await;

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

/// The lists that name the objects of one volume.
struct VolumeLists {
    id: VolumeId,
    snapshots: Vec<SnapshotLists>,
}

struct SnapshotLists {
    root: Digest,
    wal_head: Option<Digest>,
    /// Whether the snapshot is known to have lost an object.
    is_damaged: bool,
}

fn volume_lists(view: &View) -> Result<Vec<VolumeLists>, TablesError> {
    let mut volumes = Vec::new();
    view.for_each(Scan::all(), |volume: Volume| {
        let lists_of = |snapshot: &Snapshot| SnapshotLists {
            root: snapshot.root,
            wal_head: snapshot.wal.as_ref().and_then(|wal| wal.head),
            is_damaged: snapshot.damage.is_some(),
        };
        let mut snapshots = Vec::from_iter(volume.snapshots.iter().map(lists_of));
        // A job keeps the head of the WAL that it began with, while its snapshot gets newer ones.
        if let Some(Work::Stage(source)) = volume.job.map(|job| job.work) {
            snapshots.push(SnapshotLists {
                root: source.root,
                wal_head: source.wal,
                is_damaged: false,
            });
        }
        volumes.push(VolumeLists { id: volume.id, snapshots });
    })?;
    Ok(volumes)
}

/// Those of `unnamed` that no snapshot needs.
///
/// If a list cannot be read, any object of its volume may be needed, so all of them stay. If the
/// list is lost for good, the leader's next check of the snapshots records the damage. From then
/// on, only what can still be found of that snapshot stays.
async fn outside_snapshots(
    snapshots: &SnapshotStore,
    volumes: Vec<VolumeLists>,
    unnamed: Vec<Digest>,
) -> BTreeSet<Digest> {
    let mut unnamed = BTreeSet::from_iter(unnamed);
    for volume in volumes {
        let store = snapshots.of(volume.id);
        let needed = match listed_objects(&store, &volume.snapshots).await {
            Ok(listed) => listed,
            Err(error) => {
                tracing::warn!(volume = %volume.id, %error, "failed to read the list of a snapshot, keeping all objects of its volume");
                owned_among(&*snapshots.content, &store, &unnamed).await
            }
        };
        for digest in &needed {
            unnamed.remove(digest);
        }
    }
    unnamed
}

async fn listed_objects(
    store: &VolumeStore,
    snapshots: &[SnapshotLists],
) -> io::Result<BTreeSet<Digest>> {
    let mut listed = BTreeSet::new();
    for snapshot in snapshots {
        match store.list(snapshot.root, snapshot.wal_head, &mut listed).await {
            Err(error) if snapshot.is_damaged && is_damage(&error) => {}
            walked => walked?,
        }
    }
    Ok(listed)
}

/// Those of `digests` that are objects of a volume, or cannot be read.
async fn owned_among(
    content: &dyn ContentStore,
    volume: &VolumeStore,
    digests: &BTreeSet<Digest>,
) -> BTreeSet<Digest> {
    let prefix = volume.key().prefix();
    let mut owned = BTreeSet::new();
    for digest in digests {
        if !matches!(size_if_begins_with(content, *digest, &prefix).await, Ok(None)) {
            owned.insert(*digest);
        }
    }
    owned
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
    use std::io::Write as _;

    use super::*;
    use crate::reconcile::leader_context::tests::snapshots_in;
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
        data::{Cause, DataAction, Home, Method, VolumeKey, Wal},
        fleet::FleetAction,
        pipeline::{PipelineAction, Retention, Source},
        release::{ArtifactAction, StoredArtifact},
        repository::{RefUpdate, RepositoryAction},
    };
    use swell_rules::testing::{FILE, request};
    use swell_snapshots::{stream::Writer, wal};
    use swell_values::{
        ids::{BuildId, DeploymentId},
        principal::{Principal, Role},
        testing::name,
        units::ByteSize,
    };
    use swell_wire::{
        data::WalPiece,
        interfaces::{Proposal, Proposer},
    };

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
            assert_eq!(
                sweep_unnamed(&node, &snapshots_in(&content), UNNAMED_KEPT).await.unwrap(),
                swept
            );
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

    /// Stores a snapshot of one chunk, with a WAL of one piece, and records it in the volume `id`.
    async fn snapshot(node: &Node, snapshots: &SnapshotStore, id: VolumeId) -> (VolumeKey, Digest) {
        let store = snapshots.of(id);
        let writing = store.blocking(|key, objects| {
            let mut writer = Writer::new(key, objects);
            writer.write_all(b"rows")?;
            let (object, bytes) = key.seal(b"commit")?;
            objects.put(object, bytes)?;
            let piece = WalPiece { timeline: 1, start: 0, bytes: 6, object };
            Ok((writer.finish()?.root, wal::append(key, objects, None, &[piece])?))
        });
        let (root, head) = writing.await.unwrap();

        let at = node.now();
        let home = Home { index: 0, name: name("web-0") };
        let deployment = DeploymentId::new(&name("shop"), &name("production"));
        let mut volume = Volume { id, ..Volume::new(deployment, name("db"), home, at) };
        volume.snapshots.push(Snapshot {
            number: 1,
            at,
            cause: Cause::Request,
            method: Method::BaseBackup,
            root,
            bytes: 4,
            pause: Millis(0),
            directories: BTreeSet::new(),
            target: name("web-0"),
            release: None,
            application: None,
            secrets: Default::default(),
            undone_migrations: Vec::new(),
            wal: Some(Wal { head: Some(head), end: 6, until: at, is_open: false, marks: vec![] }),
            safe_until: None,
            damage: None,
        });
        let key = volume.volume_key();
        apply(node, DataAction::Adopt(Box::new(volume))).await;
        (key, root)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn objects_of_snapshots_stay_and_a_lost_list_holds_back_only_its_own_volume() {
        let dir = tempfile::tempdir().unwrap();
        let (node, content) = start(dir.path()).await;
        let snapshots = snapshots_in(&content);
        let sweep = async || sweep_unnamed(&node, &snapshots, Millis(0)).await.unwrap();
        let (first, root) = snapshot(&node, &snapshots, VolumeId(1)).await;
        let (second, _) = snapshot(&node, &snapshots, VolumeId(2)).await;
        let store = snapshots.of(first.id);
        store.put(store.key().seal(b"of a failed snapshot").unwrap().1).await.unwrap();
        assert_eq!(sweep().await, 1);
        assert_eq!(content.list(None, 20).await.unwrap().len(), 10);

        assert!(content.delete(root).await.unwrap());
        apply(&node, DataAction::Remove { volume: second, snapshot: None, why: None }).await;
        assert_eq!(sweep().await, 5, "only the objects of the second volume");

        let why = "lost".to_owned();
        apply(&node, DataAction::RecordDamage { volume: first, snapshot: 1, why }).await;
        assert_eq!(sweep().await, 2, "the page and the chunk, but not the WAL");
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
            sweep_unnamed(&node, &snapshots_in(&content), Millis::from_secs(86_400)).await.unwrap(),
            0,
            "all of it is young"
        );
        assert_eq!(sweep_unnamed(&node, &snapshots_in(&content), Millis(0)).await.unwrap(), 2);
        let left: BTreeSet<_> =
            content.list(None, 10).await.unwrap().into_iter().map(|object| object.digest).collect();
        assert_eq!(left, [archive, manifest, bundle].into());

        apply(&node, PipelineAction::Remove { name: "shop".parse().unwrap() }).await;
        apply(&node, ArtifactAction::Delete { digests: vec![archive] }).await;
        assert_eq!(
            sweep_unnamed(&node, &snapshots_in(&content), Millis(0)).await.unwrap(),
            2,
            "the archive and its manifest"
        );
        content.put(stream_of("late garbage"), None).await.unwrap();
        node.shutdown().await.unwrap();
        sweep_unnamed(&node, &snapshots_in(&content), Millis(0)).await.unwrap_err();
        assert_eq!(
            content.list(None, 10).await.unwrap().len(),
            2,
            "where state is not known, nothing is garbage"
        );
        std::fs::remove_dir_all(dir.path().join("content")).unwrap();
        let error = sweep_unnamed(&node, &snapshots_in(&content), Millis(0)).await.unwrap_err();
        assert!(
            matches!(error, SweepError::NoState(_)),
            "the store is not listed in vain: {error}"
        );
    }
}
