//! Requests to an S3 bucket, by key. Large objects use multipart uploads, and a failed upload
//! resumes after the parts that were confirmed. Leases are handled by the caller.

use std::{collections::HashMap, io, ops::Range, time::Duration};

use aws_sdk_s3::{
    Client,
    error::SdkError,
    primitives::DateTime,
    types::{CompletedMultipartUpload, CompletedPart},
};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;

use super::{
    ByteStream, ContentStore as _, Embedded, Result, StoreError, Stored,
    s3_settings::{S3Settings, S3SettingsError},
};
use swell_system::error_chain::chain;
use swell_values::digest::Digest;

/// Size of a part, in bytes. The largest object has 8,192 parts, and S3 allows 10,000.
const PART_BYTES: u64 = 8 << 20;
/// Number of parts of one object that are sent concurrently.
const PARTS_AT_ONCE: usize = 4;
/// Maximum bytes that all writes together buffer in memory.
const BUFFERED_BYTES_MAX: usize = 64 << 20;
/// Maximum number of unfinished uploads that are remembered for resuming.
const UNFINISHED_MAX: usize = 256;

/// Size and time of a key.
#[derive(Clone, Copy)]
pub(super) struct Head {
    pub size: u64,
    /// Time of the last write since 1970, by the bucket's clock, in whole seconds.
    pub written_at: Duration,
}

/// Where a write gets its bytes.
#[derive(Clone)]
pub(super) enum Source {
    Disk(Embedded),
    /// The object with the same digest in another directory of the bucket.
    Folder(&'static str),
}

/// A multipart upload with the parts that the bucket has confirmed.
#[derive(Clone)]
struct Multipart {
    id: String,
    parts: Vec<CompletedPart>,
}

/// A bucket in which each key consists of a directory and a digest.
pub(super) struct Bucket {
    client: Client,
    name: String,
    root: String,
    buffered: Semaphore,
    unfinished: Mutex<HashMap<String, Multipart>>,
}

impl Bucket {
    pub fn new(settings: &S3Settings) -> Result<Self, S3SettingsError> {
        let client = settings.client()?;
        let name = settings.bucket.clone();
        let root = settings.root();
        Ok(Self {
            client,
            name,
            root,
            buffered: Semaphore::new(BUFFERED_BYTES_MAX),
            unfinished: Mutex::default(),
        })
    }

    fn key(&self, folder: &str, digest: Digest) -> String {
        format!("{}{folder}/{}", self.root, digest.hex())
    }

    fn copy_source(&self, folder: &str, digest: Digest) -> String {
        format!("{}/{}", self.name, self.key(folder, digest))
    }

    fn unfinished(&self) -> MutexGuard<'_, HashMap<String, Multipart>> {
        self.unfinished.lock()
    }

    fn failed<E: std::error::Error + 'static>(&self, error: SdkError<E>) -> StoreError {
        let status =
            status_of(&error).map(|status| format!(" (status {status})")).unwrap_or_default();
        StoreError::unavailable(
            "use S3",
            format!("bucket {}{status}: {}", self.name, chain(&error)),
        )
    }

    fn lacks(&self, what: &str) -> StoreError {
        StoreError::unavailable("use S3", format!("bucket {} answered without {what}", self.name))
    }

    fn head_of(&self, size: Option<i64>, time: Option<DateTime>) -> Result<Head> {
        let (size, time) = size.zip(time).ok_or_else(|| self.lacks("a size or a time"))?;
        Ok(Head {
            size: size.unsigned_abs(),
            written_at: Duration::from_secs(time.secs().unsigned_abs()),
        })
    }

    pub async fn head(&self, folder: &str, digest: Digest) -> Result<Option<Head>> {
        match self
            .client
            .head_object()
            .bucket(&self.name)
            .key(self.key(folder, digest))
            .send()
            .boxed()
            .await
        {
            Ok(head) => self.head_of(head.content_length, head.last_modified).map(Some),
            Err(error) if status_of(&error) == Some(404) => Ok(None),
            Err(error) => Err(self.failed(error)),
        }
    }

    /// Writes an empty key, which records the time.
    pub async fn touch(&self, folder: &str, digest: Digest) -> Result<()> {
        self.put(self.key(folder, digest), Vec::new()).await
    }

    async fn put(&self, key: String, bytes: Vec<u8>) -> Result<()> {
        let request = self.client.put_object().bucket(&self.name).key(key).body(bytes.into());
        request.send().boxed().await.map(drop).map_err(|error| self.failed(error))
    }

    /// Returns the current time by the bucket's clock. Leases are compared with this time, so the
    /// servers' clocks do not matter.
    pub async fn now(&self) -> Result<Duration> {
        self.touch("clock", Digest::default()).await?;
        Ok(self
            .head("clock", Digest::default())
            .await?
            .ok_or_else(|| self.lacks("the key that was just written"))?
            .written_at)
    }

    pub async fn remove(&self, folder: &str, digest: Digest) -> Result<()> {
        let request = self.client.delete_object().bucket(&self.name).key(self.key(folder, digest));
        request.send().boxed().await.map(drop).map_err(|error| self.failed(error))
    }

    /// Lists up to `limit` keys of a directory, starting after `after`.
    pub async fn list(
        &self,
        folder: &str,
        after: Option<Digest>,
        limit: usize,
    ) -> Result<Vec<(Digest, Head)>> {
        let prefix = format!("{}{folder}/", self.root);
        let mut after = after.map(|digest| self.key(folder, digest));
        let mut listed = Vec::new();
        while listed.len() < limit {
            let request = self
                .client
                .list_objects_v2()
                .bucket(&self.name)
                .prefix(&prefix)
                .set_start_after(after.clone());
            let request = request.max_keys((limit - listed.len()).min(1000) as i32);
            let page = request.send().boxed().await.map_err(|error| self.failed(error))?;
            for object in page.contents() {
                if let Some(digest) =
                    object.key().and_then(|key| key.strip_prefix(&prefix)?.parse::<Digest>().ok())
                {
                    listed.push((digest, self.head_of(object.size, object.last_modified)?));
                }
            }
            let last = page.contents().last().and_then(|object| object.key.clone());
            if page.is_truncated != Some(true) || last <= after {
                break;
            }
            after = last;
        }
        Ok(listed)
    }

    /// Reads a range that is within the object.
    pub async fn read(
        &self,
        folder: &str,
        digest: Digest,
        range: Range<u64>,
    ) -> Result<ByteStream> {
        if range.is_empty() {
            return Ok(stream::empty().boxed());
        }
        let request = self
            .client
            .get_object()
            .bucket(&self.name)
            .key(self.key(folder, digest))
            .range(header_of(&range));

        let object = request.send().boxed().await.map_err(|error| self.failed(error))?;
        if object.content_length.map(i64::unsigned_abs) != Some(range.end - range.start) {
            return Err(self.lacks("the range that was asked for"));
        }

        let chunks = stream::try_unfold(object.body, |mut body| async move {
            let chunk = body.try_next().await;
            chunk.map(|chunk| chunk.map(|chunk| (chunk, body))).map_err(io::Error::other)
        });
        Ok(chunks.boxed())
    }

    /// Writes an object atomically. The caller must not write the same digest concurrently.
    pub async fn write(&self, folder: &str, stored: Stored, source: Source) -> Result<()> {
        let key = self.key(folder, stored.digest);
        match source {
            source if stored.size > PART_BYTES => self.write_parts(&key, stored, &source).await,
            Source::Disk(disk) => {
                let _buffer = self.buffered.acquire_many(stored.size as u32).await;
                self.put(key, read_part(&disk, stored.digest, 0..stored.size).await?).await
            }
            Source::Folder(from) => {
                let request = self
                    .client
                    .copy_object()
                    .bucket(&self.name)
                    .key(key)
                    .copy_source(self.copy_source(from, stored.digest));
                request.send().boxed().await.map(drop).map_err(|error| self.failed(error))
            }
        }
    }

    async fn write_parts(&self, key: &str, stored: Stored, source: &Source) -> Result<()> {
        let Multipart { id, mut parts } = self.begin_or_resume(key).await?;
        let missing = parts.len() as u64..stored.size.div_ceil(PART_BYTES);
        let mut written = stream::iter(missing)
            .map(|index| self.write_part(key, &id, index, stored, source))
            .buffered(PARTS_AT_ONCE);
        while let Some(part) = written.try_next().await? {
            if let Some(upload) = self.unfinished().get_mut(key) {
                upload.parts.push(part.clone());
            }
            parts.push(part);
        }

        let request =
            self.client.complete_multipart_upload().bucket(&self.name).key(key).upload_id(&id);
        let request = request
            .multipart_upload(CompletedMultipartUpload::builder().set_parts(Some(parts)).build());
        request.send().boxed().await.map_err(|error| self.upload_failed(key, error))?;
        self.unfinished().remove(key);
        Ok(())
    }

    async fn begin_or_resume(&self, key: &str) -> Result<Multipart> {
        let known = self.unfinished().get(key).cloned();
        if let Some(upload) = known {
            return Ok(upload);
        }

        let begun =
            self.client.create_multipart_upload().bucket(&self.name).key(key).send().boxed().await;
        let id = begun
            .map_err(|error| self.failed(error))?
            .upload_id
            .ok_or_else(|| self.lacks("the id of an upload"))?;
        let upload = Multipart { id, parts: Vec::new() };
        let mut unfinished = self.unfinished();
        if unfinished.len() == UNFINISHED_MAX {
            unfinished.clear();
        }
        unfinished.insert(key.to_owned(), upload.clone());
        Ok(upload)
    }

    /// Forgets an upload that the bucket refuses, such as an expired one, so that the next write
    /// starts over.
    fn upload_failed<E: std::error::Error + 'static>(
        &self,
        key: &str,
        error: SdkError<E>,
    ) -> StoreError {
        if matches!(status_of(&error), Some(400..=404)) {
            self.unfinished().remove(key);
        }
        self.failed(error)
    }

    async fn write_part(
        &self,
        key: &str,
        id: &str,
        index: u64,
        stored: Stored,
        source: &Source,
    ) -> Result<CompletedPart> {
        let number = index as i32 + 1;
        let range = index * PART_BYTES..stored.size.min((index + 1) * PART_BYTES);
        let tag = match source {
            Source::Disk(disk) => {
                let _buffer = self.buffered.acquire_many(PART_BYTES as u32).await;
                let bytes = read_part(disk, stored.digest, range).await?;
                let request = self
                    .client
                    .upload_part()
                    .bucket(&self.name)
                    .key(key)
                    .upload_id(id)
                    .part_number(number);
                request
                    .body(bytes.into())
                    .send()
                    .boxed()
                    .await
                    .map_err(|error| self.upload_failed(key, error))?
                    .e_tag
            }
            Source::Folder(from) => {
                let request = self
                    .client
                    .upload_part_copy()
                    .bucket(&self.name)
                    .key(key)
                    .upload_id(id)
                    .part_number(number);
                let request = request
                    .copy_source(self.copy_source(from, stored.digest))
                    .copy_source_range(header_of(&range));
                let copied =
                    request.send().boxed().await.map_err(|error| self.upload_failed(key, error))?;
                copied.copy_part_result.and_then(|result| result.e_tag)
            }
        };
        Ok(CompletedPart::builder().part_number(number).set_e_tag(tag).build())
    }
}

async fn read_part(disk: &Embedded, digest: Digest, range: Range<u64>) -> Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity((range.end - range.start) as usize);
    let mut chunks = disk.get_range(digest, range).await?;
    while let Some(chunk) = chunks.try_next().await.map_err(StoreError::Incoming)? {
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

pub(super) fn status_of<E>(error: &SdkError<E>) -> Option<u16> {
    error.raw_response().map(|response| response.status().as_u16())
}

fn header_of(range: &Range<u64>) -> String {
    format!("bytes={}-{}", range.start, range.end - 1)
}
