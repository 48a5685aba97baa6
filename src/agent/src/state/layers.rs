//! The store of unpacked image layers, which all pipelines of a target share.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;

use swell_artifacts::image::LayerPlan;
use swell_sandbox::layer_root::write_layer;
use swell_system::{files::Survives, removal::remove_tree};
use swell_values::{digest::Digest, image::Image};

const SCRATCH: &str = "scratch";

/// The directory names of an image's layers, from the bottom up. A directory holds changes relative
/// to the layers below, so its name includes the chain id as well as the layer's own digest.
pub(crate) fn names(image: &Image) -> Vec<String> {
    image
        .layers
        .iter()
        .zip(image.chain_ids())
        .map(|(layer, chain)| format!("{}-{}", layer.digest.hex(), chain.hex()))
        .collect()
}

/// The layers of one agent. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Layers {
    folder: PathBuf,
    /// The layers that each pipeline or task keeps. A pipeline keeps those that it runs, should
    /// run, or can roll back to.
    kept: Arc<Mutex<BTreeMap<String, BTreeSet<String>>>>,
    /// Held while the scratch directory is in use.
    turn: Arc<Mutex<()>>,
}

impl Layers {
    /// Returns the layer store in the agent's data directory, without creating anything.
    pub fn new(data_dir: &Path) -> Self {
        Self { folder: data_dir.join("layers"), kept: Arc::default(), turn: Arc::default() }
    }

    /// Sets the layers that `owner` keeps, whether or not they are unpacked yet. Returns whether
    /// the owner gave up any layer.
    pub fn keep(&self, owner: &impl ToString, names: BTreeSet<String>) -> bool {
        let mut kept = self.kept.lock();
        let before = if names.is_empty() {
            kept.remove(&owner.to_string())
        } else {
            kept.insert(owner.to_string(), names.clone())
        };
        before.is_some_and(|before| !before.is_subset(&names))
    }

    pub fn has(&self, name: &str) -> bool {
        self.folder.join(name).is_dir()
    }

    /// Whether a layer with this digest is unpacked. Blocking.
    pub fn has_content(&self, digest: Digest) -> bool {
        self.list().any(|name| name.starts_with(&digest.hex()))
    }

    /// The directories of `names` in overlay order, topmost first.
    pub fn stack(&self, names: &[String]) -> Vec<PathBuf> {
        names.iter().rev().map(|name| self.folder.join(name)).collect()
    }

    /// Unpacks `archive` as layer `index` of `image`. The lower layers must already be unpacked.
    /// Blocking.
    pub fn unpack(&self, image: &Image, index: usize, archive: &Path) -> io::Result<()> {
        let _turn = self.turn.lock();
        let names = names(image);
        let scratch = self.folder.join(SCRATCH);
        if self.has(&names[index]) {
            return Ok(());
        }

        remove_tree(&scratch)?;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&scratch)?;
        let plan = LayerPlan::read(File::open(archive)?, image.layers[index].diff_id)?;
        let file = File::open(archive)?;

        // The limit covers all layers, because a hard link to a file of a lower layer copies that
        // file.
        let bytes_max = image.layers.iter().map(|layer| layer.unpacked_size).sum();
        let layer = scratch.join("layer");
        let written = write_layer(
            &self.stack(&names[..index]),
            &layer,
            &scratch,
            Survives::PowerCuts,
            move || plan.apply_to_root(file, bytes_max),
        );
        let kept =
            written.flatten().and_then(|_| fs::rename(&layer, self.folder.join(&names[index])));
        kept.and(remove_tree(&scratch))
    }

    /// Removes the layers that no pipeline keeps. Blocking.
    pub fn sweep(&self) -> io::Result<()> {
        let _turn = self.turn.lock();
        let scratch = self.folder.join(SCRATCH);
        remove_tree(&scratch)?;
        for name in self.list() {
            let kept = self.kept.lock();
            if !kept.values().any(|names| names.contains(&name)) {
                fs::rename(self.folder.join(name), &scratch)?;
                drop(kept);
                // Without this sync, a power loss could leave a half-removed layer under its real
                // name.
                File::open(&self.folder)?.sync_all()?;
                remove_tree(&scratch)?;
            }
        }
        Ok(())
    }

    fn list(&self) -> impl Iterator<Item = String> + use<> {
        let entries: Vec<_> = fs::read_dir(&self.folder).into_iter().flatten().flatten().collect();
        entries.into_iter().filter_map(|entry| entry.file_name().into_string().ok())
    }
}
