//! What a release runs in one environment, regardless of its number, build and commit.

use std::collections::BTreeMap;

use swell_pipeline_file::{EnvironmentSettings, Service, Task};
use swell_values::{
    digest::Digest,
    ids::{EnvironmentName, ReleaseId, ServiceName},
    secret::SecretId,
};

use crate::{
    release::{Release, release_key},
    secret::ReleaseSecrets,
    tables::{ReadTables, TablesError},
};

/// The artifact, images, settings and secret versions with which a release runs. Two releases with
/// equal content are copies of each other.
#[derive(Debug, PartialEq)]
pub struct ReleaseContent {
    artifact: Digest,
    services: BTreeMap<ServiceName, Service>,
    tasks: BTreeMap<String, Task>,
    settings: EnvironmentSettings,
    secrets: BTreeMap<SecretId, u32>,
}

impl ReleaseContent {
    /// The content of `release` in `environment`, with the versions that `secrets` pins there.
    pub fn new(
        mut release: Release,
        mut secrets: ReleaseSecrets,
        environment: &EnvironmentName,
    ) -> Self {
        Self {
            artifact: release.artifact,
            settings: release.file.environment.remove(environment).unwrap_or_default(),
            services: release.file.service,
            tasks: release.file.task,
            secrets: secrets.pins.remove(environment).unwrap_or_default(),
        }
    }

    /// Reads the content of a release that has had a rollout to `environment`. None if the release
    /// is not in state.
    pub fn load(
        tables: &impl ReadTables,
        id: &ReleaseId,
        environment: &EnvironmentName,
    ) -> Result<Option<Self>, TablesError> {
        let Some(release) = tables.get(&release_key(id))? else { return Ok(None) };
        Ok(Some(Self::new(release, ReleaseSecrets::load(tables, id)?, environment)))
    }

    /// Whether this is the content of the release `id` in `environment`.
    pub fn is_of(
        &self,
        tables: &impl ReadTables,
        id: &ReleaseId,
        environment: &EnvironmentName,
    ) -> Result<bool, TablesError> {
        Ok(Self::load(tables, id, environment)?.as_ref() == Some(self))
    }
}
