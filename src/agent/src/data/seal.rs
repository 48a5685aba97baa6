//! What keeps a clone apart from the real deployment: a user, directories and a control group of
//! its own, and none of the target's grants. Its networks are in `clones`. Blocking.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use parking_lot::Mutex;

use super::{directories::Directories, error::DataError, places::Places};
use crate::{
    context::Context,
    state::{journal::Instance, layout::full_name},
};
use swell_records::{clone::CloneKey, data::VolumeId};
use swell_sandbox::shim::{Isolation, ShimSpec};
use swell_values::ids::DeploymentId;

/// The directory among the agent's own files that has one for each clone.
pub(super) const CLONES: &str = "clones";

/// The confinement of one clone.
pub(crate) struct Seal {
    pub key: CloneKey,
    /// Its directory among the agent's own files.
    pub folder: PathBuf,
    /// The user id of all its processes and files.
    pub user: u32,
    /// The control group above those of its processes.
    pub cgroup: String,
    /// The memory that its processes share, in bytes.
    pub memory_bytes: u64,
}

/// What a job knows about the copy of its volume in a clone.
pub(crate) struct InClone {
    pub seal: Arc<Seal>,
    /// Set once the data is restored.
    pub staged: OnceLock<Directories>,
    /// The instance that runs on it, with the directory of its shim.
    pub running: Mutex<Option<(Instance, PathBuf)>>,
}

impl Seal {
    /// The directory of the clone `key`.
    pub fn folder_of(context: &Context, key: &CloneKey) -> PathBuf {
        context.data_dir.join(CLONES).join(format!("{}~{}", full_name(&key.deployment), key.id))
    }

    /// Where the clone in `folder` keeps its copy of the volume `id`.
    pub fn places(context: &Context, folder: &Path, id: VolumeId) -> Places {
        let name = folder.file_name().unwrap_or_default().display();
        Places {
            own: folder.join("volumes").join(id.to_string()),
            service_data: context.layout().service_data.clone(),
            name: format!("{name}~{id}~{}", context.host.tag),
        }
    }

    /// Confines `instance`, whose release is unpacked in `release`. `writable` has the copies of
    /// its data directories, by the paths that it knows.
    pub fn isolate(
        &self,
        context: &Context,
        deployment: &DeploymentId,
        release: &Path,
        instance: &Instance,
        writable: BTreeMap<PathBuf, PathBuf>,
    ) -> Result<Isolation, DataError> {
        let Context { host, layers, .. } = context;
        let own = (self.user, writable);
        let process =
            host.confinement.prepare_sealed(deployment, release.into(), layers, instance, own)?;
        Ok(Isolation::Process(process))
    }

    /// Puts `spec` into the clone's control group, under `name`.
    pub fn enclose(&self, spec: &mut ShimSpec, name: &str) {
        spec.cgroup = format!("{}/{name}", self.cgroup);
        let own = spec.limits.memory_bytes.unwrap_or(u64::MAX);
        spec.limits.memory_bytes = Some(own.min(self.memory_bytes));
    }
}
