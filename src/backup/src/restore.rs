//! Reads a backup in one pass and verifies all of it, optionally restoring it into a directory.
//! Blocking, and must run on one of the runtime's threads. The caller handles the cluster's
//! generation and membership.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use sha2::{Digest as _, Sha256};
use tokio::{runtime::Handle, sync::mpsc};
use zeroize::Zeroizing;

use crate::{
    chain::Chain,
    error::{BackupError, Result, damaged},
    format::{Hashes, Reader, Section, decode},
    keys::RecoveryKey,
};
use swell_artifacts::store::{ContentStore, Scrubbed};
use swell_raft::offline::OfflineFolder;
use swell_records::{
    backup::{BackupManifest, RecoveryPoint},
    event::Event,
    tables::Table,
};
use swell_storage::dump;
use swell_system::{disk_space::check_space, files::failed};
use swell_values::{digest::Digest, event_seq::EventSeq};

/// Objects that are listed at once.
const PAGE: usize = 1000;
const CHUNK_BYTES: u64 = 256 << 10;

/// An opened backup, of which the recovery point and the seal key have been read.
pub struct Backup<'a> {
    reader: Reader<'a>,
    pub point: RecoveryPoint,
    /// The content of the seal key's file.
    pub seal_key: Zeroizing<Vec<u8>>,
}

/// The empty databases and content store that a backup is restored into.
pub struct ServerData {
    pub folder: OfflineFolder,
    pub content: Arc<dyn ContentStore>,
}

impl<'a> Backup<'a> {
    /// Opens the backup in `file`.
    pub fn open(file: &Path, key: &RecoveryKey) -> Result<Self> {
        Self::begin(Reader::new(File::open(file).map_err(failed("open", file))?, key)?)
    }

    pub(crate) fn begin(mut reader: Reader<'a>) -> Result<Self> {
        let point = decode(&reader.frame_of(Section::Point)?)?;
        let seal_key = Zeroizing::new(reader.frame_of(Section::SealKey)?);
        Ok(Self { reader, point, seal_key })
    }

    /// Reads the rest of the backup, and restores it into `into` if one is given. Verifies
    /// the hashes of all sections and objects, and the chain of events. After an error,
    /// `into` is unusable.
    pub fn read(mut self, into: Option<&ServerData>) -> Result<BackupManifest> {
        let mut chain = Chain::new();
        let manifest: BackupManifest = loop {
            let (section, payload) = self.reader.frame()?;
            match section {
                Section::Events => {
                    let events: Vec<Event> = decode(&payload)?;
                    chain
                        .follow(&events)
                        .map_err(|seq| damaged(format!("event {seq} breaks the hash chain")))?;
                    into.map_or(Ok(()), |to| to.folder.events().append(&events))?;
                }
                Section::Gap => {
                    let last: EventSeq = decode(&payload)?;
                    chain.skip();
                    into.map_or(Ok(()), |to| to.folder.events().skip_to(last))?;
                }
                Section::State(table) => {
                    into.map_or(Ok(()), |to| {
                        dump::import(&to.folder.state().current(), table, &payload)
                    })?;
                }
                Section::Object => {
                    let (digest, size) = decode(&payload)?;
                    match into {
                        Some(to) => {
                            to.store(digest, size, |each| self.read_object(digest, size, each))??
                        }
                        None => self.read_object(digest, size, drop)?,
                    }
                }
                Section::Manifest => break decode(&payload)?,
                Section::Point | Section::SealKey | Section::Content => {
                    return Err(damaged(format!("{} is out of place", section.name())));
                }
            }
            into.map_or(Ok(()), |to| to.check_space(payload.len() as u64))?;
        };

        self.reader.finish(&manifest)?;
        if manifest.point != self.point || !chain.may_end_at(self.point.event_head) {
            return Err(damaged("its events do not lead to its recovery point"));
        }
        into.map_or(Ok(()), |to| dump::flush(&to.folder.state().current()))?;
        Ok(manifest)
    }

    fn read_object(
        &mut self,
        digest: Digest,
        size: u64,
        mut each: impl FnMut(Bytes),
    ) -> Result<()> {
        let mut left = size;
        let mut hash = Sha256::new();
        while left > 0 {
            let chunk = self.reader.frame_of(Section::Content)?;
            left = left.checked_sub(chunk.len() as u64).ok_or_else(|| {
                damaged(format!("object {digest} is larger than its recorded size"))
            })?;
            hash.update(&chunk);
            each(chunk.into());
        }

        if Digest(hash.finalize().into()) == digest {
            Ok(())
        } else {
            Err(damaged(format!("object {digest} does not match its digest")))
        }
    }
}

impl ServerData {
    /// Stores the object whose parts `read` passes on. An error of `read` comes as the inner one.
    fn store<E>(
        &self,
        digest: Digest,
        size: u64,
        read: impl FnOnce(&mut dyn FnMut(Bytes)) -> Result<(), E>,
    ) -> Result<Result<(), E>> {
        self.check_space(size)?;
        let (sender, mut chunks) = mpsc::channel(1);
        let chunks = stream::poll_fn(move |context| chunks.poll_recv(context)).map(Ok).boxed();
        let content = Arc::clone(&self.content);
        let stored = tokio::spawn(async move { content.put(chunks, Some(digest)).await });
        // If the store stops receiving, its result below gives the reason.
        let read = read(&mut |chunk| drop(sender.blocking_send(chunk)));
        drop(sender);
        let stored = Handle::current().block_on(stored)?;
        if read.is_ok() {
            stored?;
        }
        Ok(read)
    }

    /// Stores the object that `reader` has. An error of `reader` comes as the inner one.
    pub(crate) fn store_from(
        &self,
        digest: Digest,
        size: u64,
        reader: &mut impl Read,
    ) -> Result<io::Result<()>> {
        self.store(digest, size, |each| {
            loop {
                let mut chunk = Vec::new();
                if reader.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)? == 0 {
                    return Ok(());
                }
                each(chunk.into());
            }
        })
    }

    /// Fails unless `needed` bytes fit on the disk. A small file can unpack to any size, and other
    /// programs may share this disk.
    fn check_space(&self, needed: u64) -> Result<()> {
        Ok(check_space(self.folder.events().path(), needed)?)
    }

    /// Reads every table and object back from the restored directory, and compares them with
    /// `manifest`.
    pub fn compare(&self, manifest: &BackupManifest) -> Result<()> {
        let view = self.folder.state().view();
        let mut hashes = Hashes::default();
        for table in Table::ALL {
            dump::export(&view, table, |run| -> Result<()> {
                hashes.add(Section::State(table), run);
                Ok(())
            })?;
        }

        let found = hashes.finish();
        if let Some(name) = Table::ALL
            .map(Table::name)
            .into_iter()
            .find(|name| found.get(*name) != manifest.sections.get(*name))
        {
            return Err(BackupError::Differs(format!("table {name}")));
        }

        if Handle::current().block_on(self.count_intact_objects())? != manifest.totals.objects {
            return Err(BackupError::Differs("content store".to_owned()));
        }
        Ok(())
    }

    async fn count_intact_objects(&self) -> Result<u64> {
        let mut intact = 0;
        let mut after = None;
        loop {
            let page = self.content.list(after, PAGE).await?;
            let Some(last) = page.last() else { return Ok(intact) };
            after = Some(last.digest);
            for object in page {
                intact += u64::from(self.content.scrub(object.digest).await? == Scrubbed::Intact);
            }
        }
    }
}
