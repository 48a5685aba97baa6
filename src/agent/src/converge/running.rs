//! Derives a desired state from the instances that run. It stands in for the saved one, which is
//! missing after an upgrade or damage, when a restored cluster asks what this target has.

use std::collections::BTreeMap;

use super::recover::load_journal;
use crate::{
    context::Context,
    state::journal::{Journal, Role},
};
use swell_wire::desired::{DesiredRelease, DesiredTarget};

/// The desired state under which the current instances would stay as they are. Reads one small file
/// for each deployment.
pub(crate) fn as_desired(context: &Context) -> DesiredTarget {
    let mut deployments = BTreeMap::new();
    for id in context.layout().deployments().unwrap_or_default() {
        let journal = load_journal(&context.layout().folder(&id)).ok();
        deployments.extend(journal.and_then(release_in).map(|release| (id, release)));
    }

    DesiredTarget {
        state_version: Default::default(),
        target: context.host.info.name.clone(),
        deployments,
        assigned_by: BTreeMap::new(),
        kept: BTreeMap::new(),
    }
}

/// The active release. It lacks what a download needs, because its files are on the disk.
fn release_in(journal: Journal) -> Option<DesiredRelease> {
    let active = journal.active?;
    let current = || journal.instances.iter().filter(|instance| instance.role == Role::Current);

    let mut services = BTreeMap::new();
    for instance in current() {
        let mut service = instance.settings.clone();
        service.count = current().filter(|other| other.service == instance.service).count() as u32;
        services.insert(instance.service.clone(), service);
    }

    Some(DesiredRelease {
        release: active.release,
        environment: active.environment,
        artifact: active.artifact,
        artifact_size: Default::default(),
        unpacked_size: Default::default(),
        manifest: Default::default(),
        services,
        beside: None,
        healing: None,
        switch: None,
    })
}
