//! The record of the targets that run a service with `instances`. `selection` chooses them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{ServiceName, TargetName},
    pipeline_file::Service,
};

/// The targets that were chosen for a service with these settings. Two releases with different
/// settings have one record each, so that old instances keep running until their targets get the
/// new release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChosenTargets {
    pub service: ServiceName,
    pub select: BTreeMap<String, String>,
    pub instances: u32,
    /// Has fewer than `instances` entries if too few targets are eligible.
    pub targets: BTreeSet<TargetName>,
}

impl ChosenTargets {
    /// Whether this record belongs to the service `name` with these `settings`.
    pub fn is_for(&self, name: &ServiceName, settings: &Service) -> bool {
        (&self.service, &self.select, Some(self.instances))
            == (name, &settings.select, settings.instances)
    }
}
