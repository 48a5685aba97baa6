//! The record of the targets that run a service with `instances`. `selection` chooses them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{ServiceName, TargetName},
    pipeline_file::Service,
};

/// The targets that were chosen for a service with these settings. Two releases that differ in them
/// have one each, so that the old instances run until their targets change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChosenTargets {
    pub service: ServiceName,
    pub select: BTreeMap<String, String>,
    pub instances: u32,
    /// Fewer than `instances` where there are not enough.
    pub targets: BTreeSet<TargetName>,
}

impl ChosenTargets {
    /// Whether it is the choice for `settings` of the service `name`.
    pub fn is_for(&self, name: &ServiceName, settings: &Service) -> bool {
        (&self.service, &self.select, Some(self.instances))
            == (name, &settings.select, settings.instances)
    }
}
