//! Keeps the releases and layers of a deployment that has left this target while its data stays, as
//! after a drain. No other target can run it, so it must start here again without a download.
//! Secrets are not kept. Blocking.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};

use super::{
    data_folder::{MAGIC, names_in},
    layers::Layers,
    layout::full_name,
};
use swell_system::{checksummed_file, removal::remove_tree};
use swell_values::{digest::Digest, ids::DeploymentId};

/// The file with the names of a deployment's layers.
const LAYERS_FILE: &str = "layers";
/// How long releases stay although their data is missing, which it is while a disk is replaced.
pub(crate) const KEPT_AT_LEAST: Duration = Duration::from_secs(7 * 86_400);

/// The parked deployments of one agent.
#[derive(Debug)]
pub(crate) struct Parked {
    folder: PathBuf,
    layers: Layers,
    /// Held during each change.
    turn: Mutex<()>,
}

impl Parked {
    /// Opens the store in the agent's data directory, and marks its layers as kept.
    pub fn open(data_dir: &Path, layers: Layers) -> Self {
        let parked = Self { folder: data_dir.join("parked"), layers, turn: Mutex::default() };
        for id in parked.deployments() {
            match checksummed_file::load(&parked.folder_of(&id).join(LAYERS_FILE), MAGIC) {
                Ok(names) => parked.keep_layers(&id, names.unwrap_or_default()),
                Err(error) => {
                    tracing::warn!(%error, "failed to read the layers of a parked release")
                }
            }
        }
        parked
    }

    /// Keeps `layers`, and moves the directories of `releases` here. Whatever else was parked for
    /// the deployment is removed. Safe to repeat.
    pub fn park(
        &self,
        id: &DeploymentId,
        releases: &[(Digest, PathBuf)],
        layers: BTreeSet<String>,
    ) -> io::Result<()> {
        let _turn = self.lock();
        self.keep_layers(id, layers.clone());
        let folder = self.folder_of(id);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        checksummed_file::save(&folder.join(LAYERS_FILE), MAGIC, &layers)
            .map_err(io::Error::other)?;

        for (artifact, from) in releases {
            let to = folder.join(artifact.hex());
            if from.is_dir() && !to.exists() {
                fs::rename(from, to)?;
            }
        }
        for name in names_in(&folder).map_err(io::Error::other)? {
            let is_wanted = releases.iter().any(|(artifact, _)| artifact.hex() == name);
            if name != LAYERS_FILE && !is_wanted {
                self.discard(&folder.join(name))?;
            }
        }
        Ok(())
    }

    /// Moves the release `artifact` back to the directory `to`, if it is parked and missing there.
    pub fn take(&self, id: &DeploymentId, artifact: Digest, to: &Path) -> io::Result<()> {
        let _turn = self.lock();
        let from = self.folder_of(id).join(artifact.hex());
        if from.is_dir() && !to.exists() { fs::rename(from, to) } else { Ok(()) }
    }

    /// Removes what is parked for a deployment, and the layers that nothing else keeps.
    pub fn remove(&self, id: &DeploymentId) -> io::Result<()> {
        let _turn = self.lock();
        let folder = self.folder_of(id);
        if !folder.exists() {
            return Ok(());
        }
        self.discard(&folder)?;
        self.keep_layers(id, BTreeSet::new());
        self.layers.sweep()
    }

    /// Removes the deployments that were parked at least `age` ago, and have no data here any more.
    pub fn sweep(&self, age: Duration, has_data: impl Fn(&DeploymentId) -> bool) -> io::Result<()> {
        for id in self.deployments() {
            let parked_at = self.folder_of(&id).metadata()?.modified()?;
            if parked_at.elapsed().unwrap_or_default() >= age && !has_data(&id) {
                self.remove(&id)?;
            }
        }
        Ok(())
    }

    /// Renames before it deletes, so that a crash leaves no half of a release under its real name.
    fn discard(&self, path: &Path) -> io::Result<()> {
        let aside = self.folder.join("removed");
        remove_tree(&aside)?;
        fs::rename(path, &aside)?;
        remove_tree(&aside)
    }

    fn keep_layers(&self, id: &DeploymentId, names: BTreeSet<String>) {
        self.layers.keep(&format!("parked/{id}"), names);
    }

    fn deployments(&self) -> Vec<DeploymentId> {
        let names = names_in(&self.folder).unwrap_or_default();
        names.iter().filter_map(|name| name.replace('~', "/").parse().ok()).collect()
    }

    fn folder_of(&self, id: &DeploymentId) -> PathBuf {
        self.folder.join(full_name(id))
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.turn.lock()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn release_and_layers_outlast_the_agent_and_go_with_the_data() {
        let root = tempfile::tempdir().unwrap();
        let id: DeploymentId = "shop+db/production".parse().unwrap();
        let artifact = Digest::of(b"artifact");
        let release = root.path().join("release");
        fs::create_dir_all(release.join("bin")).unwrap();
        fs::create_dir_all(root.path().join("layers/base")).unwrap();

        let first = Parked::open(root.path(), Layers::new(root.path()));
        for _ in 0..2 {
            first.park(&id, &[(artifact, release.clone())], ["base".to_owned()].into()).unwrap();
        }

        let layers = Layers::new(root.path());
        let second = Parked::open(root.path(), layers.clone());
        second.sweep(Duration::ZERO, |_| true).unwrap();
        second.sweep(KEPT_AT_LEAST, |_| false).unwrap();
        layers.sweep().unwrap();
        second.take(&id, artifact, &release).unwrap();
        assert!(layers.has("base") && release.join("bin").is_dir());

        second.sweep(Duration::ZERO, |_| false).unwrap();
        assert!(!layers.has("base") && second.deployments().is_empty());
    }
}
