//! The table of contents of a Dockerfile's cache, and an attempt's progress through it. Each layer
//! and each cache mount has its own chunks, so a build fetches only those that it needs, and passes
//! the others on unread.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use swell_pipeline_file::MAIN_IMAGE;
use swell_records::build::cache::CacheKey;
use swell_values::{
    digest::Digest,
    image::{Image, ImageName, Layer},
};

/// Maximum number of steps that failed builds may accumulate in a catalog.
const STEPS_MAX: usize = 256;

/// The progress of a Dockerfile build, which is part of the attempt's record.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct BuiltProgress {
    /// The images that the Dockerfile names.
    pub bases: BTreeMap<ImageName, Image>,
    /// The results of the offered cache's steps, and of those that this attempt ran.
    pub catalog: Catalog,
    /// The keys of the steps that this attempt needed.
    pub used: BTreeSet<Digest>,
    /// The cache mounts that are on the attempt's disk.
    pub open_mounts: BTreeSet<Digest>,
    /// The cache mounts of the step that is running.
    pub step_mounts: BTreeSet<Digest>,
    /// The key under which the catalog is still to be saved.
    pub save_as: Option<CacheKey>,
    /// Whether the catalog differs from the offered one.
    pub is_changed: bool,
    /// The finished products, by name.
    #[serde(default)]
    pub images: BTreeMap<String, FinishedImage>,
    /// Where version 0.2.0 recorded its only image. Only [`Self::finished`] reads it.
    #[serde(default)]
    image: Option<FinishedImage>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FinishedImage {
    /// The OCI configuration, as JSON.
    pub configuration: String,
    pub layers: Vec<Layer>,
    /// The images that its Dockerfile names. None if those are all of the attempt's.
    #[serde(default)]
    pub bases: Option<BTreeSet<ImageName>>,
}

impl BuiltProgress {
    /// The finished products, by name.
    pub fn finished(&self) -> BTreeMap<&str, &FinishedImage> {
        let former = self.image.iter().map(|image| (MAIN_IMAGE, image));
        former.chain(self.images.iter().map(|(name, image)| (name.as_str(), image))).collect()
    }
}

/// The result of one step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct CachedStep {
    pub layer: Option<Layer>,
    /// The chunks of the layer's file. Empty while only this attempt has that file.
    pub chunks: Vec<Digest>,
    /// The cache mounts that the step used.
    pub mounts: BTreeSet<Digest>,
}

/// The snapshot of one cache mount.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct CachedMount {
    pub disk_bytes: u64,
    pub chunks: Vec<Digest>,
}

/// Steps by their keys, and cache mounts by the digests of their ids.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Catalog {
    pub steps: BTreeMap<Digest, CachedStep>,
    /// Second keys of steps, each with the step's own key.
    pub aliases: BTreeMap<Digest, Digest>,
    pub mounts: BTreeMap<Digest, CachedMount>,
}

impl Catalog {
    /// The chunks of `layer`, if it is stored on the servers.
    pub fn chunks_of(&self, layer: &Layer) -> Option<&[Digest]> {
        let mut stored = self.steps.values().filter(|step| !step.chunks.is_empty());
        stored.find(|step| step.has(layer)).map(|step| &step.chunks[..])
    }

    /// Forgets the stored steps that gave `layer`. Returns whether there were any.
    pub fn forget(&mut self, layer: &Layer) -> bool {
        let before = self.steps.len();
        self.steps.retain(|_, step| step.chunks.is_empty() || !step.has(layer));
        self.steps.len() < before
    }

    /// Keeps the steps that a build `used`, and their mounts. A build that is not complete may not
    /// have reached the others, so they stay too.
    pub fn prune(&mut self, used: &BTreeSet<Digest>, is_complete: bool) {
        if is_complete || self.steps.len() + self.aliases.len() > STEPS_MAX {
            self.steps.retain(|key, _| used.contains(key));
            self.aliases.retain(|alias, _| used.contains(alias));
        }
        self.aliases.retain(|_, key| self.steps.contains_key(key));
        self.mounts.retain(|id, _| self.steps.values().any(|step| step.mounts.contains(id)));
    }

    /// Drops everything that needs one of the `lost` chunks.
    pub fn drop_incomplete(&mut self, lost: &BTreeSet<Digest>) {
        let is_whole = |chunks: &[Digest]| !chunks.iter().any(|chunk| lost.contains(chunk));
        self.steps.retain(|_, step| is_whole(&step.chunks));
        self.mounts.retain(|_, mount| is_whole(&mount.chunks));
    }

    /// The chunks of all layers and mounts.
    pub fn chunks(&self) -> BTreeSet<Digest> {
        let of_layers = self.steps.values().flat_map(|step| &step.chunks);
        of_layers.chain(self.mounts.values().flat_map(|mount| &mount.chunks)).copied().collect()
    }
}

impl CachedStep {
    fn has(&self, layer: &Layer) -> bool {
        self.layer.is_some_and(|own| own.digest == layer.digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(byte: u8) -> Digest {
        Digest([byte; 32])
    }

    /// Steps 1 and 2, each with a layer, a chunk and a mount of its own number.
    fn catalog() -> Catalog {
        let mut catalog = Catalog::default();
        for id in [id(1), id(2)] {
            let layer = Some(Layer { digest: id, ..Layer::default() });
            catalog.steps.insert(id, CachedStep { layer, chunks: vec![id], mounts: [id].into() });
            catalog.mounts.insert(id, CachedMount { disk_bytes: 1, chunks: vec![id] });
        }
        catalog
    }

    #[test]
    fn only_a_complete_build_drops_the_steps_and_mounts_that_it_did_not_use() {
        let mut pruned = catalog();
        pruned.prune(&[id(1)].into(), false);
        assert_eq!(pruned, catalog());
        pruned.prune(&[id(1)].into(), true);
        assert_eq!(pruned.chunks(), [id(1)].into());
        assert!(pruned.mounts.contains_key(&id(1)));
    }

    #[test]
    fn lost_layer_is_forgotten_once_so_that_a_build_cannot_start_over_forever() {
        let mut catalog = catalog();
        let layer = Layer { digest: id(1), ..Layer::default() };
        assert!(catalog.forget(&layer));
        let own = CachedStep { layer: Some(layer), chunks: Vec::new(), mounts: BTreeSet::new() };
        catalog.steps.insert(id(1), own);
        assert!(!catalog.forget(&layer));
    }
}
