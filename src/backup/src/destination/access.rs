//! What every server does with the destination: it tries a new one, and reads objects that the
//! content store has lost.

use std::{collections::BTreeSet, io, path::PathBuf, sync::Arc};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swell_raft::Node;
use swell_records::data::{Destination, DestinationSettings, Volume, VolumeId};
use swell_security::SealKey;
use swell_snapshots::{Fallback, Objects as _};
use swell_values::{digest::Digest, units::Millis};
use tokio::task::spawn_blocking;

use super::{
    generation::{Generation, Lineage, if_intact},
    place::{Address, Place},
};
use crate::{
    error::{BackupError, Result},
    keys::Recipients,
};

/// A generation that was written more recently than this belongs to a cluster that runs.
const ALIVE_FOR: Millis = Millis::from_secs(60);

/// A server's way to the destination. Cheap to clone.
#[derive(Clone)]
pub struct DestinationAccess {
    node: Node,
    seal_key: SealKey,
    /// The server's data directory.
    data: PathBuf,
    opened: Arc<Mutex<Option<Opened>>>,
}

struct Opened {
    revision: u64,
    lineage: Arc<Lineage>,
}

impl DestinationAccess {
    /// The access of the server whose data directory is `data`.
    pub fn new(node: Node, seal_key: SealKey, data: PathBuf) -> Self {
        Self { node, seal_key, data, opened: Arc::default() }
    }

    /// Marks a place as this cluster's, which proves that it can be written and read. Returns the
    /// settings to propose.
    pub async fn claim(
        &self,
        address: Address,
        recipients: Vec<String>,
    ) -> Result<DestinationSettings> {
        Recipients::parse(&recipients)?;
        let Self { seal_key, data, .. } = self.clone();
        spawn_blocking(move || {
            let place = Place::open(address)?;
            place.claim(&seal_key)?;
            Ok(place.settings(&seal_key, recipients, &data)?)
        })
        .await?
    }

    /// Reads an object of a snapshot. None if the cluster has no destination, or if that certainly
    /// has no intact copy.
    pub async fn read(&self, digest: Digest) -> Result<Option<Vec<u8>>> {
        let access = self.clone();
        spawn_blocking(move || {
            let Some(destination) = Destination::load(&access.node.view())? else {
                return Ok(None);
            };
            Ok(if_intact(access.lineage(&destination)?.get(digest))?)
        })
        .await?
    }

    /// The destination's record of a volume, which lists what a restore from there could use. None
    /// if it has no intact one.
    pub async fn catalog(&self, volume: VolumeId) -> Result<Option<Volume>> {
        let access = self.clone();
        spawn_blocking(move || {
            let Some(destination) = Destination::load(&access.node.view())? else {
                return Ok(None);
            };
            Ok(if_intact(access.lineage(&destination)?.own.catalog(volume))?)
        })
        .await?
    }

    /// Returns the other generations of `destination`, unless one of them may still be written. A
    /// cluster that has been silent since this one began may only be between two heartbeats.
    pub async fn abandoned_generations(&self, destination: Destination) -> Result<BTreeSet<u64>> {
        let access = self.clone();
        spawn_blocking(move || {
            let own = &access.lineage(&destination)?.own;
            for number in &destination.progress.other_generations {
                let Some(head) = if_intact(own.beside(*number).head())? else { continue };
                if access.node.now().since(head.alive_at) < ALIVE_FOR {
                    return Err(BackupError::StillAlive(*number));
                }
            }
            Ok(destination.progress.other_generations)
        })
        .await?
    }

    /// Opens `destination`, once for each of its revisions.
    pub(super) fn lineage(&self, destination: &Destination) -> io::Result<Arc<Lineage>> {
        let Destination { revision, generation, ancestors, .. } = destination;
        let mut opened = self.opened.lock();
        if let Some(opened) = opened.as_ref().filter(|opened| opened.revision == *revision) {
            return Ok(Arc::clone(&opened.lineage));
        }

        let place = Arc::new(Place::open(Address::of(destination, &self.seal_key)?)?);
        let own = Generation { place, number: *generation, seal_key: self.seal_key.clone() };
        let lineage = Arc::new(Lineage { own, ancestors: ancestors.clone() });
        *opened = Some(Opened { revision: *revision, lineage: Arc::clone(&lineage) });
        Ok(lineage)
    }
}

impl Fallback for DestinationAccess {
    fn get(&self, _: VolumeId, digest: Digest) -> BoxFuture<'_, io::Result<Option<Vec<u8>>>> {
        Box::pin(async move { self.read(digest).await.map_err(io::Error::other) })
    }
}
