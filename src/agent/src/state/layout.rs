//! Names the directories of each deployment on this target: `shop~production`. Blocking.
//!
//! Version 0.1.0 named them after the pipeline alone. Running processes and stored data hold those
//! paths, so nothing is moved. One deployment of the pipeline, its heir, keeps using them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::{MetadataExt, symlink},
    path::{Path, PathBuf},
};

use super::data_folder::{MAGIC, STOPPED, names_in};
use crate::config::options::AgentError;
use swell_system::{checksummed_file, files::FileError};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, EnvironmentName, PipelineName},
};

/// The environment of each pipeline that ran here when the agent left version 0.1.0.
pub(crate) type Heirs = BTreeMap<PipelineName, EnvironmentName>;

/// The paths of all deployments on this target.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    pub data_dir: PathBuf,
    pub service_data: PathBuf,
    pub heirs: Heirs,
}

impl Layout {
    /// Reads the heirs that version 0.2.0 recorded when it took over the directories of 0.1.0.
    ///
    /// # Errors
    /// When that takeover has not happened. The agent would lose track of instances and their data.
    pub fn load(data_dir: &Path, service_data: PathBuf) -> Result<Self, AgentError> {
        let heirs = checksummed_file::load(&data_dir.join("heirs"), MAGIC)?.unwrap_or_default();
        let layout = Self { data_dir: data_dir.to_owned(), service_data, heirs };

        for name in names_in(&data_dir.join("pipelines"))? {
            let Ok(pipeline) = name.parse::<PipelineName>() else { continue };
            let folder = layout.folder_named(&name);
            if !layout.heirs.contains_key(&pipeline) && folder.join("journal").exists() {
                return Err(AgentError::TooOld(folder));
            }
        }
        Ok(layout)
    }

    /// The name of the deployment's directory, its link in `current`, and its control group.
    pub fn name(&self, id: &DeploymentId) -> String {
        if self.heirs.get(&id.pipeline) == Some(&id.environment) {
            id.pipeline.to_string()
        } else {
            full_name(id)
        }
    }

    /// The directory with the deployment's journal, secrets, releases and shims.
    pub fn folder(&self, id: &DeploymentId) -> PathBuf {
        self.folder_named(&self.name(id))
    }

    pub fn folder_named(&self, name: &str) -> PathBuf {
        self.data_dir.join("pipelines").join(name)
    }

    /// The directory into which the deployment unpacks `artifact`.
    pub fn release_dir(&self, id: &DeploymentId, artifact: Digest) -> PathBuf {
        self.folder(id).join("releases").join(artifact.hex())
    }

    /// Whether any deployment of `pipeline`, or of any pipeline, has unpacked `artifact`.
    pub fn has_release(&self, pipeline: Option<&PipelineName>, artifact: Digest) -> bool {
        let all = self.deployments().unwrap_or_default();
        all.iter()
            .filter(|id| pipeline.is_none_or(|pipeline| id.pipeline == *pipeline))
            .any(|id| self.release_dir(id, artifact).is_dir())
    }

    /// The deployments that have a directory or a stop marker.
    pub fn deployments(&self) -> Result<BTreeSet<DeploymentId>, FileError> {
        let mut all = BTreeSet::new();
        for folder in ["pipelines", STOPPED] {
            let names = names_in(&self.data_dir.join(folder))?;
            all.extend(names.iter().filter_map(|name| self.deployment_named(name)));
        }
        Ok(all)
    }

    fn deployment_named(&self, name: &str) -> Option<DeploymentId> {
        match name.parse::<PipelineName>() {
            Ok(pipeline) => Some(DeploymentId::new(&pipeline, self.heirs.get(&pipeline)?)),
            Err(_) => name.replace('~', "/").parse().ok(),
        }
    }

    /// The directory that `${data}` expands to.
    pub fn data(&self, id: &DeploymentId) -> PathBuf {
        self.service_data.join(self.data_name(id))
    }

    /// The path by which the deployment claims its user id. The id goes with the data.
    pub fn id_owner(&self, id: &DeploymentId) -> PathBuf {
        self.folder_named(&self.data_name(id))
    }

    /// A pipeline that did not run at the upgrade has no heir. Its data goes to the deployment
    /// whose name is a link to that data.
    fn data_name(&self, id: &DeploymentId) -> String {
        if self.is_linked(&full_name(id), &id.pipeline) {
            id.pipeline.to_string()
        } else {
            self.name(id)
        }
    }

    fn is_linked(&self, name: &str, pipeline: &PipelineName) -> bool {
        let link = fs::read_link(self.service_data.join(name));
        link.is_ok_and(|to| self.service_data.join(to) == self.service_data.join(pipeline.as_str()))
    }

    /// The user who owns the deployment's data. The directories above the data belong to root.
    pub fn data_owner(&self, id: &DeploymentId) -> Option<u32> {
        let mut path = self.data(id);
        loop {
            let metadata = fs::symlink_metadata(&path).ok().filter(fs::Metadata::is_dir)?;
            if metadata.uid() != 0 {
                return Some(metadata.uid());
            }
            path = fs::read_dir(&path).ok()?.flatten().next()?.path();
        }
    }

    /// Whether `id_owner` names a deployment of this agent that has neither instances nor data.
    pub fn is_gone(&self, id_owner: &Path) -> bool {
        let name = id_owner.strip_prefix(self.data_dir.join("pipelines"));
        name.is_ok_and(|name| !id_owner.exists() && !self.service_data.join(name).exists())
    }

    /// Whether a deployment has inherited what version 0.1.0 kept for `pipeline`.
    pub fn is_inherited(&self, pipeline: &PipelineName) -> bool {
        let names = names_in(&self.service_data).unwrap_or_default();
        self.heirs.contains_key(pipeline) || names.iter().any(|name| self.is_linked(name, pipeline))
    }

    /// Gives the data that version 0.1.0 kept for the pipeline to this deployment.
    pub fn inherit_data(&self, id: &DeploymentId) -> io::Result<()> {
        fs::create_dir_all(&self.service_data)?;
        symlink(Path::new(id.pipeline.as_str()), self.service_data.join(full_name(id)))?;
        fs::File::open(&self.service_data)?.sync_all()
    }
}

/// No name contains `~`, and it needs no quoting in a URL or a shell.
pub(crate) fn full_name(id: &DeploymentId) -> String {
    format!("{}~{}", id.pipeline, id.environment)
}
