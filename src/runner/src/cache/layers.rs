//! The caches that a runner keeps unpacked. Each is an immutable directory, called a layer.
//! Blocking.
//!
//! A layer is built in its attempt's directory and is renamed into the store when it is complete.
//! The modification time of its `size` file is the time of its last use. Each attempt that uses the
//! layer holds a hard link to that file, which survives a runner restart and disappears with the
//! attempt. Nothing is synced, so a layer's name is valid for only one boot of the machine.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use parking_lot::Mutex;

use crate::folder::make_dir;
use swell_sandbox::shim::boot_id;
use swell_system::{disk_space, removal::remove_tree};
use swell_values::{digest::Digest, units::ByteSize};

/// Maximum number of layers, however small they are.
const COUNT_MAX: usize = 1000;

const SIZE_FILE: &str = "size";
const TREE: &str = "tree";

/// The layers of one runner.
pub(crate) struct CacheLayers {
    root: PathBuf,
    bytes_max: u64,
    /// Prevents an attempt from taking a layer while layers are being chosen for eviction.
    choosing: Mutex<()>,
}

impl CacheLayers {
    /// Refers to the layers in `root`, without creating anything. `root` must be on the same file
    /// system as the attempts.
    pub fn at(root: PathBuf, size: ByteSize) -> Self {
        Self { root, bytes_max: size.0, choosing: Mutex::default() }
    }

    fn folder(&self, index: Digest) -> PathBuf {
        self.root.join(format!("{}-{}", boot_id(), index.hex()))
    }

    /// Returns the directory of a cache if this runner has it. The cache is kept as long as the
    /// directory `attempt` exists.
    pub fn take(&self, index: Digest, attempt: &Path) -> io::Result<Option<PathBuf>> {
        let _choosing = self.choosing.lock();
        let folder = self.folder(index);
        match fs::hard_link(folder.join(SIZE_FILE), attempt.join(format!("cache-{}", index.hex())))
        {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => File::open(folder.join(SIZE_FILE))?.set_modified(SystemTime::now())?,
        }
        Ok(Some(folder.join(TREE)))
    }

    /// Calls `fill` to write a cache of `bytes` into an empty directory, and takes the new layer
    /// for `attempt`.
    pub fn add(
        &self,
        index: Digest,
        bytes: u64,
        attempt: &Path,
        fill: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        let part = attempt.join("cache.part");
        remove_tree(&part)?;
        [&self.root, &part]
            .into_iter()
            .try_for_each(|folder| make_dir(folder))
            .map_err(io::Error::other)?;

        let evicted = self.evict_for(bytes, &part);
        remove_tree(&part)?;
        evicted?;
        make_dir(&part.join(TREE)).map_err(io::Error::other)?;

        let filled = fill(&part.join(TREE))
            .and_then(|()| fs::write(part.join(SIZE_FILE), bytes.to_string()));
        let added = filled.and_then(|()| fs::rename(&part, self.folder(index)));
        remove_tree(&part)?;

        // The rename fails if another attempt added the same layer first. In that case, take that
        // layer.
        self.take(index, attempt)?
            .ok_or_else(|| added.err().unwrap_or_else(|| io::ErrorKind::NotFound.into()))
    }

    /// Removes unused layers beyond the limit, which drops as the disk fills. Must not be called
    /// concurrently.
    pub fn shrink(&self) -> io::Result<()> {
        let trash = self.root.with_extension("removed");
        remove_tree(&trash)?;
        make_dir(&trash).map_err(io::Error::other)?;
        let evicted = self.evict_for(0, &trash);
        remove_tree(&trash).and(evicted)
    }

    /// Moves the least recently used layers to `trash` until `bytes` more fit. The limit is the
    /// smaller of `bytes_max` and half of the space that would be free without any layer.
    fn evict_for(&self, bytes: u64, trash: &Path) -> io::Result<()> {
        let _choosing = self.choosing.lock();
        let mut unused = Vec::new();
        let mut total = 0;
        for entry in fs::read_dir(&self.root)? {
            let name = entry?.file_name();
            let file = self.root.join(&name).join(SIZE_FILE);
            let size: u64 = fs::read_to_string(&file).unwrap_or_default().parse().unwrap_or(0);
            total += size;
            match file.metadata() {
                Ok(found) if found.nlink() > 1 => {}
                found => unused.push((found.and_then(|found| found.modified()).ok(), size, name)),
            }
        }

        let limit = self.bytes_max.min((total + disk_space::of(&self.root)?.available) / 2);
        let in_use = total - unused.iter().map(|(_, size, _)| size).sum::<u64>();
        if bytes > limit.saturating_sub(in_use) {
            let why = format!(
                "{} do not fit into this runner's `cache_size`, or half of its free disk",
                ByteSize(bytes)
            );
            return Err(io::Error::other(why));
        }

        unused.sort_by(|a, b| b.cmp(a));
        while (total + bytes > limit || unused.len() >= COUNT_MAX)
            && let Some((_, size, name)) = unused.pop()
        {
            fs::rename(self.root.join(&name), trash.join(&name))?;
            total -= size;
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_layer_goes_unless_an_attempt_has_it() {
        let dir = tempfile::tempdir().unwrap();
        let layers = CacheLayers::at(dir.path().join("caches"), ByteSize(30));
        let attempt = || tempfile::tempdir_in(dir.path()).unwrap();
        let add = |number, bytes, attempt: &Path| {
            layers.add(Digest([number; 32]), bytes, attempt, |_| Ok(())).is_ok()
        };
        let has = |number| layers.take(Digest([number; 32]), attempt().path()).unwrap().is_some();
        let running = attempt();
        assert!(
            add(1, 10, running.path())
                && add(2, 10, attempt().path())
                && add(3, 10, attempt().path())
        );
        assert!(has(2) && add(4, 10, attempt().path()));
        assert!(!add(5, 21, attempt().path()));
        assert!(
            layers
                .add(Digest([6; 32]), 0, attempt().path(), |_| Err(io::Error::other("cut")))
                .is_err()
        );
        assert_eq!([1, 2, 3, 4, 5, 6].map(has), [true, true, false, true, false, false]);
        drop(running);
        assert!(add(5, 21, attempt().path()) && !has(1));
    }
}
