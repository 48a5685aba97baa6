//! Tests of the formats. This file has the objects in memory that they use.

mod objects;
mod streams;
mod trees;
mod volumes;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read as _, Write as _},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

use parking_lot::Mutex;
use swell_values::digest::Digest;

use crate::{
    DataKey, Objects,
    stream::{Reader, Stream, Writer},
};

#[derive(Default)]
struct InMemory {
    objects: Mutex<BTreeMap<Digest, Vec<u8>>>,
    puts: AtomicUsize,
    is_full: AtomicBool,
}

impl InMemory {
    fn digests(&self) -> BTreeSet<Digest> {
        self.objects.lock().keys().copied().collect()
    }
}

impl Objects for InMemory {
    fn missing(&self, digests: &[Digest]) -> io::Result<Vec<Digest>> {
        assert!(digests.len() <= swell_wire::data::DIGESTS_MAX);
        let objects = self.objects.lock();
        Ok(digests.iter().copied().filter(|digest| !objects.contains_key(digest)).collect())
    }

    fn put(&self, digest: Digest, bytes: Vec<u8>) -> io::Result<()> {
        if self.is_full.load(Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.puts.fetch_add(1, Relaxed);
        self.objects.lock().insert(digest, bytes);
        Ok(())
    }

    fn get(&self, digest: Digest) -> io::Result<Vec<u8>> {
        self.objects.lock().get(&digest).cloned().ok_or(io::ErrorKind::NotFound.into())
    }
}

fn key() -> DataKey {
    DataKey::from_bytes([7; 32])
}

/// Bytes that cannot be compressed, and are the same in each run.
fn noise(bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    fastrand::Rng::with_seed(1).fill(&mut noise);
    noise
}

fn write(key: &DataKey, objects: &dyn Objects, bytes: &[u8]) -> io::Result<Stream> {
    let mut writer = Writer::new(key, objects);
    writer.write_all(bytes)?;
    writer.finish()
}

fn read(key: &DataKey, objects: &dyn Objects, root: Digest) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    Reader::open(key, objects, root)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}
