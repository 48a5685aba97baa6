//! The segments on this server's disk, whichever server wrote them. All functions block.
//!
//! Each start of a server is a new *writer*, which numbers its segments. Only the writer merges
//! them, and the merged segment's name has the range of their numbers. So two segments either share
//! no report, or one replaces the other, and no report is counted twice.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use super::segment::{self, Key, Reader, Writer};
use swell_system::{disk_space, files};
use swell_wire::history::DeploymentHistory;

/// The most bytes and files that are kept. Beyond either limit, the oldest segments are deleted.
pub(super) const BYTES_MAX: u64 = 4 << 30;
const SEGMENTS_MAX: usize = 16_384;

/// Number of new segments that are merged into one.
pub(super) const MERGED_AT_ONCE: usize = 60;

/// Number of the newest segments that stay apart, so that the present is cheap to read.
const LEFT_APART: usize = 3;

const EXTENSION: &str = "seg1";

/// Identifies a segment on all servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct SegmentName {
    writer: u64,
    /// The numbers of the first and the last segment that it was merged from.
    first: u64,
    last: u64,
    /// The first and the last interval that it has reports on.
    oldest: u64,
    newest: u64,
}

impl SegmentName {
    fn file_name(&self) -> String {
        let Self { writer, first, last, oldest, newest } = self;
        format!("{writer}-{first}-{last}-{oldest}-{newest}.{EXTENSION}")
    }

    fn parse(file_name: &str) -> Option<Self> {
        let stem = file_name.strip_suffix(EXTENSION)?.strip_suffix('.')?;
        let numbers: Option<Vec<u64>> = stem.split('-').map(|part| part.parse().ok()).collect();
        let [writer, first, last, oldest, newest] = numbers?[..] else { return None };
        Some(Self { writer, first, last, oldest, newest })
    }
}

/// Segments with their sizes in bytes.
pub(super) type Listing = BTreeMap<SegmentName, u64>;

/// Those of `all` that are worth keeping if the interval `oldest` is the first one needed.
pub(super) fn retained(all: &Listing, oldest: u64) -> Listing {
    // In this order, a merged segment comes before the ones that it replaces.
    let mut ordered: Vec<(SegmentName, u64)> = all.clone().into_iter().collect();
    ordered.sort_by_key(|(name, _)| (name.writer, name.first, std::cmp::Reverse(name.last)));
    ordered.dedup_by(|(name, _), (kept, _)| name.writer == kept.writer && name.last <= kept.last);

    ordered.sort_by_key(|(name, _)| std::cmp::Reverse(name.newest));
    let mut total: u64 = 0;
    let fitting = ordered.into_iter().take(SEGMENTS_MAX).take_while(|(name, bytes)| {
        total = total.saturating_add(*bytes);
        name.newest >= oldest && total <= BYTES_MAX
    });
    fitting.collect()
}

/// The folder with the segments.
pub(super) struct Store {
    folder: PathBuf,
    /// A file is deleted only under the write lock.
    segments: RwLock<Listing>,
    writer: u64,
    next_number: AtomicU64,
}

impl Store {
    /// Opens or creates `folder`, and deletes its unfinished files.
    pub fn open(folder: PathBuf) -> io::Result<Self> {
        files::create_folder(&folder)?;
        let mut segments = Listing::new();
        for entry in fs::read_dir(&folder)? {
            let entry = entry?;
            match SegmentName::parse(&entry.file_name().to_string_lossy()) {
                Some(name) => segments.extend([(name, entry.metadata()?.len())]),
                None => delete(&entry.path()),
            }
        }

        let writer = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let segments = RwLock::new(segments);
        let store = Self { folder, segments, writer, next_number: AtomicU64::new(0) };
        store.expire(0);
        Ok(store)
    }

    pub fn listing(&self) -> Listing {
        self.segments.read().clone()
    }

    pub fn path(&self, name: &SegmentName) -> PathBuf {
        self.folder.join(name.file_name())
    }

    /// The path at which to write a segment of about `bytes` before [`Self::commit`]. Fails if the
    /// disk is nearly full, because the state needs the space more.
    pub fn prepare(&self, name: &SegmentName, bytes: u64) -> io::Result<PathBuf> {
        disk_space::check_space(&self.folder, bytes).map_err(io::Error::other)?;
        Ok(files::beside(&self.path(name)))
    }

    /// Adds the segment that was prepared, or deletes it if it was not `written`.
    pub fn commit(&self, name: SegmentName, written: io::Result<()>) -> io::Result<()> {
        let path = self.path(&name);
        let prepared = files::beside(&path);
        written.and_then(|()| fs::rename(&prepared, &path)).inspect_err(|_| delete(&prepared))?;
        let bytes = fs::metadata(&path)?.len();
        self.change(0, |segments| segments.extend([(name, bytes)]));
        Ok(())
    }

    /// Deletes the segments that end before the interval `oldest`.
    pub fn expire(&self, oldest: u64) {
        self.change(oldest, |_| {});
    }

    /// Writes a new segment, unless `blocks` has no interval.
    pub fn append(&self, blocks: BTreeMap<Key, DeploymentHistory>) -> io::Result<()> {
        let mut slots: BTreeSet<u64> = BTreeSet::new();
        for block in blocks.values() {
            slots.extend(block.periods.keys());
            slots.extend(block.services.values().flat_map(BTreeMap::keys));
        }
        let Some((&oldest, &newest)) = slots.first().zip(slots.last()) else { return Ok(()) };

        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let name = SegmentName { writer: self.writer, first: number, last: number, oldest, newest };
        let written = Writer::create(&self.prepare(&name, 1)?).and_then(|mut writer| {
            blocks.iter().try_for_each(|(key, block)| writer.push(*key, block))?;
            writer.finish()
        });
        self.commit(name, written)
    }

    /// Merges this writer's new segments once there are enough of them.
    pub fn merge_own(&self) -> io::Result<()> {
        let mut own = self.listing();
        own.retain(|name, _| name.writer == self.writer && name.first == name.last);
        if own.len() < MERGED_AT_ONCE + LEFT_APART {
            return Ok(());
        }

        let parts: Vec<SegmentName> = own.keys().copied().take(MERGED_AT_ONCE).collect();
        let mut name = parts[0];
        for part in &parts {
            name.last = part.last;
            name.oldest = name.oldest.min(part.oldest);
            name.newest = name.newest.max(part.newest);
        }
        let path = self.prepare(&name, own.values().sum())?;
        self.commit(name, self.merge(&parts, &path))
    }

    /// The sum of all segments for each of `keys`, within `slots`.
    pub fn read(
        &self,
        keys: &BTreeSet<Key>,
        slots: &Range<u64>,
    ) -> io::Result<BTreeMap<Key, DeploymentHistory>> {
        let mut sums: BTreeMap<Key, DeploymentHistory> = BTreeMap::new();
        let mut damaged = Vec::new();
        let segments = self.segments.read();
        let overlaps = |name: &&SegmentName| name.newest >= slots.start && name.oldest < slots.end;
        for name in segments.keys().filter(overlaps) {
            match read_segment(&self.path(name), keys, slots, &mut sums) {
                Err(error) if is_damage(&error) => damaged.push(*name),
                other => other?,
            }
        }

        drop(segments);
        damaged.iter().for_each(|name| self.discard(name));
        Ok(sums)
    }

    /// Writes the sum of `parts` to `path`. Only one deployment is in memory at a time.
    fn merge(&self, parts: &[SegmentName], path: &Path) -> io::Result<()> {
        let checked = |name: &SegmentName, error: &io::Error| {
            if is_damage(error) {
                self.discard(name);
            }
        };
        let mut cursors = Vec::new();
        for name in parts {
            let reader =
                Reader::open(&self.path(name)).inspect_err(|error| checked(name, error))?;
            cursors.push(Cursor { name, key: reader.key_at(0)?, reader, place: 0 });
        }

        let mut writer = Writer::create(path)?;
        while let Some(key) = cursors.iter().filter_map(|cursor| cursor.key).min() {
            let mut sum = DeploymentHistory::default();
            for cursor in cursors.iter_mut().filter(|cursor| cursor.key == Some(key)) {
                let block = cursor.reader.block_at(cursor.place, &(0..u64::MAX));
                segment::add(&mut sum, &block.inspect_err(|error| checked(cursor.name, error))?);
                cursor.place += 1;
                cursor.key = cursor.reader.key_at(cursor.place)?;
            }
            writer.push(key, &sum)?;
        }
        writer.finish()
    }

    /// Deletes a damaged segment, so that it is copied again from another server.
    fn discard(&self, name: &SegmentName) {
        tracing::warn!(file = name.file_name(), "deleting a damaged file of the history");
        self.change(0, |segments| {
            segments.remove(name);
            delete(&self.path(name));
        });
    }

    /// Changes the listing, and then deletes the segments that are not [`retained`].
    fn change(&self, oldest: u64, change: impl FnOnce(&mut Listing)) {
        let mut segments = self.segments.write();
        change(&mut segments);
        let kept = retained(&segments, oldest);
        for name in segments.keys().filter(|name| !kept.contains_key(name)) {
            delete(&self.path(name));
        }
        *segments = kept;
    }
}

/// The next block of a segment that is being merged.
struct Cursor<'n> {
    name: &'n SegmentName,
    reader: Reader,
    place: u64,
    key: Option<Key>,
}

fn read_segment(
    path: &Path,
    keys: &BTreeSet<Key>,
    slots: &Range<u64>,
    sums: &mut BTreeMap<Key, DeploymentHistory>,
) -> io::Result<()> {
    let reader = Reader::open(path)?;
    for key in keys {
        if let Some(place) = reader.find(key)? {
            segment::add(sums.entry(*key).or_default(), &reader.block_at(place, slots)?);
        }
    }
    Ok(())
}

fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::NotFound)
}

fn delete(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        tracing::debug!(%error, path = %path.display(), "failed to delete a file of the history");
    }
}
