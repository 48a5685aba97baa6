//! The objects of volumes, as a server reaches them. The requests of agents and of people go
//! through [`VolumeStore`], which keeps one volume from the objects of another, and brings back
//! from the destination what the content store has lost.

use std::{
    collections::BTreeSet,
    io, mem,
    sync::{Arc, Weak},
};

use futures::{StreamExt as _, TryStreamExt as _, future::BoxFuture};
use swell_artifacts::{
    cache::objects::size_if_begins_with,
    store::{ContentStore, StoreError, stream_of},
};
use swell_records::data::VolumeId;
use swell_security::SealKey;
use swell_values::digest::Digest;
use swell_wire::data::DIGESTS_MAX;
use tokio::runtime::Handle;

use crate::{
    in_store,
    key::DataKey,
    objects::{Objects, lost},
    stream, wal,
};

/// The number of objects that are looked for at once.
const LOOKUPS: usize = 16;

/// A second place for the objects of volumes: the destination.
pub trait Fallback: Send + Sync + 'static {
    /// Reads an object of `volume`, which the caller checks. None only if there certainly is no
    /// copy, because a snapshot then counts as damaged.
    fn get(&self, volume: VolumeId, digest: Digest) -> BoxFuture<'_, io::Result<Option<Vec<u8>>>>;
}

/// The objects of all volumes. Cheap to clone.
#[derive(Clone)]
pub struct SnapshotStore {
    pub content: Arc<dyn ContentStore>,
    pub seal_key: SealKey,
    /// Asked for the objects that `content` has lost.
    pub fallback: Option<Arc<dyn Fallback>>,
}

impl SnapshotStore {
    /// The objects of one volume.
    pub fn of(&self, volume: VolumeId) -> VolumeStore {
        VolumeStore {
            content: Arc::clone(&self.content),
            fallback: self.fallback.clone(),
            key: DataKey::of_volume(&self.seal_key, volume),
            volume,
        }
    }
}

/// The objects of one volume. To it, no other object of the content store exists. An error of the
/// content store is passed on as the cause of an [`io::Error`].
#[derive(Clone)]
pub struct VolumeStore {
    content: Arc<dyn ContentStore>,
    fallback: Option<Arc<dyn Fallback>>,
    key: DataKey,
    volume: VolumeId,
}

impl VolumeStore {
    /// The volume's key.
    pub fn key(&self) -> &DataKey {
        &self.key
    }

    /// Reads an object. None if there certainly is no intact copy. One that only the destination
    /// has is put into the content store again.
    pub async fn read(&self, digest: Digest) -> io::Result<Option<Vec<u8>>> {
        let failure = match in_store::read(&*self.content, digest).await {
            Ok(Some(object)) => return Ok(self.key.owns(&object).then_some(object)),
            Ok(None) => None,
            Err(error) => Some(io::Error::other(error)),
        };
        let copy = match &self.fallback {
            Some(fallback) => fallback.get(self.volume, digest).await?,
            None => None,
        };
        let Some(copy) = copy.filter(|copy| self.key.owns(copy) && Digest::of(copy) == digest)
        else {
            return failure.map_or(Ok(None), Err);
        };

        // A full content store must not keep a restore from getting the object.
        if let Err(error) = self.put(copy.clone()).await {
            tracing::warn!(%digest, %error, "failed to store an object from the destination");
        }
        Ok(Some(copy))
    }

    /// Stores an object. Fails with [`io::ErrorKind::InvalidInput`] if it is not the volume's.
    pub async fn put(&self, object: Vec<u8>) -> io::Result<()> {
        if !self.key.owns(&object) {
            let why = "the object was not encrypted with the volume's key";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }
        self.content.put(stream_of(object), None).await.map(drop).map_err(io::Error::other)
    }

    /// Whether the content store has an object. Reads only its first bytes.
    async fn has(&self, digest: Digest) -> io::Result<bool> {
        match size_if_begins_with(&*self.content, digest, &self.key.prefix()).await {
            Ok(size) => Ok(size.is_some()),
            Err(StoreError::NotFound(_) | StoreError::HolderSilent(_)) => Ok(false),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// Leases those of `digests` that the content store has, and returns the others.
    pub async fn lease(&self, digests: Vec<Digest>) -> io::Result<Vec<Digest>> {
        let found: Vec<bool> = futures::stream::iter(digests.clone())
            .map(|digest| self.has(digest))
            .buffered(LOOKUPS)
            .try_collect()
            .await?;
        let mut own = Vec::new();
        let mut missing = Vec::new();
        for (digest, is_found) in digests.into_iter().zip(found) {
            if is_found { own.push(digest) } else { missing.push(digest) }
        }
        missing.extend(in_store::lease(&*self.content, &own).await.map_err(io::Error::other)?);
        Ok(missing)
    }

    /// Leases all objects of a stream, and returns its length. Fails if one of them is missing.
    pub async fn lease_stream(&self, root: Digest) -> io::Result<u64> {
        self.blocking(move |key, objects| {
            let lease = |batch: BTreeSet<Digest>| {
                let missing = objects.missing(&Vec::from_iter(batch))?;
                missing.first().map_or(Ok(()), |digest| Err(lost(*digest)))
            };
            let mut batch = BTreeSet::new();
            stream::for_each_object(key, objects, root, |digest| {
                batch.insert(digest);
                if batch.len() == DIGESTS_MAX { lease(mem::take(&mut batch)) } else { Ok(()) }
            })?;
            lease(batch)?;
            Ok(stream::Reader::open(key, objects, root)?.length())
        })
        .await
    }

    /// Adds the objects of a snapshot's stream and WAL to `found`. If a list cannot be read, all
    /// that could be found before it are added.
    pub async fn list(
        &self,
        root: Digest,
        wal_head: Option<Digest>,
        found: &mut BTreeSet<Digest>,
    ) -> io::Result<()> {
        let walk = self.blocking(move |key, objects| {
            let mut listed = BTreeSet::new();
            let mut add = |digest| {
                listed.insert(digest);
                Ok(())
            };
            let of_stream = stream::for_each_object(key, objects, root, &mut add);
            let of_wal = wal::for_each_object(key, objects, wal_head, &mut add);

            // Damage is final, so it must not hide an error after which more could be found.
            let is_damaged = of_stream.as_ref().is_err_and(crate::objects::is_damage);
            Ok((listed, if is_damaged { of_wal.and(of_stream) } else { of_stream.and(of_wal) }))
        });
        let (mut listed, walked) = walk.await?;
        found.append(&mut listed);
        walked
    }

    /// Runs `work` on a blocking thread. If this future is dropped, its next call to the objects
    /// fails.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DataKey, &dyn Objects) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let caller = Arc::new(());
        let objects = Blocking {
            store: self.clone(),
            runtime: Handle::current(),
            caller: Arc::downgrade(&caller),
        };
        tokio::task::spawn_blocking(move || work(&objects.store.key, &objects)).await?
    }
}

/// A [`VolumeStore`] for blocking code.
struct Blocking {
    store: VolumeStore,
    runtime: Handle,
    caller: Weak<()>,
}

impl Blocking {
    /// Runs a call as a task, so that the end of the runtime is an error, and not a panic.
    fn run<T: Send + 'static>(
        &self,
        call: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        if self.caller.strong_count() == 0 {
            return Err(io::Error::other("nobody waits for the result anymore"));
        }
        self.runtime.block_on(self.runtime.spawn(call))?
    }
}

impl Objects for Blocking {
    fn missing(&self, digests: &[Digest]) -> io::Result<Vec<Digest>> {
        let store = self.store.clone();
        let digests = digests.to_vec();
        self.run(async move { store.lease(digests).await })
    }

    fn put(&self, _: Digest, bytes: Vec<u8>) -> io::Result<()> {
        let store = self.store.clone();
        self.run(async move { store.put(bytes).await })
    }

    fn get(&self, digest: Digest) -> io::Result<Vec<u8>> {
        let store = self.store.clone();
        self.run(async move { store.read(digest).await })?.ok_or_else(|| lost(digest))
    }
}
