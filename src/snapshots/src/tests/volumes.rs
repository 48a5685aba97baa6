//! The objects of a volume in a real content store.

use std::{fs, path::Path, sync::Arc};

use futures::future::BoxFuture;
use swell_artifacts::store::{Embedded, EmbeddedOptions, stream_of};
use swell_records::data::VolumeId;
use swell_security::SealKey;

use super::*;
use crate::{Fallback, SnapshotStore, is_damage};

impl Fallback for InMemory {
    fn get(&self, _: VolumeId, digest: Digest) -> BoxFuture<'_, io::Result<Option<Vec<u8>>>> {
        Box::pin(async move { Ok(self.objects.lock().get(&digest).cloned()) })
    }
}

async fn store_in(folder: &Path, fallback: Option<Arc<dyn Fallback>>) -> SnapshotStore {
    let disk = Embedded::open(folder.to_owned(), EmbeddedOptions::default()).await.unwrap();
    let seal_key = SealKey::from_hex(&"07".repeat(32)).unwrap();
    SnapshotStore { content: Arc::new(disk), seal_key, fallback }
}

/// Changes the last byte of each file below `folder` that holds `object`.
fn rot(folder: &Path, object: &[u8]) {
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            rot(&path, object);
        } else if fs::read(&path).unwrap() == object {
            let (last, rest) = object.split_last().unwrap();
            fs::remove_file(&path).unwrap();
            fs::write(&path, [rest, &[!last]].concat()).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_of_others_do_not_exist_for_a_volume() {
    let folder = tempfile::tempdir().unwrap();
    let store = store_in(folder.path(), None).await;
    let own = store.of(VolumeId(1));
    let other = store.of(VolumeId(2));
    let (foreign, object) = other.key().seal(b"rows").unwrap();
    assert_eq!(own.put(object.clone()).await.unwrap_err().kind(), io::ErrorKind::InvalidInput);
    other.put(object).await.unwrap();
    let log = store.content.put(stream_of("a log"), None).await.unwrap().digest;

    assert_eq!(other.lease(vec![foreign]).await.unwrap(), []);
    assert_eq!(own.lease(vec![foreign, log]).await.unwrap(), [foreign, log]);
    assert_eq!(own.read(foreign).await.unwrap(), None);
    assert_eq!(own.read(log).await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_object_is_asked_for_again_or_comes_back_from_the_destination() {
    let folder = tempfile::tempdir().unwrap();
    let destination = Arc::new(InMemory::default());
    let store = store_in(folder.path(), Some(destination.clone())).await.of(VolumeId(1));
    let (digest, object) = store.key().seal(b"rows").unwrap();
    store.put(object.clone()).await.unwrap();
    rot(folder.path(), &object);
    assert_eq!(store.read(digest).await.unwrap(), None);
    assert_eq!(store.lease(vec![digest]).await.unwrap(), [digest]);

    destination.put(digest, store.key().seal(b"other rows").unwrap().1).unwrap();
    assert_eq!(store.read(digest).await.unwrap(), None);
    destination.put(digest, object.clone()).unwrap();
    assert_eq!(store.read(digest).await.unwrap(), Some(object));
    assert_eq!(store.lease(vec![digest]).await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_is_leased_only_when_its_last_object_is_stored() {
    let folder = tempfile::tempdir().unwrap();
    let store = store_in(folder.path(), None).await.of(VolumeId(1));
    let written = InMemory::default();
    let stream = write(store.key(), &written, &noise(3 << 20)).unwrap();
    let mut objects = Vec::from_iter(written.objects.into_inner().into_values());
    objects.sort_by_key(Vec::len);
    for object in objects {
        assert!(is_damage(&store.lease_stream(stream.root).await.unwrap_err()));
        store.put(object).await.unwrap();
    }
    assert_eq!(store.lease_stream(stream.root).await.unwrap(), 3 << 20);
}
