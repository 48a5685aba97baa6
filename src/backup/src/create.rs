//! Writes a backup from a running server. It uses one consistent view of the state, and does not
//! block any other work.

use std::{
    io::{self, BufWriter, Write},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use sha2::{Digest as _, Sha256};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, mpsc},
    task::spawn_blocking,
    time::timeout,
};
use zeroize::Zeroizing;

use crate::{
    chain::Chain,
    contents::{essential_objects, recovery_point},
    error::{BackupError, Result},
    format::{Section, Writer},
    keys::Recipients,
};
use swell_artifacts::store::{ByteStream, ContentStore, StoreError, Stored};
use swell_raft::Node;
use swell_records::{
    backup::BackupManifest, cluster::Cluster, command::ClusterAction, tables::Table,
};
use swell_security::SealKey;
use swell_storage::{EventStore, EventsError, View, dump};
use swell_values::{digest::Digest, event_seq::EventSeq, principal::Principal};
use swell_wire::interfaces::{Proposal, Proposer as _};

const EVENTS_AT_ONCE: usize = 256;
/// Size and number of the chunks that are buffered for a client. Writing blocks while the buffer is
/// full.
const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_WAITING: usize = 4;
/// How long a client or the content store may stall.
const STALL_MAX: Duration = Duration::from_secs(60);

/// The source of a server's backups. Cheap to clone.
#[derive(Clone)]
pub struct Backups {
    pub(crate) node: Node,
    pub(crate) content: Arc<dyn ContentStore>,
    pub(crate) seal_key: SealKey,
    /// Allows one stream at a time, because each occupies a processor.
    streams: Arc<Semaphore>,
}

impl Backups {
    /// Creates the source of backups of `node` and `content`.
    pub fn new(node: Node, content: Arc<dyn ContentStore>, seal_key: SealKey) -> Self {
        Self { node, content, seal_key, streams: Arc::new(Semaphore::new(1)) }
    }

    /// Returns the seal key, after recording in the audit log who received it.
    pub async fn export_seal_key(&self, by: Principal) -> Result<String> {
        self.node.propose(Proposal::new(ClusterAction::ExportSealKey, by)).await?;
        Ok(self.seal_key.to_hex())
    }

    /// Streams a backup. The stream ends without an error only if the backup is complete and
    /// recorded.
    pub async fn stream(&self, recipients: Recipients, by: Principal) -> Result<ByteStream> {
        let permit =
            Arc::clone(&self.streams).try_acquire_owned().map_err(|_| BackupError::Busy)?;
        let view = self.begin(by.clone()).await?;
        let (sender, mut chunks) = mpsc::channel(CHUNKS_WAITING);
        let writer = self.clone();
        let recorder = self.clone();
        let written = spawn_blocking(move || {
            let _permit = permit;
            writer.write(
                view,
                &recipients,
                BufWriter::with_capacity(CHUNK_BYTES, ChunkSender(sender)),
            )
        });

        let recorded = async move { recorder.record(&written.await??, by).await };
        let failure = stream::once(recorded).filter_map(|recorded: Result<()>| {
            let error =
                recorded.err().inspect(|error| tracing::warn!(%error, "failed to send a backup"));
            std::future::ready(error.map(|error| Err(io::Error::other(error.to_string()))))
        });
        Ok(stream::poll_fn(move |context| chunks.poll_recv(context)).map(Ok).chain(failure).boxed())
    }

    /// Returns the state to back up. The attempt is first recorded in the audit log, because even a
    /// partial backup contains the seal key.
    pub(crate) async fn begin(&self, by: Principal) -> Result<View> {
        let begun = self.node.propose(Proposal::new(ClusterAction::BeginBackup, by)).await?;
        Ok(self.node.wait_applied(begun.index).await?)
    }

    pub(crate) async fn record(&self, manifest: &BackupManifest, by: Principal) -> Result<()> {
        let action = ClusterAction::RecordBackup {
            manifest: manifest.digest(),
            missing_objects: manifest.totals.missing_objects,
        };
        self.node.propose(Proposal::new(action, by)).await?;
        Ok(())
    }

    /// Writes a backup of `view`. Blocks its thread, which must belong to the runtime.
    pub(crate) fn write(
        &self,
        view: View,
        recipients: &Recipients,
        out: impl Write,
    ) -> Result<BackupManifest> {
        let mut writer = Writer::new(out, recipients, &recovery_point(&view)?)?;
        self.write_state(&view, &mut writer)?;
        let (objects, unreadable) = essential_objects(&view, &self.content)?;
        drop(view);
        writer.totals.missing_objects = unreadable;
        objects.into_iter().try_for_each(|digest| self.write_object(&mut writer, digest))?;
        writer.finish()
    }

    /// Writes all of a backup but its objects.
    pub(crate) fn write_state(&self, view: &View, writer: &mut Writer<impl Write>) -> Result<()> {
        writer.frame(Section::SealKey, Zeroizing::new(self.seal_key.to_hex()).as_bytes())?;
        // Write the events first, because holding the view does not keep the archiver from removing
        // them.
        let cluster = Cluster::load(view)?;
        self.wait_for_events(&cluster)?;
        write_events(writer, &self.node.events(), &cluster)?;
        for table in Table::ALL {
            dump::export(view, table, |run| {
                writer.totals.state_bytes += run.len() as u64;
                writer.frame(Section::State(table), run)
            })?;
        }
        Ok(())
    }

    fn wait_for_events(&self, cluster: &Cluster) -> Result<()> {
        // Events become visible slightly later than the state that they led to.
        let mut shown = self.node.last_event();
        let is_shown = async { shown.wait_for(|shown| *shown >= cluster.last_event).await.is_ok() };
        Handle::current()
            .block_on(timeout(STALL_MAX, is_shown))
            .map_err(|error| BackupError::Write(error.into()))?;
        Ok(())
    }

    /// Writes one object. A lost object is only counted, because a backup without it is better than
    /// none.
    fn write_object(&self, writer: &mut Writer<impl Write>, digest: Digest) -> Result<()> {
        let Some(stored) = self.available(digest)? else {
            writer.totals.missing_objects += 1;
            return Ok(());
        };
        writer.value(Section::Object, &(digest, stored.size))?;
        self.read_object(stored, |part| writer.frame(Section::Content, part))?;
        writer.totals.objects += 1;
        writer.totals.object_bytes += stored.size;
        Ok(())
    }

    /// Finds an object for a backup. None if no server can deliver it.
    pub(crate) fn available(&self, digest: Digest) -> Result<Option<Stored>> {
        let found = match Handle::current().block_on(self.find(digest)) {
            // Continue without the object, because a backup matters most while a server is down.
            Err(StoreError::HolderSilent(_)) => None,
            found => found?,
        };
        if found.is_none() {
            tracing::warn!(%digest, "content is missing, backing up without it");
        }
        Ok(found)
    }

    /// Passes the parts of an object to `each`, and fails if they were not all of it, intact.
    pub(crate) fn read_object(
        &self,
        Stored { digest, size }: Stored,
        mut each: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        let runtime = Handle::current();
        let mut chunks = runtime.block_on(self.content.get_range(digest, 0..size))?;
        let mut hash = Sha256::new();
        let next = |chunks: &mut ByteStream| {
            let chunk = runtime
                .block_on(timeout(STALL_MAX, chunks.try_next()))
                .unwrap_or_else(|late| Err(late.into()));
            chunk.inspect_err(
                |error| tracing::warn!(%digest, %error, "failed to read content for a backup"),
            )
        };

        while let Ok(Some(chunk)) = next(&mut chunks) {
            hash.update(&chunk);
            chunk.chunks(CHUNK_BYTES).try_for_each(&mut each)?;
        }

        if Digest(hash.finalize().into()) != digest {
            // Quarantine the damaged copy, so that the next backup reads another one.
            runtime.block_on(self.content.scrub(digest))?;
            return Err(BackupError::Object(digest));
        }
        Ok(())
    }

    async fn find(&self, digest: Digest) -> Result<Option<Stored>, StoreError> {
        match self.content.stat(digest).await? {
            // A lease restores an object that was deleted since the view was taken.
            None if self.content.lease(digest).await? => self.content.stat(digest).await,
            found => Ok(found),
        }
    }
}

/// Writes the events that led to `cluster`. Verifies their chain just as a restore will, so that a
/// backup fails now if a restore would refuse it.
pub(crate) fn write_events(
    writer: &mut Writer<impl Write>,
    store: &EventStore,
    cluster: &Cluster,
) -> Result<()> {
    let mut after = cluster.events_archived_to;
    let mut chain = Chain::new();
    if after != EventSeq::default() {
        chain.skip();
        writer.value(Section::Gap, &after)?;
    }

    while after < cluster.last_event {
        let (mut events, gap_end) = match store.range(after, EVENTS_AT_ONCE) {
            Ok(events) => (events, cluster.last_event),
            // The events were archived into a segment that the view does not refer to, so the
            // backup would not contain them at all.
            Err(EventsError::Gone { .. }) if store.forgotten() > after => {
                return Err(BackupError::Archived);
            }
            Err(EventsError::Gone { resume_after, .. }) => {
                (Vec::new(), resume_after.min(cluster.last_event))
            }
            Err(EventsError::Fetching) => return Err(BackupError::Behind),
            Err(EventsError::Storage(error)) => return Err(error.into()),
        };

        events.retain(|event| event.seq <= cluster.last_event);
        after = events.last().map_or(gap_end, |last| last.seq);
        if events.is_empty() {
            chain.skip();
            writer.totals.event_gaps += 1;
            writer.value(Section::Gap, &after)?;
        } else {
            chain.follow(&events).map_err(BackupError::BrokenChain)?;
            writer.totals.events += events.len() as u64;
            writer.value(Section::Events, &events)?;
        }
    }

    if chain.may_end_at(cluster.event_head) {
        Ok(())
    } else {
        Err(BackupError::BrokenChain(cluster.last_event))
    }
}

struct ChunkSender(mpsc::Sender<Bytes>);

impl Write for ChunkSender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = Handle::current()
            .block_on(self.0.send_timeout(Bytes::copy_from_slice(bytes), STALL_MAX));
        sent.map(|()| bytes.len()).map_err(|_| io::Error::other("the client stopped reading"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
