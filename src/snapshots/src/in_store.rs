//! The objects in a server's content store.

use std::{io, sync::Arc};

use futures::{StreamExt as _, TryStreamExt as _};
use swell_artifacts::store::{ContentStore, StoreError, read_small, stream_of};
use swell_values::digest::Digest;
use tokio::runtime::Handle;

use crate::{
    key::OBJECT_BYTES_MAX,
    objects::{Objects, lost},
};

/// The number of objects that are leased at once.
const LEASES: usize = 16;

/// How many damaged copies of an object are set aside before a read gives up.
const COPIES_MAX: usize = 7;

/// A content store for blocking code. It must not be called on a thread that runs async tasks.
#[derive(Clone)]
pub struct InStore {
    store: Arc<dyn ContentStore>,
    runtime: Handle,
}

impl InStore {
    /// Runs the calls to `store` on `runtime`.
    pub fn new(store: Arc<dyn ContentStore>, runtime: Handle) -> Self {
        Self { store, runtime }
    }
}

impl Objects for InStore {
    /// Also leases the others, so that the sweep leaves them until a record names them.
    fn missing(&self, digests: &[Digest]) -> io::Result<Vec<Digest>> {
        self.runtime.block_on(lease(&*self.store, digests)).map_err(io::Error::other)
    }

    fn put(&self, digest: Digest, bytes: Vec<u8>) -> io::Result<()> {
        let stored = self.runtime.block_on(self.store.put(stream_of(bytes), Some(digest)));
        stored.map(drop).map_err(io::Error::other)
    }

    fn get(&self, digest: Digest) -> io::Result<Vec<u8>> {
        let object = self.runtime.block_on(read(&*self.store, digest));
        object.map_err(io::Error::other)?.ok_or_else(|| lost(digest))
    }
}

/// Leases those of `digests` that `store` has, and returns the others.
pub async fn lease(
    store: &dyn ContentStore,
    digests: &[Digest],
) -> Result<Vec<Digest>, StoreError> {
    let leased: Vec<bool> = futures::stream::iter(digests.to_vec())
        .map(|digest| async move {
            match store.lease(digest).await {
                // Storing it again is better than waiting for a server that may never return.
                Err(StoreError::HolderSilent(_)) => Ok(false),
                leased => leased,
            }
        })
        .buffered(LEASES)
        .try_collect()
        .await?;
    Ok(digests.iter().zip(leased).filter(|(_, has)| !has).map(|(digest, _)| *digest).collect())
}

/// Reads an object. None if `store` certainly has no intact copy. Each damaged copy that it meets
/// is set aside, so that the next snapshot with the same chunk stores it again.
pub async fn read(store: &dyn ContentStore, digest: Digest) -> Result<Option<Vec<u8>>, StoreError> {
    let mut damaged_copies = 0;
    loop {
        match read_small(store, digest, OBJECT_BYTES_MAX as u64).await {
            Ok(object) => return Ok(Some(object.into())),
            Err(StoreError::NotFound(_) | StoreError::TooLarge(_)) => return Ok(None),
            Err(StoreError::Mismatch { .. }) if damaged_copies < COPIES_MAX => damaged_copies += 1,
            Err(error) => return Err(error),
        }
    }
}
