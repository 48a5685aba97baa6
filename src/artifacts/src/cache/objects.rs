//! The objects of a build cache in the content store: chunks, and an index that lists them. Chunk
//! boundaries are content-defined, so caches share the chunks that they have in common.
//!
//! Each object begins with a header that identifies its pipeline. The header lets a server decide
//! for any digest whether a runner may read it. An index that a runner forged therefore gives no
//! access to other content.

use std::{
    collections::BTreeSet,
    io::{self, Read},
};

use fastcdc::v2020::StreamCDC;
use futures::TryStreamExt as _;
use serde::{Deserialize, Serialize};

use crate::store::{ContentStore, StoreError, read_small};
use swell_values::digest::Digest;

/// The first bytes of every object.
pub const MAGIC: &[u8] = b"swellca1";

/// Average size of a chunk before compression. Each chunk costs a request and a sync on several
/// servers.
const CHUNK_BYTES_AVERAGE: usize = 1 << 20;
const CHUNK_BYTES_MIN: usize = 256 << 10;
const CHUNK_BYTES_MAX: usize = 4 << 20;

/// Maximum size of an object, in bytes. It fits an incompressible chunk, or an index of 120,000
/// chunks.
pub const OBJECT_BYTES_MAX: usize = CHUNK_BYTES_MAX + (64 << 10);

/// A fast level, because a build waits while its cache is compressed.
const COMPRESSION_LEVEL: i32 = 1;

/// The bytes with which all objects of `owner` begin.
pub fn header(owner: Digest) -> Vec<u8> {
    [MAGIC, &owner.0[..]].concat()
}

fn body(object: &[u8]) -> io::Result<&[u8]> {
    let body = object.strip_prefix(MAGIC).and_then(|rest| rest.get(size_of::<Digest>()..));
    body.ok_or_else(|| io::Error::other("an object is not part of a cache"))
}

/// Cuts a stream into chunks, and encodes each chunk as an object.
pub fn chunks(owner: Digest, stream: impl Read) -> impl Iterator<Item = io::Result<Vec<u8>>> {
    StreamCDC::new(stream, CHUNK_BYTES_MIN, CHUNK_BYTES_AVERAGE, CHUNK_BYTES_MAX).map(
        move |chunk| {
            Ok([header(owner), zstd::bulk::compress(&chunk?.data, COMPRESSION_LEVEL)?].concat())
        },
    )
}

/// Reassembles the stream that was cut into these objects.
pub fn joined(objects: impl Iterator<Item = io::Result<Vec<u8>>>) -> impl Read {
    Joined { objects, chunk: io::Cursor::default() }
}

struct Joined<I> {
    objects: I,
    chunk: io::Cursor<Vec<u8>>,
}

impl<I: Iterator<Item = io::Result<Vec<u8>>>> Read for Joined<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.position() == self.chunk.get_ref().len() as u64 {
            let Some(object) = self.objects.next() else { break };
            self.chunk = io::Cursor::new(zstd::bulk::decompress(body(&object?)?, CHUNK_BYTES_MAX)?);
        }
        self.chunk.read(buffer)
    }
}

/// The object that lists the chunks of a cache.
#[derive(Debug, Serialize, Deserialize)]
pub struct CacheIndex {
    /// Disk space that the cached files take, in bytes.
    pub disk_bytes: u64,
    pub chunks: Vec<Digest>,
}

impl CacheIndex {
    /// Encodes the index as an object that begins with the header of `owner`.
    pub fn to_object(&self, owner: Digest) -> io::Result<Vec<u8>> {
        Ok([header(owner), rmp_serde::to_vec(self).map_err(io::Error::other)?].concat())
    }

    /// Decodes an index from its object, without checking the owner.
    pub fn from_object(object: &[u8]) -> io::Result<Self> {
        rmp_serde::from_slice(body(object)?).map_err(io::Error::other)
    }
}

/// The size of an object, if it is stored and begins with `prefix`.
pub async fn size_if_begins_with(
    store: &dyn ContentStore,
    digest: Digest,
    prefix: &[u8],
) -> Result<Option<u64>, StoreError> {
    let Some(stored) =
        store.stat(digest).await?.filter(|stored| stored.size >= prefix.len() as u64)
    else {
        return Ok(None);
    };
    let head: Vec<_> = store
        .get_range(digest, 0..prefix.len() as u64)
        .await?
        .try_collect()
        .await
        .map_err(StoreError::Incoming)?;
    Ok((head.concat() == prefix).then_some(stored.size))
}

/// Returns the digests of an index and of all chunks that it lists. Returns `None` if the object is
/// lost or is not an index.
pub async fn objects_of(
    store: &dyn ContentStore,
    index: Digest,
) -> Result<Option<BTreeSet<Digest>>, StoreError> {
    match read_small(store, index, OBJECT_BYTES_MAX as u64).await {
        Ok(object) => Ok(CacheIndex::from_object(&object)
            .ok()
            .map(|read| read.chunks.into_iter().chain([index]).collect())),
        Err(StoreError::NotFound(_) | StoreError::TooLarge(_)) => Ok(None),
        Err(error) => Err(error),
    }
}
