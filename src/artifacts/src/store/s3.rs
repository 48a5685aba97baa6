//! The content store in an S3 bucket. An object is received and checked on this server's disk, then
//! moved to the bucket.
//!
//! S3 cannot change two keys atomically, so a lease and a deletion can race. Leasing writes the
//! lease and then looks for the object. Deleting moves the object to the deleted directory and then
//! checks the lease again. At least one side sees the other and restores the object. If a server
//! dies between the two steps, the purge restores the object.
//!
//! A cluster knows only which content it needs itself. It therefore deletes nothing while another
//! cluster uses the same prefix, such as a cluster that was restored to test a backup.

use std::{collections::BTreeMap, convert::Infallible, ops::Range, sync::Arc, time::Duration};

use futures::{TryStreamExt as _, future::BoxFuture};
use sha2::{Digest as _, Sha256};
use tokio::time::{sleep, timeout};

use super::{
    ByteStream, ContentStore, Embedded, LISTED_MAX, Level, Result, Scrubbed, ServerUsage,
    StoreError, Stored, UploadId, Usage,
    bucket::{Bucket, Source},
    check_range,
    resuming::read_resuming,
    s3_settings::{S3Settings, S3SettingsError},
    scrubbing::{self, PURGE_EVERY},
    servers::{Servers, TICK, Voters},
    turns::Turns,
};
use swell_peers::Peers;
use swell_values::{digest::Digest, units::Millis};

const OBJECTS: &str = "objects";
/// Empty keys, written when their object is put or leased.
const LEASES: &str = "leases";
const DELETED: &str = "deleted";
const CORRUPT: &str = "corrupt";
/// An empty key for each cluster that uses the prefix, written with each purge.
const CLUSTERS: &str = "clusters";

/// How long after its last purge another cluster still counts as using the prefix.
const SHARED_FOR: Duration = Duration::from_secs(24 * 3600);

/// Interval at which objects left on the disk are moved to the bucket.
const MOVE_EVERY: Duration = Duration::from_secs(30);
const PAGE: usize = 1000;

/// One copy of each object, in a bucket that all servers share. Cheap to clone.
#[derive(Clone)]
pub struct S3Store {
    servers: Arc<Servers>,
    bucket: Arc<Bucket>,
    turns: Arc<Turns>,
    cluster: Digest,
}

impl S3Store {
    /// Creates the store without sending a request, so a server can start while the bucket is
    /// unreachable. The caller must also run [`Self::maintain`]. `cluster` identifies one
    /// generation of a cluster, and is the same on all of its servers.
    ///
    /// # Errors
    /// When the settings or the credentials file are invalid.
    pub fn new(
        settings: &S3Settings,
        cluster: Digest,
        disk: Embedded,
        peers: Peers,
        voters: Voters,
    ) -> Result<Self, S3SettingsError> {
        let bucket = Arc::new(Bucket::new(settings)?);
        Ok(Self {
            servers: Servers::new(disk, peers, voters, settings.location()),
            bucket,
            turns: Arc::default(),
            cluster,
        })
    }

    /// Watches the other servers, moves objects from the disk to the bucket, and purges. Runs until
    /// it is dropped.
    pub async fn maintain(self) -> Infallible {
        tokio::select! {
            never = self.servers.watch() => never,
            never = self.keep_moving() => never,
            never = self.keep_purging() => never,
            never = scrubbing::maintain(&self.servers.disk) => never,
        }
    }

    async fn keep_moving(&self) -> Infallible {
        let mut backlog = self.servers.backlog.subscribe();
        loop {
            sleep(TICK).await;
            // The level is known once a quorum uses this bucket. Until then this server keeps its
            // copies, because it may be the only one configured with the bucket. A leaving server
            // no longer counts toward that quorum, but must still hand over.
            if (self.level().is_none() && !self.servers.is_leaving())
                || self.servers.check_agreement().is_err()
            {
                continue;
            }
            if let Err(error) = self.move_all().await {
                tracing::warn!(%error, "failed to move content to the bucket, trying again");
            }
            backlog.mark_unchanged();
            drop(timeout(MOVE_EVERY, backlog.changed()).await);
        }
    }

    /// Moves all objects on this disk to the bucket. They come from failed uploads, from a restored
    /// backup, or from before the cluster had a bucket. An object that cannot be moved is left for
    /// the next call.
    async fn move_all(&self) -> Result<()> {
        let disk = &self.servers.disk;
        let mut last_failed = None;
        loop {
            let page = disk.list(None, PAGE).await?;
            let counted = disk.usage().await?.totals.map_or(0, |totals| totals.objects);
            let left =
                Some(if page.len() < PAGE { page.len() as u64 } else { counted.max(PAGE as u64) });
            self.servers.backlog.send_modify(|backlog| {
                backlog.missing_replicas = left;
                backlog.last_copies = left;
            });

            let page =
                if last_failed.is_some() { disk.list(last_failed, PAGE).await? } else { page };
            if page.is_empty() {
                return Ok(());
            }

            for Stored { digest, .. } in page {
                if let Err(error) = self.move_leftover(digest).await {
                    tracing::warn!(%digest, %error, "failed to move an object to the bucket");
                    // Stop if the failure would affect every object, because each attempt reads a
                    // whole object.
                    self.servers.check_agreement()?;
                    self.bucket.now().await?;
                    last_failed = Some(digest);
                }
            }
        }
    }

    /// Returns whether the disk had an intact object to move.
    async fn move_leftover(&self, digest: Digest) -> Result<bool> {
        self.servers.disk.scrub(digest).await?;
        let Some(stored) = self.servers.disk.stat(digest).await? else { return Ok(false) };
        self.move_to_bucket(stored).await.map(|_| true)
    }

    async fn move_to_bucket(&self, stored: Stored) -> Result<Stored> {
        self.servers.check_agreement()?;
        let disk = &self.servers.disk;
        let digest = stored.digest;
        let _turn = self.turns.take(digest).await;
        self.bucket.touch(LEASES, digest).await?;
        // The task that had the previous turn may have moved the object already.
        if disk.stat(digest).await?.is_some() || self.bucket.head(OBJECTS, digest).await?.is_none()
        {
            self.bucket.write(OBJECTS, stored, Source::Disk(disk.clone())).await?;
            disk.discard(digest).await?;
        }
        Ok(stored)
    }

    async fn keep_purging(&self) -> Infallible {
        loop {
            if let Err(error) = self.purge().await {
                tracing::error!(%error, "failed to purge the bucket; check `[content.s3]`");
            }
            sleep(PURGE_EVERY).await;
        }
    }

    /// Records that this cluster uses the prefix, and removes expired deleted objects. Restores
    /// objects that were leased while they were being deleted.
    pub(super) async fn purge(&self) -> Result<()> {
        self.bucket.touch(CLUSTERS, self.cluster).await?;
        let now = self.bucket.now().await?;
        let options = self.servers.disk.options;
        let mut after = None;
        loop {
            let page = self.bucket.list(DELETED, after, PAGE).await?;
            if page.is_empty() {
                return Ok(());
            }
            for (digest, deleted) in page {
                after = Some(digest);
                let is_leased = self.leased_at(digest).await? + options.lease.as_duration()
                    > deleted.written_at;
                if is_leased {
                    self.restore(digest).await?;
                }
                if deleted.written_at + options.tombstone.as_duration() <= now {
                    if !is_leased && self.bucket.head(OBJECTS, digest).await?.is_none() {
                        self.bucket.remove(LEASES, digest).await?;
                    }
                    self.bucket.remove(DELETED, digest).await?;
                }
            }
        }
    }

    /// Fails while another cluster uses the prefix. `now` is the bucket's time.
    async fn check_unshared(&self, now: Duration) -> Result<()> {
        let clusters = self.bucket.list(CLUSTERS, None, PAGE).await?;
        if clusters
            .iter()
            .any(|(cluster, head)| *cluster != self.cluster && head.written_at + SHARED_FOR > now)
        {
            let cause = "the bucket prefix was used within the last day by another cluster, or by \
             this cluster before a restore; give each cluster a prefix of its own";
            return Err(StoreError::unavailable("delete from the bucket", cause));
        }
        Ok(())
    }

    async fn leased_at(&self, digest: Digest) -> Result<Duration> {
        Ok(self.bucket.head(LEASES, digest).await?.map_or(Duration::ZERO, |lease| lease.written_at))
    }

    async fn find(&self, folder: &str, digest: Digest) -> Result<Option<Stored>> {
        Ok(self.bucket.head(folder, digest).await?.map(|head| Stored { digest, size: head.size }))
    }

    /// Restores an object if it was deleted. Returns whether the object now exists.
    async fn restore(&self, digest: Digest) -> Result<bool> {
        let _turn = self.turns.take(digest).await;
        if self.find(OBJECTS, digest).await?.is_some() {
            return Ok(true);
        }
        let Some(stored) = self.find(DELETED, digest).await? else { return Ok(false) };
        self.bucket.write(OBJECTS, stored, Source::Folder(DELETED)).await.map(|()| true)
    }

    async fn set_aside(&self, stored: Stored, folder: &str) -> Result<()> {
        let _turn = self.turns.take(stored.digest).await;
        self.bucket.write(folder, stored, Source::Folder(OBJECTS)).await?;
        self.bucket.remove(OBJECTS, stored.digest).await
    }

    async fn read(&self, digest: Digest, range: Range<u64>) -> Result<ByteStream> {
        let bucket = Arc::clone(&self.bucket);
        let open = move |rest: Range<u64>| -> BoxFuture<'static, Result<ByteStream>> {
            let bucket = Arc::clone(&bucket);
            Box::pin(async move { bucket.read(OBJECTS, digest, rest).await })
        };
        read_resuming(range, open).await
    }
}

impl ContentStore for S3Store {
    fn put(&self, content: ByteStream, expected: Option<Digest>) -> BoxFuture<'_, Result<Stored>> {
        Box::pin(async move {
            self.move_to_bucket(self.servers.disk.put(content, expected).await?).await
        })
    }

    fn put_unsynced(&self, content: ByteStream) -> BoxFuture<'_, Result<Stored>> {
        self.put(content, None)
    }

    fn put_resumable(
        &self,
        upload: UploadId,
        offset: u64,
        rest: ByteStream,
        expected: Digest,
    ) -> BoxFuture<'_, Result<Stored>> {
        Box::pin(async move {
            self.move_to_bucket(self.servers.receive(upload, offset, rest, expected).await?).await
        })
    }

    fn upload_offset(&self, upload: UploadId) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move { Ok(self.servers.longest_upload(&upload).await?.0) })
    }

    fn get_range(&self, digest: Digest, range: Range<u64>) -> BoxFuture<'_, Result<ByteStream>> {
        Box::pin(async move {
            if let Ok(unmoved) = self.servers.disk.get_range(digest, range.clone()).await {
                return Ok(unmoved);
            }
            check_range(self.stat(digest).await?.ok_or(StoreError::NotFound(digest))?, &range)?;
            self.read(digest, range).await
        })
    }

    fn stat(&self, digest: Digest) -> BoxFuture<'_, Result<Option<Stored>>> {
        Box::pin(async move {
            if let Some(unmoved) = self.servers.disk.stat(digest).await? {
                return Ok(Some(unmoved));
            }
            match self.find(OBJECTS, digest).await? {
                None => self.servers.check_agreement().map(|()| None),
                found => Ok(found),
            }
        })
    }

    fn lease(&self, digest: Digest) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            if self.move_leftover(digest).await? {
                return Ok(true);
            }
            // Write no lease for an object that does not exist, because nothing would ever remove
            // that lease.
            if self.stat(digest).await?.is_none() && self.find(DELETED, digest).await?.is_none() {
                return Ok(false);
            }
            self.bucket.touch(LEASES, digest).await?;
            self.restore(digest).await
        })
    }

    fn delete(&self, digest: Digest) -> BoxFuture<'_, Result<bool>> {
        self.delete_unused(digest, Millis(0))
    }

    fn delete_unused(&self, digest: Digest, unused_for: Millis) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            self.servers.check_agreement()?;
            let Some(object) = self.bucket.head(OBJECTS, digest).await? else { return Ok(false) };
            let now = self.bucket.now().await?;
            let options = self.servers.disk.options;
            let check = |leased_at: Duration| {
                options.check_unused(
                    digest,
                    now.saturating_sub(leased_at.max(object.written_at)),
                    unused_for,
                )
            };
            check(self.leased_at(digest).await?)?;
            self.check_unshared(now).await?;
            self.set_aside(Stored { digest, size: object.size }, DELETED).await?;
            if let Err(error) = self.leased_at(digest).await.and_then(check) {
                self.restore(digest).await?;
                return Err(error);
            }
            Ok(true)
        })
    }

    fn list(&self, after: Option<Digest>, limit: usize) -> BoxFuture<'_, Result<Vec<Stored>>> {
        Box::pin(async move {
            // List the disk first, so that an object that is moved meanwhile appears in at least
            // one listing.
            let mut objects = self.servers.disk.list(after, limit).await?;
            let moved = self.bucket.list(OBJECTS, after, limit.min(LISTED_MAX)).await?;
            objects
                .extend(moved.into_iter().map(|(digest, head)| Stored { digest, size: head.size }));
            Ok(super::first_of(objects, limit))
        })
    }

    fn scrub(&self, digest: Digest) -> BoxFuture<'_, Result<Scrubbed>> {
        Box::pin(async move {
            let Some(stored) = self.find(OBJECTS, digest).await? else {
                return self.servers.disk.scrub(digest).await;
            };
            let leased_at = self.leased_at(digest).await?;
            let mut chunks = self.read(digest, 0..stored.size).await?;
            let mut hash = Sha256::new();
            while let Some(chunk) = chunks
                .try_next()
                .await
                .map_err(|error| StoreError::unavailable("check content", error))?
            {
                hash.update(&chunk);
            }

            let found = Digest(hash.finalize().into());
            if found == digest {
                return Ok(Scrubbed::Intact);
            }
            if self.leased_at(digest).await? != leased_at {
                return Err(StoreError::unavailable(
                    "check content",
                    "the object may have been replaced while it was read",
                ));
            }

            self.set_aside(stored, CORRUPT).await?;
            tracing::error!(%digest, %found, "damaged content set aside in the bucket");
            Ok(Scrubbed::Corrupt { found })
        })
    }

    fn usage(&self) -> BoxFuture<'_, Result<Usage>> {
        Box::pin(async move { self.servers.check_agreement().and(self.servers.usage().await) })
    }

    fn usage_by_server(&self) -> BTreeMap<u64, ServerUsage> {
        self.servers.usage_by_server()
    }

    /// A bucket has no water marks, and deleting from it would free no disk.
    fn level(&self) -> Option<Level> {
        self.servers.level().map(|_| Level::Normal)
    }

    fn hand_over(&self, server: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.servers.hand_over(server))
    }
}
