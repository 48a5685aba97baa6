//! The log of an attempt on its runner. It consists of segments that are written one after the
//! other and read as one log.
//!
//! `log/` holds a directory `NNN-PHASE` for each segment, numbered from 000. A segment is either
//! the directory of a phase's shim, or a directory with a spool of the runner's own lines. A
//! segment is complete once the next one exists, or once the attempt's `end` file exists. That
//! tells readers when to move on. The raw log is the concatenated payload of all frames, so an
//! offset into it stays valid forever.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::folder::{Folder, FolderError, make_dir, now};
use swell_artifacts::log::{CHUNK_BYTES_MAX, from_byte};
use swell_records::build::Phase;
use swell_sandbox::spool::{Frame, OutputPolicy, SPOOL_FILE, SpoolReader, SpoolWriter, Stream};
use swell_system::files::failed;
use swell_values::units::Timestamp;
use swell_wire::build::messages::LogChunk;

/// Maximum total file size of all segments of an attempt, in bytes.
pub(super) const LOG_BYTES_MAX: u64 = 256 << 20;

/// The size that a segment may have even after the total limit is reached, so that there is room
/// for a note about the limit.
const SEGMENT_BYTES_MIN: u64 = 64 << 10;

/// Raw bytes that are read at once.
const BATCH_BYTES: u64 = 128 << 10;

/// Parses a segment's name into its number and phase. `None` if it is not a segment's name.
fn parse(name: &str) -> Option<(u32, Phase)> {
    let (number, phase) = name.split_once('-')?;
    let phase = Phase::ALL.into_iter().find(|known| known.name() == phase)?;
    Some((number.parse().ok()?, phase))
}

/// The segments in `log`, by number.
pub(super) fn segments(log: &Path) -> Vec<(u32, Phase, PathBuf)> {
    let entries = fs::read_dir(log).into_iter().flatten().flatten();
    let known = entries.filter_map(|entry| {
        parse(entry.file_name().to_str()?).map(|(number, phase)| (number, phase, entry.path()))
    });
    let mut segments: Vec<_> = known.collect();
    segments.sort();
    segments
}

/// Adds segments to a log, and writes the runner's own lines. An attempt has only one writer at a
/// time.
pub(super) struct LogWriter {
    log: PathBuf,
    next: u32,
    own: Option<(Phase, SpoolWriter)>,
}

impl LogWriter {
    /// Opens the log to append after its existing segments.
    pub fn open(log: PathBuf) -> Self {
        let next = segments(&log).last().map_or(0, |(number, ..)| number + 1);
        Self { log, next, own: None }
    }

    fn add(&mut self, phase: Phase) -> String {
        self.own = None;
        let name = format!("{:03}-{phase}", self.next);
        self.next += 1;
        name
    }

    /// Returns the name of a new segment for a shim. The directory is created when the shim starts.
    pub fn add_shim(&mut self, phase: Phase) -> String {
        self.add(phase)
    }

    /// How much the next segment may hold.
    pub fn policy(&self) -> OutputPolicy {
        let size = |(_, _, dir): (u32, Phase, PathBuf)| {
            fs::metadata(dir.join(SPOOL_FILE)).map_or(0, |meta| meta.len())
        };
        let used: u64 = segments(&self.log).into_iter().map(size).sum();
        OutputPolicy::Head {
            limit_bytes: LOG_BYTES_MAX.saturating_sub(used).max(SEGMENT_BYTES_MIN),
        }
    }

    /// Writes a line of the runner's own.
    pub fn line(&mut self, phase: Phase, text: &str) -> Result<(), FolderError> {
        if self.own.as_ref().is_none_or(|(own, _)| *own != phase) {
            let name = self.add(phase);
            let dir = self.log.join(name);
            make_dir(&dir)?;
            let policy = OutputPolicy::Head { limit_bytes: SEGMENT_BYTES_MIN };
            let spool =
                SpoolWriter::create(&dir, policy).map_err(failed("create a log in", &dir))?;
            self.own = Some((phase, spool));
        }
        if let Some((_, spool)) = &mut self.own {
            spool.append(now(), Stream::Stdout, format!("{text}\n").as_bytes());
        }
        Ok(())
    }
}

/// Lines that follow each other within so many milliseconds may share a chunk, and its time.
const TOGETHER_MS: u64 = 10;

/// When and where a line of output began.
#[derive(Debug, Clone, Copy)]
struct LineOrigin {
    at: Timestamp,
    stderr: bool,
    phase: Phase,
}

/// Cuts frames into chunks of whole lines, so that the cost of a log grows with its bytes and not
/// with its lines. A chunk has the timestamp of its first byte.
struct Cutter {
    /// Where `line` begins in the raw log.
    start: u64,
    line: Vec<u8>,
    origin: Option<LineOrigin>,
}

impl Cutter {
    fn push(&mut self, frame: &Frame, phase: Phase, chunks: &mut Vec<LogChunk>) {
        let stderr = frame.stream == Stream::Stderr;
        if self.origin.is_some_and(|origin| origin.stderr != stderr || origin.phase != phase) {
            self.flush(chunks);
        }

        let mut rest = frame.bytes.as_slice();
        while !rest.is_empty() {
            let mut fitting = rest.iter().take(CHUNK_BYTES_MAX - self.line.len());
            let capacity = fitting.len();
            let line_break = if self.line.is_empty() {
                self.origin = Some(LineOrigin { at: frame.at, stderr, phase });
                fitting.rposition(|byte| *byte == b'\n')
            } else {
                // Take only the rest of the pending line, because the following lines have a later
                // timestamp.
                fitting.position(|byte| *byte == b'\n')
            };
            let (now, later) = rest.split_at(line_break.map_or(capacity, |at| at + 1));
            self.line.extend_from_slice(now);
            rest = later;
            if line_break.is_some() {
                self.flush(chunks);
            } else if self.line.len() >= CHUNK_BYTES_MAX {
                self.cut(whole_characters(&self.line), chunks);
            }
        }
    }

    fn flush(&mut self, chunks: &mut Vec<LogChunk>) {
        self.cut(self.line.len(), chunks);
    }

    fn cut(&mut self, len: usize, chunks: &mut Vec<LogChunk>) {
        if len == 0 {
            return;
        }
        let Some(LineOrigin { at, stderr, phase }) = self.origin else { return };

        let end = self.start + len as u64;
        let text = String::from_utf8_lossy(&self.line[..len]).into_owned();
        let goes_on = |last: &&mut LogChunk| {
            (last.end, last.stderr, last.phase.as_str()) == (self.start, stderr, phase.name())
                && at.0.abs_diff(last.at.0) < TOGETHER_MS
                && end - last.start <= CHUNK_BYTES_MAX as u64
                && text.ends_with('\n')
        };

        match chunks.last_mut().filter(goes_on) {
            Some(last) => {
                last.text += &text;
                last.end = end;
            }
            None => chunks.push(LogChunk {
                start: self.start,
                end,
                at,
                stderr,
                phase: phase.name().to_owned(),
                text,
            }),
        }

        self.line.drain(..len);
        self.start = end;
        if self.line.is_empty() {
            self.origin = None;
        }
    }
}

/// The length of `bytes` without an incomplete UTF-8 character at the end.
fn whole_characters(bytes: &[u8]) -> usize {
    let tail = bytes.len().saturating_sub(3);
    let incomplete = |at: &usize| {
        let length = match bytes[*at] {
            0xc2..=0xdf => 2,
            0xe0..=0xef => 3,
            0xf0..=0xf4 => 4,
            _ => 1,
        };
        at + length > bytes.len()
    };
    (tail..bytes.len()).find(incomplete).filter(|at| *at > 0).unwrap_or(bytes.len())
}

/// The result of one read of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    /// More output may be available immediately.
    More,
    /// Nothing new for now.
    Nothing,
    /// The log is complete and was read to its end, or its directory is gone.
    End,
}

/// Reads the log of an attempt from its beginning. Blocking.
pub(super) struct LogReader {
    folder: Folder,
    /// The segment that is being read.
    current: Option<(u32, Phase, SpoolReader)>,
    /// The number of the next segment.
    next: u32,
    cutter: Cutter,
    /// Frames before this raw offset are skipped.
    start: u64,
    raw: u64,
}

impl LogReader {
    pub fn open(folder: Folder, start: u64) -> Self {
        let cutter = Cutter { start: 0, line: Vec::new(), origin: None };
        Self { folder, current: None, next: 0, cutter, start, raw: 0 }
    }

    /// Adds the next lines to `chunks`.
    pub fn read(&mut self, chunks: &mut Vec<LogChunk>) -> Found {
        let first = chunks.len();
        let found = self.read_lines(chunks);
        self.leave_out(first, chunks);
        found
    }

    /// Trims the chunks from index `first` on, so that they begin at the requested raw offset.
    fn leave_out(&self, first: usize, chunks: &mut Vec<LogChunk>) {
        if chunks.get(first).is_some_and(|chunk| chunk.start < self.start) {
            let wanted: Vec<_> =
                chunks.drain(first..).filter_map(|chunk| from_byte(chunk, self.start)).collect();
            chunks.extend(wanted);
        }
    }

    fn read_lines(&mut self, chunks: &mut Vec<LogChunk>) -> Found {
        let stop_at = self.raw + BATCH_BYTES;
        loop {
            if self.raw >= stop_at {
                return Found::More;
            }
            if self.read_frame(chunks) {
                continue;
            }

            // Check first and then read again. The second read sees everything that was written
            // before the end or before the next segment.
            let is_over = self.folder.has_ended() || !self.folder.exists();
            let next =
                segments(&self.folder.log()).into_iter().find(|(number, ..)| *number >= self.next);
            if self.current.is_some() && next.is_none() && !is_over {
                return Found::Nothing;
            }
            if self.read_frame(chunks) {
                continue;
            }

            match next {
                Some((number, phase, dir)) => {
                    self.cutter.flush(chunks);
                    self.current = Some((number, phase, SpoolReader::open(&dir, 0)));
                    self.next = number + 1;
                }
                None if is_over => {
                    self.cutter.flush(chunks);
                    return Found::End;
                }
                None => return Found::Nothing,
            }
        }
    }

    /// Reads the next frame into `chunks`. Returns whether there was one.
    fn read_frame(&mut self, chunks: &mut Vec<LogChunk>) -> bool {
        let Some((_, phase, reader)) = &mut self.current else { return false };
        let frame = match reader.next_frame() {
            Ok(frame) => frame,
            Err(error) => {
                // The rest of this segment is lost, but the other segments remain readable.
                tracing::warn!(%error, "failed to read a part of a build's log");
                None
            }
        };

        let Some(frame) = frame else { return false };
        self.raw += frame.bytes.len() as u64;
        if self.raw <= self.start {
            self.cutter.start = self.raw;
        } else {
            self.cutter.push(&frame, *phase, chunks);
        }
        true
    }

    /// Emits the pending unterminated line, except for an incomplete character at its end.
    pub fn flush(&mut self, chunks: &mut Vec<LogChunk>) {
        let first = chunks.len();
        self.cutter.cut(whole_characters(&self.cutter.line), chunks);
        self.leave_out(first, chunks);
    }

    /// Emits all of the pending unterminated line. Call it at the end of the log.
    pub fn finish(&mut self, chunks: &mut Vec<LogChunk>) {
        self.cutter.flush(chunks);
    }

    /// Whether an unterminated line is pending.
    pub fn has_partial_line(&self) -> bool {
        !self.cutter.line.is_empty()
    }
}

/// The tail of a segment's output: at most `bytes_max` bytes, starting at a line boundary if there
/// is one.
pub(super) fn last_output(dir: &Path, bytes_max: usize) -> String {
    let mut bytes = Vec::new();
    // Read one extra byte, to tell whether the output is longer than the limit.
    let mut reader = match SpoolReader::open_tail(dir, bytes_max as u64 + 1) {
        Ok(reader) => reader,
        Err(error) => return format!("(the output cannot be read: {error})"),
    };
    while let Ok(Some(frame)) = reader.next_frame() {
        bytes.extend(frame.bytes);
    }

    let text = String::from_utf8_lossy(&bytes);
    if text.len() <= bytes_max {
        return text.into_owned();
    }

    let tail = &text[text.ceil_char_boundary(text.len() - bytes_max)..];
    match tail.find('\n') {
        Some(end) if end + 1 < tail.len() => tail[end + 1..].to_owned(),
        _ => tail.to_owned(),
    }
}

/// How far a log has been written. The value changes whenever there is more to read, or when the
/// log ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LogExtent {
    segments: usize,
    /// Size of the last segment, the only one that grows.
    last_bytes: u64,
    is_over: bool,
}

impl LogExtent {
    /// Measures the log in `folder`. Blocking.
    pub fn of(folder: &Folder) -> Self {
        let segments = segments(&folder.log());
        let last_spool =
            segments.last().and_then(|(.., dir)| fs::metadata(dir.join(SPOOL_FILE)).ok());
        let last_bytes = last_spool.map_or(0, |meta| meta.len());
        Self {
            segments: segments.len(),
            last_bytes,
            is_over: folder.has_ended() || !folder.exists(),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
pub(super) mod tests {
    use super::*;
    use swell_records::release::StoredArtifact;
    use swell_values::{digest::Digest, ids::BuildId, units::ByteSize};

    pub fn folder(root: &Path) -> Folder {
        let folder = Folder::of(root, (BuildId(1), 1));
        folder.create().unwrap();
        folder
    }

    pub fn end(folder: &Folder) {
        let digest = Digest::of(b"");
        let size = ByteSize(0);
        let artifact = StoredArtifact {
            digest,
            size,
            unpacked_size: size,
            manifest: digest,
            lost_manifest: None,
            provenance: None,
        };
        let ending =
            super::super::folder::Ending::Succeeded { artifact, file: String::new(), log: None };
        folder.write_end(&ending).unwrap();
    }

    fn read_all(folder: &Folder, start: u64) -> Vec<LogChunk> {
        let mut reader = LogReader::open(folder.clone(), start);
        let mut chunks = Vec::new();
        while reader.read(&mut chunks) == Found::More {}
        chunks
    }

    #[test]
    fn segments_read_as_one_log_from_any_byte() {
        let root = tempfile::tempdir().unwrap();
        let folder = folder(root.path());
        let mut log = LogWriter::open(folder.log());
        log.line(Phase::Checkout, "checking out").unwrap();

        let shim = folder.log().join(log.add_shim(Phase::Build));
        make_dir(&shim).unwrap();
        let mut spool = SpoolWriter::create(&shim, log.policy()).unwrap();
        // These frames split a character, interrupt a line with the other stream, contain invalid
        // UTF-8, and end without a line break.
        for (stream, bytes) in [
            (Stream::Stdout, b"caf\xc3".as_slice()),
            (Stream::Stdout, b"\xa9\nhalf".as_slice()),
            (Stream::Stderr, b"oops\n".as_slice()),
            (Stream::Stdout, b"way \xff".as_slice()),
        ] {
            spool.append(now(), stream, bytes);
        }

        // After a crash, a new writer appends to the log.
        drop(log);
        LogWriter::open(folder.log()).line(Phase::Upload, "packed").unwrap();
        end(&folder);

        let chunks = read_all(&folder, 0);
        let lines: Vec<_> = chunks
            .iter()
            .map(|chunk| (chunk.phase.as_str(), chunk.stderr, chunk.text.as_str()))
            .collect();
        let expected = [
            ("checkout", false, "checking out\n"),
            ("build", false, "café\n"),
            ("build", false, "half"),
            ("build", true, "oops\n"),
            ("build", false, "way \u{fffd}"),
            ("upload", false, "packed\n"),
        ];

        assert_eq!(lines, expected);
        for pair in chunks.windows(2) {
            assert_eq!(pair[0].end, pair[1].start);
        }

        let whole: String = chunks.iter().map(|chunk| chunk.text.as_str()).collect();
        let within_a_character = chunks[1].start + 4..chunks[1].end;
        for start in
            (0..chunks.last().unwrap().end).filter(|start| !within_a_character.contains(start))
        {
            let read = read_all(&folder, start);
            assert!(read[0].start <= start && read[0].end > start, "{start}: {:?}", read[0]);
            let tail: String = read.iter().map(|chunk| chunk.text.as_str()).collect();
            assert!(whole.ends_with(&tail), "{start}");
        }
        assert_eq!(read_all(&folder, 10_000), []);
        assert_eq!(last_output(&shim, 10), "way \u{fffd}".to_owned());
    }

    #[test]
    fn last_output_is_of_the_last_burst_however_large() {
        let dir = tempfile::tempdir().unwrap();
        let mut spool = SpoolWriter::create(dir.path(), OutputPolicy::BUILD).unwrap();
        spool.append(now(), Stream::Stdout, b"compiling\n");
        let burst: String = (0..5000).map(|number| format!("error {number}\n")).collect();
        spool.append(now(), Stream::Stderr, burst.as_bytes());
        let said = last_output(dir.path(), 4096);
        assert!(said.starts_with("error ") && said.ends_with("error 4999\n"), "{said}");
        assert!(said.len() <= 4096 && said.len() > 4000, "{}", said.len());
    }

    #[test]
    fn short_lines_share_chunks_however_they_were_written() {
        let root = tempfile::tempdir().unwrap();
        let folder = folder(root.path());
        let shim = folder.log().join(LogWriter::open(folder.log()).add_shim(Phase::Build));
        make_dir(&shim).unwrap();

        let mut spool = SpoolWriter::create(&shim, OutputPolicy::BUILD).unwrap();
        let at = now();
        spool.append(at, Stream::Stdout, &b"no\n".repeat(1_000_000));
        for _ in 0..1000 {
            spool.append(at, Stream::Stdout, b"no\n");
        }
        end(&folder);

        let chunks = read_all(&folder, 0);
        assert!(
            chunks.len() < 300
                && chunks
                    .iter()
                    .all(|chunk| chunk.text.ends_with('\n') && chunk.text.len() <= CHUNK_BYTES_MAX)
        );
        assert!(
            chunks.iter().map(|chunk| chunk.text.as_str()).collect::<String>()
                == "no\n".repeat(1_001_000)
        );
    }

    #[test]
    fn long_line_is_cut_between_characters() {
        let root = tempfile::tempdir().unwrap();
        let folder = folder(root.path());
        let line = format!("x{}", "é".repeat(CHUNK_BYTES_MAX));
        LogWriter::open(folder.log()).line(Phase::Build, &line).unwrap();
        end(&folder);
        let chunks = read_all(&folder, 0);
        assert!(
            chunks.len() == 3 && chunks.iter().all(|chunk| chunk.text.len() <= CHUNK_BYTES_MAX),
            "{}",
            chunks.len()
        );
        assert_eq!(chunks.iter().map(|chunk| chunk.text.as_str()).collect::<String>(), line + "\n");
    }
}
