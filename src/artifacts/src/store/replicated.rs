//! The content store replicated over the disks of all servers. It asks the servers concurrently and
//! proceeds as soon as enough have answered, so an unresponsive server causes no delay. The model
//! crate decides where replicas belong.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    ops::Range,
    sync::Arc,
};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture};
use tokio::sync::Semaphore;

use super::{
    ByteStream, ContentStore, Embedded, Level, Result, Scrubbed, ServerUsage, StoreError, Stored,
    UploadId, Usage, check_range,
    protocol::{self, DELETE, Deleted, Deletion, LEASE, LIST, Part, SCRUB, STAT},
    repair::Repair,
    resuming::read_resuming,
    scrubbing,
    servers::{Answers, Servers, Voters},
};
use swell_peers::Peers;
use swell_values::{digest::Digest, units::Millis};
use swell_wire::content::COPIES;

/// Maximum number of uploads and leases whose remaining requests continue in the background after
/// the call returns. Beyond this limit the requests are dropped, and repair creates the replicas.
const TRAILING_MAX: usize = 64;
/// Maximum concurrent reads from other servers. This is half of a connection's streams, so slow
/// readers never block replication.
const REMOTE_READS_MAX: usize = 256;

/// Three copies of each object on the servers' disks. Cheap to clone.
#[derive(Clone)]
pub struct Replicated {
    servers: Arc<Servers>,
    repair: Arc<Repair>,
    trailing: Arc<Semaphore>,
    remote_reads: Arc<Semaphore>,
}

impl Replicated {
    /// Creates the store and offers `disk` to the other servers. The caller must also run
    /// [`Self::maintain`].
    pub fn new(disk: Embedded, peers: Peers, voters: Voters) -> Self {
        protocol::answer_copies(&peers, &disk);
        let servers = Servers::new(disk, peers, voters, "disks".to_owned());
        let [trailing, remote_reads] =
            [TRAILING_MAX, REMOTE_READS_MAX].map(|count| Arc::new(Semaphore::new(count)));
        Self {
            repair: Arc::new(Repair::new(Arc::clone(&servers))),
            servers,
            trailing,
            remote_reads,
        }
    }

    /// Watches the other servers, and repairs, purges and scrubs the store. Runs until it is
    /// dropped.
    pub async fn maintain(self) -> Infallible {
        tokio::select! {
            never = self.servers.watch() => never,
            never = self.repair.run() => never,
            never = scrubbing::maintain(&self.servers.disk) => never,
        }
    }

    /// Copies an object of this disk to other servers, until a quorum has it.
    async fn spread(&self, stored: Stored) -> Result<Stored> {
        let placement = self.servers.placement();
        let id = self.servers.peers.id();
        let copy = |server: u64| {
            let peers = self.servers.peers.clone();
            async move { (server, protocol::copy_to(&peers, server, stored).await) }.boxed()
        };
        let mut copies = Answers::<()>::new();
        let mut spares = Vec::new();

        for (rank, candidate) in placement.ranked(stored.digest).into_iter().enumerate().rev() {
            match candidate.server {
                server if server == id => {}
                server if rank < COPIES && candidate.level < Level::High => {
                    copies.push(copy(server))
                }
                server => spares.push(server),
            }
        }

        let mut holders = BTreeSet::from([id]);
        let mut failures = Vec::new();
        while placement.voters_among(&holders) < placement.quorum() {
            if copies.is_empty() {
                copies.extend(spares.pop().map(copy));
            }
            match copies.next().await {
                Some((server, Ok(()))) => holders.extend([server]),
                Some((_, Err(failure))) => failures.push(failure),
                None => {
                    self.repair.note(stored);
                    failures
                        .push(format!("{} voting servers must have a copy", placement.quorum()));
                    return Err(StoreError::unavailable("store content", failures.join("; ")));
                }
            }
        }

        if placement.missing(&holders) > 0 {
            self.repair.note(stored);
        }
        self.trail(copies);
        Ok(stored)
    }

    /// Lets the remaining requests finish in the background.
    fn trail<A: Send + 'static>(&self, mut answers: Answers<A>) {
        if !answers.is_empty()
            && let Ok(place) = Arc::clone(&self.trailing).try_acquire_owned()
        {
            tokio::spawn(async move {
                while answers.next().await.is_some() {}
                drop(place);
            });
        }
    }

    /// Checks that an object that was not found is really absent. Fails if a voter did not answer,
    /// because that voter may have the only copy.
    fn check_absent(&self, failures: Vec<(u64, String)>) -> Result<()> {
        let voters = (self.servers.voters)();
        match failures.into_iter().find(|(server, _)| voters.contains(server)) {
            Some((_, failure)) => Err(StoreError::HolderSilent(failure)),
            None if voters.is_empty() => {
                Err(StoreError::unavailable("find content", "this server has not joined yet"))
            }
            None => Ok(()),
        }
    }

    /// Finds the first other server that says that it has an object.
    async fn locate(&self, digest: Digest) -> Result<Option<(u64, Stored)>> {
        let mut answers = self.servers.ask_each(self.servers.peers.others(), &STAT, digest);
        let mut failures = Vec::new();
        while let Some((server, answer)) = answers.next().await {
            match answer {
                Ok(Some(stored)) => {
                    self.trail(answers);
                    return Ok(Some((server, stored)));
                }
                Ok(None) => {}
                Err(failure) => failures.push((server, failure)),
            }
        }
        self.check_absent(failures).map(|()| None)
    }

    async fn read_elsewhere(self, digest: Digest, range: Range<u64>) -> Result<ByteStream> {
        let (server, stored) = self.locate(digest).await?.ok_or(StoreError::NotFound(digest))?;
        check_range(stored, &range)?;
        let busy = |_| {
            StoreError::unavailable("read content", "too many reads from other servers are running")
        };

        let place = Arc::clone(&self.remote_reads).try_acquire_owned().map_err(busy)?;
        let bytes =
            protocol::read_from(&self.servers.peers, server, Part { digest, upload: None, range })
                .await?;
        Ok(Box::pin(bytes.map(move |chunk| {
            let _place = &place;
            chunk
        })))
    }

    /// Deletes the object on every reachable server. Fails if a quorum of voters does not answer,
    /// because those voters may be the only ones that know of a lease.
    async fn delete_everywhere(&self, deletion: Deletion) -> Result<Deleted> {
        let mut outcome = protocol::delete_here(self.servers.disk.clone(), deletion).await?;
        let mut silent = BTreeSet::from_iter(self.servers.peers.others());
        let mut answers = self.servers.ask_each(self.servers.answering(), &DELETE, deletion);
        while let Some((server, answer)) = answers.next().await {
            if let Ok(deleted) = answer {
                outcome = outcome.max(deleted);
                silent.remove(&server);
            }
        }

        let placement = self.servers.placement();
        if placement.voters_among(&silent) >= placement.quorum() {
            return Err(StoreError::unavailable(
                "delete content",
                format!("{} servers do not answer", silent.len()),
            ));
        }
        Ok(outcome)
    }
}

impl ContentStore for Replicated {
    fn put(&self, content: ByteStream, expected: Option<Digest>) -> BoxFuture<'_, Result<Stored>> {
        Box::pin(async move {
            self.servers.check_agreement()?;
            self.spread(self.servers.disk.put(content, expected).await?).await
        })
    }

    fn put_unsynced(&self, content: ByteStream) -> BoxFuture<'_, Result<Stored>> {
        Box::pin(async move {
            self.servers
                .disk
                .put_unsynced(content)
                .await
                .inspect(|stored| self.repair.note(*stored))
        })
    }

    fn put_resumable(
        &self,
        upload: UploadId,
        offset: u64,
        rest: ByteStream,
        expected: Digest,
    ) -> BoxFuture<'_, Result<Stored>> {
        Box::pin(async move {
            self.spread(self.servers.receive(upload, offset, rest, expected).await?).await
        })
    }

    fn upload_offset(&self, upload: UploadId) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move { Ok(self.servers.longest_upload(&upload).await?.0) })
    }

    fn get_range(&self, digest: Digest, range: Range<u64>) -> BoxFuture<'_, Result<ByteStream>> {
        Box::pin(async move {
            let here = match self.servers.disk.get_range(digest, range.clone()).await {
                Err(error @ (StoreError::NotFound(_) | StoreError::Io { .. })) => error,
                read => return read,
            };
            let store = self.clone();
            match read_resuming(range, move |rest| {
                store.clone().read_elsewhere(digest, rest).boxed()
            })
            .await
            {
                Err(StoreError::NotFound(_)) => Err(here),
                read => read,
            }
        })
    }

    fn stat(&self, digest: Digest) -> BoxFuture<'_, Result<Option<Stored>>> {
        Box::pin(async move {
            match self.servers.disk.stat(digest).await {
                Ok(Some(stored)) => Ok(Some(stored)),
                here => self.locate(digest).await?.map_or(here, |(_, stored)| Ok(Some(stored))),
            }
        })
    }

    fn lease(&self, digest: Digest) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            let mut holders = BTreeSet::from_iter(
                self.servers.disk.lease(digest).await?.then_some(self.servers.peers.id()),
            );
            let mut answers = self.servers.ask_each(self.servers.peers.others(), &LEASE, digest);
            let placement = self.servers.placement();
            let mut failures = Vec::new();
            while placement.voters_among(&holders) < placement.quorum() {
                match answers.next().await {
                    Some((server, Ok(is_leased))) => holders.extend(is_leased.then_some(server)),
                    Some((server, Err(failure))) => failures.push((server, failure)),
                    None if holders.is_empty() => {
                        return self.check_absent(failures).map(|()| false);
                    }
                    // Each disk protects its own copy, so one lease is enough to keep the object.
                    None => break,
                }
            }
            self.trail(answers);
            Ok(true)
        })
    }

    fn delete(&self, digest: Digest) -> BoxFuture<'_, Result<bool>> {
        self.delete_unused(digest, Millis(0))
    }

    fn delete_unused(&self, digest: Digest, unused_for: Millis) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            // A lease on any server keeps all copies.
            let mut outcome =
                self.delete_everywhere(Deletion { digest, unused_for, is_trial: true }).await?;
            if outcome == Deleted::Done {
                outcome = self
                    .delete_everywhere(Deletion { digest, unused_for, is_trial: false })
                    .await?;
                if matches!(outcome, Deleted::Leased { .. }) {
                    // The object was leased after the dry run. Leasing it again restores the
                    // deleted copies.
                    self.lease(digest).await?;
                }
            }
            match outcome {
                Deleted::Leased { left } => Err(StoreError::Leased { digest, left }),
                outcome => Ok(outcome == Deleted::Done),
            }
        })
    }

    /// Omits objects that exist only on unreachable servers.
    fn list(&self, after: Option<Digest>, limit: usize) -> BoxFuture<'_, Result<Vec<Stored>>> {
        Box::pin(async move {
            let mut objects = self.servers.disk.list(after, limit).await?;
            let mut pages = self.servers.ask_each(self.servers.answering(), &LIST, (after, limit));
            while let Some((_, page)) = pages.next().await {
                objects.extend(
                    page.map_err(|failure| StoreError::unavailable("list content", failure))?,
                );
            }
            Ok(super::first_of(objects, limit))
        })
    }

    /// Checks the copy that a read would get. If that copy is quarantined, the other servers
    /// replace it.
    fn scrub(&self, digest: Digest) -> BoxFuture<'_, Result<Scrubbed>> {
        Box::pin(async move {
            let here = self.servers.disk.scrub(digest).await?;
            if here != Scrubbed::Missing {
                return Ok(here);
            }
            let Some((server, _)) = self.locate(digest).await? else { return Ok(here) };
            let there = protocol::ask(&self.servers.peers, server, &SCRUB, &digest).await;
            there.map_err(|failure| StoreError::unavailable("check content", failure))
        })
    }

    fn usage(&self) -> BoxFuture<'_, Result<Usage>> {
        Box::pin(async move { self.servers.check_agreement().and(self.servers.usage().await) })
    }

    fn usage_by_server(&self) -> BTreeMap<u64, ServerUsage> {
        self.servers.usage_by_server()
    }

    fn level(&self) -> Option<Level> {
        self.servers.level()
    }

    fn hand_over(&self, server: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.servers.hand_over(server))
    }
}
