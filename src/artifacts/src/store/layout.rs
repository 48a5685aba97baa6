//! The files of the embedded store, and atomic changes to them. Blocking.
//!
//! - `objects/ab/cdef…`: an object. Its modification time is when it was last put or leased.
//! - `partial/`: unfinished uploads.
//! - `deleted/<hex>`: a tombstone, which still holds the bytes of a deleted object.
//! - `corrupt/<hex>`: an object that scrubbing quarantined. Only an operator removes it.
//! - `scrub-cursor`: the progress of scrubbing.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant, SystemTime},
};

use nix::errno::Errno;
use parking_lot::{Mutex, MutexGuard};
use swell_system::disk_space;

use super::{EmbeddedOptions, Level, Result, Scrubbed, StoreError, Stored, Usage, count::Count};
use crate::hash;
use swell_values::{
    digest::Digest,
    units::{ByteSize, Millis},
};

/// Prefix of the files in `partial/` that are removed at the next start: temporary files of `put`,
/// and expired tombstones. No upload name can have this prefix.
const PUT_PREFIX: &str = ".put-";

pub(super) struct Layout {
    dir: PathBuf,
    options: EmbeddedOptions,
    /// When the store was opened, by the wall clock.
    opened_at: SystemTime,
    /// The same moment by the monotonic clock.
    opened_instant: Instant,
    /// This lock is held while an object is added or removed, which serializes leases and
    /// deletions. It is never held during a long operation.
    count: Mutex<Count>,
    /// Number of damaged objects quarantined since the store was opened.
    damaged: AtomicU64,
}

/// Attempts to count a shard without the lock. If the shard changes during each of them, it is
/// counted with the lock held.
const COUNTS_MAX: usize = 3;

/// Reads of an object that must all fail with `EIO` before it counts as damaged.
const READS_MAX: usize = 2;

pub(super) fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    move |source| match disk_space::no_space(&source, path.parent().unwrap_or(path), None) {
        Some(error) => error.into(),
        None => StoreError::Io { action, path: path.to_owned(), source },
    }
}

fn sync_folder(path: &Path) -> Result<()> {
    File::open(path).and_then(|folder| folder.sync_all()).map_err(io_error("sync", path))
}

/// Removes a file, if it is there.
pub(super) fn remove_if_there(path: &Path) -> Result<bool> {
    match fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(io_error("remove", path)(error)),
    }
}

fn metadata_if_there(path: &Path) -> Result<Option<fs::Metadata>> {
    match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_file() => Ok(Some(metadata)),
        Ok(_) => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("stat", path)(error)),
    }
}

/// Digest and size of a file.
struct Hashed {
    digest: Digest,
    size: u64,
    inode: u64,
}

/// Hashes a file. If the disk cannot read the file, the result has the default digest.
fn hash_file(
    path: &Path,
    read: impl Fn(File) -> io::Result<(Digest, u64)>,
) -> Result<Option<Hashed>> {
    let mut unreadable = None;
    for _ in 0..READS_MAX {
        let file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(io_error("open", path)(error)),
        };
        let metadata = file.metadata().map_err(io_error("stat", path))?;
        match read(file) {
            Ok((digest, size)) => return Ok(Some(Hashed { digest, size, inode: metadata.ino() })),
            Err(error) if error.raw_os_error() == Some(Errno::EIO as i32) => {
                tracing::error!(path = %path.display(), %error, "failed to read content; see the server's disk");
                unreadable = Some(Hashed {
                    digest: Digest::default(),
                    size: metadata.len(),
                    inode: metadata.ino(),
                });
            }
            Err(error) => return Err(io_error("read", path)(error)),
        }
    }
    Ok(unreadable)
}

impl Layout {
    pub(super) fn open(dir: &Path, options: EmbeddedOptions) -> Result<Self> {
        let layout = Self {
            dir: dir.to_owned(),
            options,
            opened_at: SystemTime::now(),
            opened_instant: Instant::now(),
            count: Mutex::default(),
            damaged: AtomicU64::new(0),
        };

        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o700);
        let shards = (0..=255).map(|shard| layout.shard(shard));
        let folders = ["objects", "partial", "deleted", "corrupt"].map(|name| dir.join(name));
        for folder in folders.into_iter().chain(shards) {
            builder.create(&folder).map_err(io_error("create", &folder))?;
        }

        sync_folder(&dir.join("objects"))?;
        sync_folder(dir)?;
        layout.remove_where(&dir.join("partial"), |name, _| name.starts_with(PUT_PREFIX))?;
        layout.purge(options.tombstone)?;
        Ok(layout)
    }

    /// Counts the next shard of objects. Returns whether there was one left.
    pub(super) fn count_next(&self) -> Result<bool> {
        for _ in 0..COUNTS_MAX {
            let Some(shard) = self.count().begin() else { return Ok(false) };
            let objects = self.objects_of(shard)?;
            if self.count().finish(&objects) {
                return Ok(true);
            }
        }
        let mut count = self.count();
        let Some(shard) = count.begin() else { return Ok(false) };
        Ok(count.finish(&self.objects_of(shard)?))
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// A number that changes whenever objects may have been lost: at each start, and each time a
    /// damaged object is found.
    pub(super) fn incarnation(&self) -> u64 {
        let opened = self.opened_at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        (opened.as_nanos() as u64).wrapping_add(self.damaged.load(Ordering::Relaxed))
    }

    /// The current time, computed as the wall time at opening plus the monotonic time since. A jump
    /// of the wall clock therefore does not suddenly age the objects.
    fn now(&self) -> SystemTime {
        self.opened_at + self.opened_instant.elapsed()
    }

    /// Time since a file was last modified, or zero if that time is in the future.
    fn age(&self, metadata: &fs::Metadata) -> Duration {
        metadata
            .modified()
            .ok()
            .and_then(|then| self.now().duration_since(then).ok())
            .unwrap_or_default()
    }

    fn touch(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.set_modified(self.now())
    }

    fn count(&self) -> MutexGuard<'_, Count> {
        self.count.lock()
    }

    fn shard(&self, first: u8) -> PathBuf {
        self.dir.join("objects").join(format!("{first:02x}"))
    }

    pub(super) fn object(&self, digest: Digest) -> PathBuf {
        self.shard(digest.0[0]).join(&digest.hex()[2..])
    }

    fn tombstone(&self, digest: Digest) -> PathBuf {
        self.dir.join("deleted").join(digest.hex())
    }

    pub(super) fn upload(&self, name: &str) -> PathBuf {
        self.dir.join("partial").join(name)
    }

    pub(super) fn put_file(&self, number: u64) -> PathBuf {
        self.upload(&format!("{PUT_PREFIX}{}-{number}", std::process::id()))
    }

    pub(super) fn stat(&self, digest: Digest) -> Result<Option<Stored>> {
        Ok(metadata_if_there(&self.object(digest))?
            .map(|metadata| Stored { digest, size: metadata.len() }))
    }

    /// Publishes the file `partial` as an object. The file must be synced and its digest verified.
    /// An existing object is replaced, which repairs it if it was corrupt.
    pub(super) fn publish(&self, partial: &Path, digest: Digest, size: u64) -> Result<Stored> {
        self.appear(partial, digest, size)?;
        sync_folder(&self.shard(digest.0[0]))?;
        Ok(Stored { digest, size })
    }

    /// Publishes `partial` without syncing, so the object may be lost in a power failure.
    pub(super) fn appear(&self, partial: &Path, digest: Digest, size: u64) -> Result<()> {
        let object = self.object(digest);
        self.touch(partial).map_err(io_error("set the time of", partial))?;
        swell_system::crash::point("store::before_rename");
        {
            let mut count = self.count();
            let before = metadata_if_there(&object)?;
            fs::rename(partial, &object).map_err(io_error("rename an upload to", &object))?;
            count.change(digest, before.map(|before| before.len()), Some(size));
            remove_if_there(&self.tombstone(digest))?;
        }
        swell_system::crash::point("store::after_rename");
        Ok(())
    }

    pub(super) fn lease(&self, digest: Digest) -> Result<bool> {
        let object = self.object(digest);
        let tombstone = self.tombstone(digest);
        let revived = {
            let mut count = self.count();
            if metadata_if_there(&object)?.is_some() {
                self.touch(&object).map_err(io_error("set the time of", &object))?;
                return Ok(true);
            }
            let Some(metadata) = metadata_if_there(&tombstone)? else { return Ok(false) };
            self.touch(&tombstone).map_err(io_error("set the time of", &tombstone))?;
            fs::rename(&tombstone, &object).map_err(io_error("restore", &object))?;
            count.change(digest, None, Some(metadata.len()));
            true
        };
        sync_folder(&self.shard(digest.0[0]))?;
        Ok(revived)
    }

    /// Returns what [`Layout::delete`] would return, without deleting anything.
    pub(super) fn may_delete(&self, digest: Digest, unused_for: Millis) -> Result<bool> {
        let Some(metadata) = metadata_if_there(&self.object(digest))? else { return Ok(false) };
        self.options.check_unused(digest, self.age(&metadata), unused_for).map(|()| true)
    }

    /// Removes an object permanently, even if it is leased. The file is first renamed to the unused
    /// path `aside`.
    pub(super) fn discard(&self, digest: Digest, aside: &Path) -> Result<()> {
        let object = self.object(digest);
        {
            let mut count = self.count();
            let Some(metadata) = metadata_if_there(&object)? else { return Ok(()) };
            fs::rename(&object, aside).map_err(io_error("set aside", &object))?;
            count.change(digest, Some(metadata.len()), None);
        }
        remove_if_there(aside).map(drop)
    }

    pub(super) fn delete(&self, digest: Digest, unused_for: Millis) -> Result<bool> {
        let object = self.object(digest);
        let tombstone = self.tombstone(digest);
        {
            let mut count = self.count();
            let Some(metadata) = metadata_if_there(&object)? else { return Ok(false) };
            self.options.check_unused(digest, self.age(&metadata), unused_for)?;
            self.touch(&object).map_err(io_error("set the time of", &object))?;
            fs::rename(&object, &tombstone).map_err(io_error("set aside", &object))?;
            count.change(digest, Some(metadata.len()), None);
        }
        sync_folder(&self.shard(digest.0[0]))?;
        sync_folder(&self.dir.join("deleted"))?;
        Ok(true)
    }

    /// The digests in one shard, in ascending order. Their objects may be deleted at any time.
    fn digests_of(&self, first: u8) -> Result<Vec<Digest>> {
        let shard = self.shard(first);
        let mut digests = Vec::new();
        for entry in fs::read_dir(&shard).map_err(io_error("list", &shard))? {
            let name = entry.map_err(io_error("list", &shard))?.file_name();
            digests.extend(
                name.to_str().and_then(|rest| format!("{first:02x}{rest}").parse::<Digest>().ok()),
            );
        }
        digests.sort_unstable();
        Ok(digests)
    }

    fn objects_of(&self, first: u8) -> Result<Vec<Stored>> {
        self.digests_of(first)?
            .into_iter()
            .filter_map(|digest| self.stat(digest).transpose())
            .collect()
    }

    pub(super) fn list(&self, after: Option<Digest>, limit: usize) -> Result<Vec<Stored>> {
        let limit = limit.min(super::LISTED_MAX);
        let mut page = Vec::new();
        for first in after.map_or(0, |after| after.0[0])..=255 {
            for digest in self.digests_of(first)?.into_iter().filter(|digest| Some(*digest) > after)
            {
                if page.len() == limit {
                    return Ok(page);
                }
                page.extend(self.stat(digest)?);
            }
        }
        Ok(page)
    }

    pub(super) fn usage(&self) -> Result<Usage> {
        let disk =
            disk_space::of(&self.dir).map_err(io_error("read the free space of", &self.dir))?;
        let at =
            |mark: Option<ByteSize>, default: u64| disk.free < mark.map_or(default, |mark| mark.0);
        let level = match () {
            () if at(self.options.high_water, (disk.capacity / 10).min(4 << 30)) => Level::High,
            () if at(self.options.low_water, (disk.capacity / 5).min(16 << 30)) => Level::Low,
            () => Level::Normal,
        };
        Ok(Usage {
            totals: self.count().totals(),
            free_bytes: disk.free,
            capacity_bytes: disk.capacity,
            level,
            missing_replicas: Some(0),
        })
    }

    pub(super) fn scrub(&self, digest: Digest) -> Result<Scrubbed> {
        self.scrub_by(digest, hash::of)
    }

    /// Scrubs an object, using `read` to compute the digest and size of its file.
    fn scrub_by(
        &self,
        digest: Digest,
        read: impl Fn(File) -> io::Result<(Digest, u64)>,
    ) -> Result<Scrubbed> {
        let object = self.object(digest);
        let Some(Hashed { digest: found, size, inode }) = hash_file(&object, read)? else {
            return Ok(Scrubbed::Missing);
        };
        if found == Digest::default() {
            // If the whole disk is failing, a read error says nothing about this object. The disk
            // may recover with all objects intact.
            self.check_writable()?;
        } else if found == digest {
            return Ok(Scrubbed::Intact);
        }

        let aside = self.dir.join("corrupt").join(digest.hex());
        {
            let mut count = self.count();
            match metadata_if_there(&object)? {
                None => return Ok(Scrubbed::Missing),
                // A good copy has replaced the damaged file in the meantime.
                Some(now) if now.ino() != inode => return Ok(Scrubbed::Intact),
                Some(_) => fs::rename(&object, &aside).map_err(io_error("set aside", &object))?,
            }
            count.change(digest, Some(size), None);
            self.damaged.fetch_add(1, Ordering::Relaxed);
        }

        sync_folder(&self.shard(digest.0[0]))?;
        sync_folder(&self.dir.join("corrupt"))?;
        tracing::error!(%digest, %found, size, aside = %aside.display(), "damaged content set aside");
        Ok(Scrubbed::Corrupt { found })
    }

    /// Fails unless a write reaches the disk.
    fn check_writable(&self) -> Result<()> {
        let probe = self.upload(&format!("{PUT_PREFIX}probe"));
        let written = File::create(&probe)
            .and_then(|mut file| file.write_all(b"probe").and_then(|()| file.sync_all()));
        written.map_err(io_error("write", &probe))?;
        remove_if_there(&probe).map(drop)
    }

    /// Removes idle uploads and tombstones older than `kept`. Returns the number of files.
    pub(super) fn purge(&self, kept: Millis) -> Result<usize> {
        let upload = self.options.upload.as_duration();
        let mut removed = self.remove_where(&self.dir.join("partial"), |_, age| age >= upload)?;
        let deleted = self.dir.join("deleted");
        for entry in fs::read_dir(&deleted).map_err(io_error("list", &deleted))? {
            let tombstone = entry.map_err(io_error("list", &deleted))?.path();
            if self.is_expired(&tombstone, kept)?
                && let Some(taken) = self.take_expired(&tombstone, kept)?
            {
                remove_if_there(&taken)?;
                removed += 1;
            }
        }
        Ok(removed)
    }

    fn is_expired(&self, tombstone: &Path, kept: Millis) -> Result<bool> {
        let metadata = metadata_if_there(tombstone)?;
        Ok(metadata.is_some_and(|metadata| self.age(&metadata) >= kept.as_duration()))
    }

    /// Moves an expired tombstone to where no lease can restore it, and returns the new path.
    /// Returns `None` if the tombstone was restored or recreated since it was listed. The caller
    /// removes the file, because removing a large file is slow and must not hold the lock.
    fn take_expired(&self, tombstone: &Path, kept: Millis) -> Result<Option<PathBuf>> {
        let _count = self.count();
        if !self.is_expired(tombstone, kept)? {
            return Ok(None);
        }
        let name = tombstone.file_name().unwrap_or_default().to_string_lossy();
        // If this process is killed now, the next one removes the file at startup.
        let taken = self.upload(&format!("{PUT_PREFIX}{name}"));
        fs::rename(tombstone, &taken).map_err(io_error("set aside", tombstone))?;
        Ok(Some(taken))
    }

    fn remove_where(&self, folder: &Path, goes: impl Fn(&str, Duration) -> bool) -> Result<usize> {
        let mut removed = 0;
        for entry in fs::read_dir(folder).map_err(io_error("list", folder))? {
            let entry = entry.map_err(io_error("list", folder))?;
            let path = entry.path();
            let Some(metadata) = metadata_if_there(&path)? else { continue };
            if goes(&entry.file_name().to_string_lossy(), self.age(&metadata))
                && remove_if_there(&path)?
            {
                tracing::debug!(path = %path.display(), bytes = metadata.len(), "removed an expired file");
                removed += 1;
            }
        }
        Ok(removed)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn lease_outlasts_a_jump_of_the_wall_clock() {
        let dir = tempfile::tempdir().unwrap();
        let mut layout = Layout::open(dir.path(), EmbeddedOptions::default()).unwrap();
        // The store was opened, and the object stored, before the clock jumped ahead by a year.
        layout.opened_at -= Duration::from_secs(365 * 86_400);
        let digest = Digest::of(b"artifact");
        let partial = layout.put_file(0);
        fs::write(&partial, "artifact").unwrap();
        layout.publish(&partial, digest, 8).unwrap();
        File::open(layout.object(digest)).unwrap().set_modified(layout.opened_at).unwrap();
        assert!(matches!(layout.delete(digest, Millis(0)), Err(StoreError::Leased { .. })));
    }

    #[test]
    fn unreadable_object_is_set_aside_unless_the_failure_passes_or_is_that_of_the_whole_disk() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::open(dir.path(), EmbeddedOptions::default()).unwrap();
        let digest = Digest::of(b"artifact");
        let partial = layout.put_file(0);
        fs::write(&partial, "artifact").unwrap();
        layout.publish(&partial, digest, 8).unwrap();
        while layout.count_next().unwrap() {}
        let bad_sector = nix::errno::Errno::EIO;
        let incarnation = layout.incarnation();

        assert!(layout.scrub_by(digest, |_| Err(nix::errno::Errno::ENOMEM.into())).is_err());
        let has_failed = std::cell::Cell::new(false);
        let once = |file: File| {
            if has_failed.replace(true) { hash::of(file) } else { Err(bad_sector.into()) }
        };
        assert_eq!(layout.scrub_by(digest, once).unwrap(), Scrubbed::Intact);
        // Make every write fail.
        fs::remove_dir(dir.path().join("partial")).unwrap();
        assert!(layout.scrub_by(digest, |_| Err(bad_sector.into())).is_err());
        assert!(layout.stat(digest).unwrap().is_some());

        fs::create_dir(dir.path().join("partial")).unwrap();
        let scrubbed = layout.scrub_by(digest, |_| Err(bad_sector.into())).unwrap();
        assert_eq!(scrubbed, Scrubbed::Corrupt { found: Digest::default() });
        assert_eq!(layout.stat(digest).unwrap(), None);
        assert_eq!(fs::read(dir.path().join("corrupt").join(digest.hex())).unwrap(), b"artifact");
        assert_eq!(layout.usage().unwrap().totals.map(|totals| totals.bytes), Some(0));
        assert_ne!(layout.incarnation(), incarnation, "the other servers replace it");
    }

    #[test]
    fn tombstone_that_was_restored_since_it_was_listed_is_not_removed() {
        let dir = tempfile::tempdir().unwrap();
        let options = EmbeddedOptions {
            lease: Millis(0),
            tombstone: Millis(0),
            ..EmbeddedOptions::default()
        };
        let layout = Layout::open(dir.path(), options).unwrap();
        let digest = Digest::of(b"artifact");
        let partial = layout.put_file(0);
        fs::write(&partial, "artifact").unwrap();
        layout.publish(&partial, digest, 8).unwrap();
        let tombstone = layout.tombstone(digest);

        assert!(
            layout.delete(digest, Millis(0)).unwrap()
                && layout.is_expired(&tombstone, Millis(0)).unwrap()
        );
        assert!(layout.lease(digest).unwrap());
        assert_eq!(layout.take_expired(&tombstone, Millis(0)).unwrap(), None);
        assert!(layout.stat(digest).unwrap().is_some());

        assert!(layout.delete(digest, Millis(0)).unwrap());
        let taken = layout.take_expired(&tombstone, Millis(0)).unwrap().unwrap();
        // Other operations proceed before the file is removed.
        assert!(!layout.lease(digest).unwrap() && taken.exists());
        drop(Layout::open(dir.path(), options).unwrap());
        assert!(!taken.exists(), "a killed process leaves it to the next one");
    }
}
