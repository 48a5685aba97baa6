//! Writes and reads a stream of any length in constant memory.
//!
//! The stream is cut where its content says, so a change alters only the chunks around it. *Pages*
//! list the chunks, and the *root* lists the pages. An entry of either list has 40 bytes: the
//! digest of an object, and the number of the stream's bytes in or below it (little-endian).

use std::{
    collections::{BTreeMap, VecDeque},
    io::{self, Cursor, Read, Write},
    mem,
};

use fastcdc::v2020::{FastCDC, Normalization};
use swell_values::digest::Digest;

use crate::{
    key::{DataKey, Kind, PLAIN_BYTES_MAX},
    objects::{Objects, damaged},
    parallel::{self, TRANSFERS},
};

const CHUNK_BYTES_MIN: usize = 256 << 10;
const CHUNK_BYTES_AVERAGE: usize = 1 << 20;

/// The most entries in a page, and in the root. That suffices for at least 4 TiB, and usually 16.
/// Tests use fewer, so that their streams have several pages.
const ENTRIES_MAX: usize = if cfg!(test) { 16 } else { 4096 };
const ENTRY_BYTES: usize = 40;

/// The bytes that a writer collects before it cuts them. They make at most 96 chunks.
const BATCH_BYTES: usize = 24 << 20;

/// The chunks that a reader fetches in one go.
const BATCH_CHUNKS: usize = 2 * TRANSFERS;

/// A stream that was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stream {
    pub root: Digest,
    /// Its length, before compression.
    pub bytes: u64,
}

/// An entry of a list.
#[derive(Debug, Clone, Copy)]
struct Part {
    object: Digest,
    bytes: u64,
}

fn total(parts: &[Part]) -> u64 {
    parts.iter().fold(0, |sum, part| sum.saturating_add(part.bytes))
}

fn encode(parts: &[Part]) -> Vec<u8> {
    parts
        .iter()
        .flat_map(|part| part.object.0.into_iter().chain(part.bytes.to_le_bytes()))
        .collect()
}

fn load_list(
    key: &DataKey,
    objects: &dyn Objects,
    kind: Kind,
    list: Digest,
) -> io::Result<Vec<Part>> {
    let plain = key.load(objects, kind, list)?;
    let (entries, rest) = plain.as_chunks::<ENTRY_BYTES>();
    if !rest.is_empty() || entries.len() > ENTRIES_MAX {
        return Err(damaged(list, "is not a valid list"));
    }
    let decode = |entry: &[u8; ENTRY_BYTES]| Part {
        object: Digest(std::array::from_fn(|place| entry[place])),
        bytes: u64::from_le_bytes(std::array::from_fn(|place| entry[32 + place])),
    };
    Ok(entries.iter().map(decode).collect())
}

fn load_page(key: &DataKey, objects: &dyn Objects, page: Part) -> io::Result<Vec<Part>> {
    let chunks = load_list(key, objects, Kind::StreamPage, page.object)?;

    // Only the last chunk of a stream is short. Without that rule, a forged list could make a walk
    // take far longer than the length of its stream suggests.
    let is_valid = |(place, chunk): (usize, &Part)| {
        let least = if place + 1 == chunks.len() { 1 } else { CHUNK_BYTES_MIN };
        (least as u64..=PLAIN_BYTES_MAX as u64).contains(&chunk.bytes)
    };
    if total(&chunks) != page.bytes || !chunks.iter().enumerate().all(is_valid) {
        return Err(damaged(page.object, "lists chunks of the wrong lengths"));
    }
    Ok(chunks)
}

/// Turns what is written to it into objects. The stream exists only after [`Self::finish`].
pub struct Writer<'a> {
    key: &'a DataKey,
    objects: &'a dyn Objects,
    uncut: Vec<u8>,
    /// The objects of the last batch, which are sent while the next one is compressed.
    unsent: BTreeMap<Digest, Vec<u8>>,
    /// The chunks that are in no page yet.
    chunks: Vec<Part>,
    pages: Vec<Part>,
    has_failed: bool,
}

impl<'a> Writer<'a> {
    /// Begins an empty stream.
    pub fn new(key: &'a DataKey, objects: &'a dyn Objects) -> Self {
        Self {
            key,
            objects,
            uncut: Vec::with_capacity(BATCH_BYTES),
            unsent: BTreeMap::new(),
            chunks: Vec::new(),
            pages: Vec::new(),
            has_failed: false,
        }
    }

    /// Stores the rest of the stream, and then its root.
    pub fn finish(mut self) -> io::Result<Stream> {
        self.advance(true)?;
        if !self.chunks.is_empty() {
            self.close_page()?;
        }
        send(self.objects, mem::take(&mut self.unsent))?;
        let root = self.key.save(self.objects, Kind::StreamRoot, &encode(&self.pages))?;
        Ok(Stream { root, bytes: total(&self.pages) })
    }

    /// Sends the last batch, and makes the next one from the collected bytes.
    fn advance(&mut self, is_last: bool) -> io::Result<()> {
        // A failure loses a batch, so the stream must never be finished after one.
        if mem::replace(&mut self.has_failed, true) {
            return Err(io::Error::other("an earlier part of the snapshot was not stored"));
        }
        let objects = self.objects;
        let unsent = mem::take(&mut self.unsent);
        let ((), sealed) = parallel::both(|| send(objects, unsent), || self.seal_uncut(is_last))?;

        let cut: u64 = sealed.iter().map(|(chunk, _)| chunk.bytes).sum();
        self.uncut.drain(..cut as usize);
        for (chunk, object) in sealed {
            self.unsent.insert(chunk.object, object);
            self.chunks.push(chunk);
            if self.chunks.len() == ENTRIES_MAX {
                self.close_page()?;
            }
        }
        self.has_failed = false;
        Ok(())
    }

    /// Seals the chunks whose end does not depend on bytes that are yet to come.
    fn seal_uncut(&self, is_last: bool) -> io::Result<Vec<(Part, Vec<u8>)>> {
        let chunker = FastCDC::with_level_and_seed(
            &self.uncut,
            CHUNK_BYTES_MIN,
            CHUNK_BYTES_AVERAGE,
            PLAIN_BYTES_MAX,
            Normalization::Level1,
            self.key.chunker_seed(),
        );
        let chunks = chunker
            .take_while(|chunk| is_last || chunk.offset + PLAIN_BYTES_MAX <= self.uncut.len())
            .map(|chunk| &self.uncut[chunk.offset..][..chunk.length]);
        parallel::map(chunks.collect(), parallel::compressors(), |plain| {
            let (digest, object) = self.key.seal(plain)?;
            Ok((Part { object: digest, bytes: plain.len() as u64 }, object))
        })
    }

    fn close_page(&mut self) -> io::Result<()> {
        if self.pages.len() == ENTRIES_MAX {
            return Err(io::Error::other("the data is too large for a snapshot"));
        }
        let chunks = mem::take(&mut self.chunks);
        let (digest, object) = self.key.seal_as(Kind::StreamPage, &encode(&chunks))?;
        self.unsent.insert(digest, object);
        self.pages.push(Part { object: digest, bytes: total(&chunks) });
        Ok(())
    }
}

/// Puts those of `batch` that `objects` lacks.
fn send(objects: &dyn Objects, mut batch: BTreeMap<Digest, Vec<u8>>) -> io::Result<()> {
    if batch.is_empty() {
        return Ok(());
    }
    let missing = objects.missing(&Vec::from_iter(batch.keys().copied()))?;
    let wanted = missing.iter().filter_map(|digest| batch.remove_entry(digest)).collect();
    parallel::map(wanted, TRANSFERS, |(digest, object)| objects.put(digest, object)).map(drop)
}

impl Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.uncut.len() == BATCH_BYTES {
            self.advance(false)?;
        }
        let count = bytes.len().min(BATCH_BYTES - self.uncut.len());
        self.uncut.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    /// Does nothing, because the content alone decides where chunks end.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a stream, and checks each object before it returns a byte of it. After an error, the next
/// read tries the same objects again.
pub struct Reader<'a> {
    key: &'a DataKey,
    objects: &'a dyn Objects,
    bytes: u64,
    pages: VecDeque<Part>,
    /// The chunks of the current page that were not fetched yet.
    chunks: VecDeque<Part>,
    fetched: VecDeque<Cursor<Vec<u8>>>,
}

impl<'a> Reader<'a> {
    /// Reads the root of a stream.
    pub fn open(key: &'a DataKey, objects: &'a dyn Objects, root: Digest) -> io::Result<Self> {
        let pages = load_list(key, objects, Kind::StreamRoot, root)?;
        Ok(Self {
            key,
            objects,
            bytes: total(&pages),
            pages: pages.into(),
            chunks: VecDeque::new(),
            fetched: VecDeque::new(),
        })
    }

    /// The length of the whole stream.
    pub fn length(&self) -> u64 {
        self.bytes
    }

    /// Fetches the next chunks, if there are any.
    fn fetch(&mut self) -> io::Result<()> {
        let key = self.key;
        let objects = self.objects;
        while self.chunks.is_empty() {
            let Some(page) = self.pages.front() else { return Ok(()) };
            self.chunks = load_page(key, objects, *page)?.into();
            self.pages.pop_front();
        }
        let batch = self.chunks.iter().take(BATCH_CHUNKS).collect();
        let fetched = parallel::map(batch, TRANSFERS, |chunk| {
            key.load_chunk(objects, chunk.object, chunk.bytes).map(Cursor::new)
        })?;
        self.chunks.drain(..fetched.len());
        self.fetched = fetched.into();
        Ok(())
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.fetched.is_empty() {
            self.fetch()?;
        }
        let Some(chunk) = self.fetched.front_mut() else { return Ok(0) };
        let count = chunk.read(buffer)?;
        if chunk.position() == chunk.get_ref().len() as u64 {
            self.fetched.pop_front();
        }
        Ok(count)
    }
}

/// Calls `visit` with each object of a stream, possibly several times. It reads only the lists, and
/// visits each before it reads it.
pub fn for_each_object(
    key: &DataKey,
    objects: &dyn Objects,
    root: Digest,
    mut visit: impl FnMut(Digest) -> io::Result<()>,
) -> io::Result<()> {
    visit(root)?;
    for page in load_list(key, objects, Kind::StreamRoot, root)? {
        visit(page.object)?;
        load_page(key, objects, page)?.into_iter().try_for_each(|chunk| visit(chunk.object))?;
    }
    Ok(())
}
