//! Writes and reads the log of a finished attempt as one object of the content store.
//!
//! The object consists of blocks, followed by their index. A block is a zstd frame (level 3, with
//! checksum) of NDJSON. Each line is a [`LogChunk`], such as
//! `{"start":0,"end":6,"at":1700000000000,"stderr":false,"phase":"build","text":"hello\n"}`.
//! `start` and `end` are offsets in the raw log. The first chunk starts at 0, and each later chunk
//! starts where the previous one ends. A chunk holds at most [`CHUNK_BYTES_MAX`] raw bytes. A line
//! of output is split across chunks only if it is longer than that.
//!
//! The index is a skippable frame, so `zstd -d` can read the whole object. Its numbers are
//! little-endian:
//!
//! - for each block: its size (u32), its number of output lines (u32) and the `end` of its last
//!   chunk (u64)
//! - the number of the first line that looks like an error (u64, counted from 1; 0 for none)
//! - the number of blocks (u32)

use std::{
    io::{self, Write},
    ops::Range,
    sync::Arc,
};

use bytes::{Buf as _, BufMut as _};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};

use super::store::{ContentStore, StoreError};
use swell_values::digest::Digest;
use swell_wire::build::{excerpt::first_error, messages::LogChunk};

/// Maximum raw bytes in one chunk. A longer line of output is split.
pub const CHUNK_BYTES_MAX: usize = 16 << 10;

/// Maximum length of one line of JSON, in bytes. It allows six bytes for each raw byte, in case all
/// are escaped, plus the other fields.
const LINE_BYTES_MAX: usize = 8 * CHUNK_BYTES_MAX;

const ZSTD_LEVEL: i32 = 3;

/// A block ends once it has this many bytes of JSON.
const BLOCK_BYTES: usize = 256 << 10;

/// Maximum size of a block that is read, compressed or not. The limit is needed because a runner
/// may send anything as a log.
const BLOCK_BYTES_MAX: usize = BLOCK_BYTES + LINE_BYTES_MAX;

/// Maximum number of blocks. That is 4 GiB of JSON, more than the longest log needs even in
/// one-byte chunks.
const BLOCKS_MAX: u64 = 16 << 10;

const INDEX_ENTRY_BYTES: u64 = 16;
const TRAILER_BYTES: u64 = 12;
const SKIPPABLE_FRAME: u32 = 0x184d_2a50;

/// Why a stored log could not be read.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The store does not have the log, or failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The connection broke while the log was being read.
    #[error("failed to read the log {0}; try again")]
    Read(Digest, #[source] io::Error),
    /// The object is not a log.
    #[error("{0} is not the log of a build, or is damaged: {1}")]
    Damaged(Digest, String),
}

/// Writes a log to `out`.
pub struct LogEncoder<W: Write> {
    out: W,
    packer: zstd::bulk::Compressor<'static>,
    /// The JSON of the current block. The next two fields are its number of output lines and its
    /// end offset.
    block: Vec<u8>,
    lines: u64,
    end: u64,
    index: Vec<u8>,
    /// The latest chunk, held back because the next chunk may continue its last line.
    pending: Option<LogChunk>,
    /// Number of lines in all blocks so far.
    all_lines: u64,
    first_error: Option<u64>,
}

impl<W: Write> LogEncoder<W> {
    /// Begins a log. Fails if writing to `out` fails.
    pub fn new(out: W) -> io::Result<Self> {
        let mut packer = zstd::bulk::Compressor::new(ZSTD_LEVEL)?;
        packer.include_checksum(true)?;
        Ok(Self {
            out,
            packer,
            block: Vec::new(),
            lines: 0,
            end: 0,
            index: Vec::new(),
            pending: None,
            all_lines: 0,
            first_error: None,
        })
    }

    /// Adds the next chunk, which must begin where the previous one ended. Fails if writing to
    /// `out` fails.
    pub fn push(&mut self, chunk: &LogChunk) -> io::Result<()> {
        let rest = match &mut self.pending {
            Some(pending) => continue_line(pending, chunk.clone()),
            None => Some(chunk.clone()),
        };
        rest.and_then(|rest| self.pending.replace(rest))
            .map_or(Ok(()), |complete| self.write(&complete))
    }

    fn write(&mut self, chunk: &LogChunk) -> io::Result<()> {
        if self.block.len() >= BLOCK_BYTES {
            self.end_block()?;
        }
        serde_json::to_writer(&mut self.block, chunk)?;
        self.block.push(b'\n');
        self.first_error =
            self.first_error.or_else(|| Some(self.all_lines + first_error(&chunk.text)? + 1));
        let lines = line_count(chunk);
        self.lines += lines;
        self.all_lines += lines;
        self.end = chunk.end;
        Ok(())
    }

    /// Ends the log. Fails if writing to `out` fails.
    pub fn finish(mut self) -> io::Result<W> {
        if let Some(last) = self.pending.take() {
            self.write(&last)?;
        }
        self.end_block()?;
        let blocks = (self.index.len() as u64 / INDEX_ENTRY_BYTES) as u32;
        self.index.put_u64_le(self.first_error.unwrap_or(0));
        self.index.put_u32_le(blocks);
        self.out.write_all(
            [SKIPPABLE_FRAME, self.index.len() as u32].map(u32::to_le_bytes).as_flattened(),
        )?;
        self.out.write_all(&self.index)?;
        self.out.flush()?;
        Ok(self.out)
    }

    fn end_block(&mut self) -> io::Result<()> {
        let packed = self.packer.compress(&self.block)?;
        self.block.clear();
        self.index.put_u32_le(packed.len() as u32);
        self.index.put_u32_le(std::mem::take(&mut self.lines) as u32);
        self.index.put_u64_le(self.end);
        self.out.write_all(&packed)
    }
}

/// Moves the first line of `next` into `last` if it continues an unfinished line of `last` and
/// fits. Returns the rest of `next`.
fn continue_line(last: &mut LogChunk, next: LogChunk) -> Option<LogChunk> {
    let line = next.text.split_inclusive('\n').next().unwrap_or_default();
    let continues =
        !last.text.ends_with('\n') && (last.stderr, &last.phase) == (next.stderr, &next.phase);
    if !(continues
        && is_exact(last)
        && is_exact(&next)
        && last.text.len() + line.len() <= CHUNK_BYTES_MAX)
    {
        return Some(next);
    }
    last.text.push_str(line);
    last.end += line.len() as u64;
    without_lines(next, &mut 1)
}

/// Number of lines in `chunk`, including an unterminated last line.
pub fn line_count(chunk: &LogChunk) -> u64 {
    let Some((_, before_last)) = chunk.text.as_bytes().split_last() else { return 0 };
    before_last.iter().filter(|byte| **byte == b'\n').count() as u64 + 1
}

/// Removes up to `surplus` lines from the start of `chunk`, and subtracts their number from
/// `surplus`. Returns `None` if no line is left.
pub fn without_lines(mut chunk: LogChunk, surplus: &mut u64) -> Option<LogChunk> {
    let skipped = chunk.text.split_inclusive('\n').take(*surplus as usize);
    let bytes: usize = skipped.inspect(|_| *surplus -= 1).map(str::len).sum();
    if is_exact(&chunk) {
        chunk.start += bytes as u64;
    }
    chunk.text.drain(..bytes);
    (!chunk.text.is_empty()).then_some(chunk)
}

/// Whether byte offsets in the chunk's text match those in the raw log.
fn is_exact(chunk: &LogChunk) -> bool {
    chunk.end.checked_sub(chunk.start) == Some(chunk.text.len() as u64)
}

/// Returns the part of `chunk` from raw byte `start` on, or `None` if the chunk ends before that.
/// If the raw bytes were not UTF-8, offsets in the text differ from raw offsets. Such a chunk is
/// returned whole rather than cut in the wrong place.
pub fn from_byte(mut chunk: LogChunk, start: u64) -> Option<LogChunk> {
    if chunk.end <= start {
        return None;
    }
    let skipped = start.saturating_sub(chunk.start) as usize;
    if skipped > 0 && is_exact(&chunk) && chunk.text.is_char_boundary(skipped) {
        chunk.text.drain(..skipped);
        chunk.start = start;
    }
    Some(chunk)
}

/// Reads the log `digest` from raw byte `start` on. With `tail`, returns at most that many lines
/// from the end. Reads only the blocks that it needs, one at a time.
pub async fn read_log(
    store: Arc<dyn ContentStore>,
    digest: Digest,
    start: u64,
    tail: Option<u32>,
) -> Result<BoxStream<'static, Result<LogChunk, LogError>>, LogError> {
    let index = read_index(&*store, digest).await?;
    let skipped = tail.map_or(0, |tail| index.line_count().saturating_sub(tail.into()));
    Ok(read_blocks(store, digest, index.blocks, start, skipped))
}

/// The lines of a log from a given line to the end, with statistics of the whole log.
pub struct LogLines {
    pub line_count: u64,
    /// Number of the first line that looks like an error, from 1.
    pub first_error: Option<u64>,
    /// Each chunk begins at the start of a line. Blocks are read lazily, as the stream is polled.
    pub chunks: BoxStream<'static, Result<LogChunk, LogError>>,
}

/// The log `digest` without its first `skipped` lines.
pub async fn read_lines(
    store: Arc<dyn ContentStore>,
    digest: Digest,
    skipped: u64,
) -> Result<LogLines, LogError> {
    let index = read_index(&*store, digest).await?;
    let line_count = index.line_count();
    let first_error = index.first_error;
    Ok(LogLines {
        line_count,
        first_error,
        chunks: read_blocks(store, digest, index.blocks, 0, skipped),
    })
}

fn read_blocks(
    store: Arc<dyn ContentStore>,
    digest: Digest,
    blocks: Vec<Block>,
    start: u64,
    mut surplus: u64,
) -> BoxStream<'static, Result<LogChunk, LogError>> {
    let wanted = blocks.into_iter().filter_map(move |block| {
        let skipped = surplus.min(block.lines);
        surplus -= skipped;
        (skipped < block.lines && block.end > start).then_some((block.packed, skipped))
    });
    let blocks = stream::iter(wanted).then(move |(packed, mut skipped)| {
        let store = Arc::clone(&store);
        async move {
            let packed = read_range(&*store, digest, packed).await?;
            let unpacked = tokio::task::spawn_blocking(move || unpack(&packed)).await;
            let chunks = unpacked.map_err(|error| LogError::Read(digest, error.into()))?;
            let chunks = chunks.map_err(|error| LogError::Damaged(digest, error.to_string()))?;
            let wanted = chunks
                .into_iter()
                .filter_map(move |chunk| from_byte(without_lines(chunk, &mut skipped)?, start));
            Ok::<_, LogError>(stream::iter(wanted.map(Ok)))
        }
    });
    blocks.try_flatten().boxed()
}

/// The index at the end of a log.
struct Index {
    blocks: Vec<Block>,
    first_error: Option<u64>,
}

impl Index {
    fn line_count(&self) -> u64 {
        self.blocks.iter().map(|block| block.lines).sum()
    }
}

/// A block, as the index describes it.
struct Block {
    packed: Range<u64>,
    lines: u64,
    end: u64,
}

async fn read_index(store: &dyn ContentStore, digest: Digest) -> Result<Index, LogError> {
    let damaged = || LogError::Damaged(digest, "it has no valid index".to_owned());
    let size = store.stat(digest).await?.ok_or(StoreError::NotFound(digest))?.size;
    let index_end = size.checked_sub(TRAILER_BYTES).ok_or_else(damaged)?;
    let trailer: [u8; TRAILER_BYTES as usize] =
        read_range(store, digest, index_end..size).await?.try_into().map_err(|_| damaged())?;
    let mut trailer = trailer.as_slice();
    let first_error = trailer.get_u64_le();
    let count = u64::from(trailer.get_u32_le());
    if !(1..=BLOCKS_MAX).contains(&count) {
        return Err(damaged());
    }

    let index_start = index_end.checked_sub(count * INDEX_ENTRY_BYTES).ok_or_else(damaged)?;
    let index = read_range(store, digest, index_start..index_end).await?;
    let mut offset = 0;

    let block = |mut entry: &[u8]| {
        let bytes = u64::from(entry.get_u32_le());
        let lines = entry.get_u32_le().into();
        let end = entry.get_u64_le();
        offset += bytes;
        let is_valid = bytes <= BLOCK_BYTES_MAX as u64 && offset <= index_start;
        if is_valid {
            Ok(Block { packed: offset - bytes..offset, lines, end })
        } else {
            Err(damaged())
        }
    };

    let blocks =
        index.chunks_exact(INDEX_ENTRY_BYTES as usize).map(block).collect::<Result<_, _>>()?;
    Ok(Index { blocks, first_error: Some(first_error).filter(|number| *number > 0) })
}

async fn read_range(
    store: &dyn ContentStore,
    digest: Digest,
    range: Range<u64>,
) -> Result<Vec<u8>, LogError> {
    let parts: Vec<_> = store
        .get_range(digest, range)
        .await?
        .try_collect()
        .await
        .map_err(|error| LogError::Read(digest, error))?;
    Ok(parts.concat())
}

fn unpack(packed: &[u8]) -> io::Result<Vec<LogChunk>> {
    let json = zstd::bulk::decompress(packed, BLOCK_BYTES_MAX)?;
    Ok(serde_json::Deserializer::from_slice(&json).into_iter().collect::<Result<_, _>>()?)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::store::{Embedded, EmbeddedOptions, stream_of};
    use swell_values::units::Timestamp;

    fn chunk(start: u64, text: &str) -> LogChunk {
        let end = start + text.len() as u64;
        LogChunk {
            start,
            end,
            at: Timestamp(7),
            stderr: false,
            phase: "build".into(),
            text: text.into(),
        }
    }

    #[tokio::test]
    async fn written_log_is_read_from_any_byte() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Embedded::open(dir.path(), EmbeddedOptions::default()).await.unwrap());
        let mut chunks = Vec::new();
        let mut start = 0;
        for number in 0..20_000 {
            let text = if number % 1000 == 0 {
                "\u{1}".repeat(CHUNK_BYTES_MAX)
            } else {
                format!("line {number} \u{1b}[31mred é\n")
            };
            chunks.push(chunk(start, &text));
            start += text.len() as u64;
        }

        let mut encoder = LogEncoder::new(Vec::new()).unwrap();
        for chunk in chunks.iter() {
            encoder.push(chunk).unwrap();
        }
        let bytes = encoder.finish().unwrap();
        let digest = store.put(stream_of(bytes), None).await.unwrap().digest;
        let all: Vec<_> =
            read_log(store.clone(), digest, 0, None).await.unwrap().try_collect().await.unwrap();
        assert_eq!(all, chunks);

        let from = chunks[15_000].start + 3;
        let tail: Vec<_> =
            read_log(store.clone(), digest, from, None).await.unwrap().try_collect().await.unwrap();
        assert_eq!(tail.len(), 5000);
        assert_eq!(tail[0].start, from);
        assert_eq!(&tail[0].text[..3], &chunks[15_000].text[3..6]);

        let past: Vec<_> =
            read_log(store, digest, start, None).await.unwrap().try_collect().await.unwrap();
        assert_eq!(past, []);
    }

    #[tokio::test]
    async fn tail_is_read_without_the_blocks_before_it_and_no_block_unpacks_without_bound() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Embedded::open(dir.path(), EmbeddedOptions::default()).await.unwrap());
        let mut encoder = LogEncoder::new(Vec::new()).unwrap();
        let bomb = chunk(0, &"x".repeat(BLOCK_BYTES_MAX));
        let first = chunk(bomb.end, "a\nb\n\n");
        let last = chunk(bomb.end + 5, "c\nd");
        for chunk in [&bomb, &first, &last] {
            encoder.push(chunk).unwrap();
        }

        let digest = store.put(stream_of(encoder.finish().unwrap()), None).await.unwrap().digest;
        let tail = async |lines| {
            read_log(store.clone(), digest, 0, Some(lines))
                .await
                .unwrap()
                .try_collect::<Vec<_>>()
                .await
        };

        assert_eq!(tail(0).await.unwrap(), []);
        assert_eq!(tail(4).await.unwrap(), [chunk(bomb.end + 2, "b\n\n"), last.clone()]);
        assert_eq!(tail(5).await.unwrap(), [first, last]);
        assert!(matches!(tail(6).await, Err(LogError::Damaged(..))));
    }

    #[tokio::test]
    async fn lines_are_whole_and_numbered_across_blocks_and_the_first_error_is_recorded() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Embedded::open(dir.path(), EmbeddedOptions::default()).await.unwrap());
        let line = |number| {
            if [7000, 8000].contains(&number) {
                "\u{1b}[31merror\u{1b}[0m: no\n".into()
            } else {
                format!("line {number}\n")
            }
        };

        let text: String = (1..=9000).map(line).collect();
        let mut encoder = LogEncoder::new(Vec::new()).unwrap();
        // A program's writes can end anywhere, even in the middle of a line.
        for (place, piece) in text.as_bytes().chunks(7).enumerate() {
            encoder.push(&chunk(7 * place as u64, str::from_utf8(piece).unwrap())).unwrap();
        }

        let digest = store.put(stream_of(encoder.finish().unwrap()), None).await.unwrap().digest;
        let LogLines { line_count, first_error, chunks } =
            read_lines(store, digest, 6998).await.unwrap();
        assert_eq!(line_count, 9000);
        assert_eq!(first_error, Some(7000));
        let texts: Vec<String> = chunks.map_ok(|chunk| chunk.text).try_collect().await.unwrap();
        assert_eq!(texts, (6999..=9000).map(line).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn invalid_log_is_refused_and_replaced_characters_are_not_cut() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Embedded::open(dir.path(), EmbeddedOptions::default()).await.unwrap());
        let digest = store.put(stream_of("not a log at all"), None).await.unwrap().digest;
        let read = read_log(store, digest, 0, None).await.map(drop);
        assert!(matches!(read, Err(LogError::Damaged(..))), "{read:?}");
        let replaced = LogChunk { end: 3, text: "a\u{fffd}b".into(), ..chunk(0, "") };
        assert_eq!(from_byte(replaced.clone(), 2), Some(replaced));
    }
}
