//! The agent's side of a restore: the releases that it keeps, and the inventory that it sends.

use swell_pipeline_file::Start;
use swell_records::{
    domain::Exposure,
    fleet::observation::AssignedBy,
    restore::{HeldRelease, HeldService, Inventory, inventory::fixed_ports},
};
use swell_values::{digest::Digest, ids::DeploymentId};

use super::{DesiredRelease, DesiredService, DesiredTarget};

impl DesiredTarget {
    /// The release that the target ran before the restore, while it must be able to run it.
    pub fn kept_release(&self, id: &DeploymentId) -> Option<&DesiredRelease> {
        self.kept.get(id)?.as_ref()
    }

    /// The release that should run: the assigned one, or else the kept one.
    pub fn release_of(&self, id: &DeploymentId) -> Option<&DesiredRelease> {
        self.deployments.get(id).or_else(|| self.kept_release(id))
    }

    /// Every deployment that should run, with its [`Self::release_of`].
    pub fn releases(&self) -> impl Iterator<Item = (&DeploymentId, &DesiredRelease)> {
        let unassigned = self.kept.iter().filter(|(id, _)| !self.deployments.contains_key(*id));
        let kept = unassigned.filter_map(|(id, release)| Some((id, release.as_ref()?)));
        self.deployments.iter().chain(kept)
    }

    /// Fills in the kept releases, which only the agent knows, from the state that it follows.
    pub fn inherit(&mut self, before: &Self) {
        let is_restored = before.state_version.cluster < self.state_version.cluster;
        for (id, kept) in &mut self.kept {
            let release = if is_restored { before.release_of(id) } else { before.kept_release(id) };
            *kept = release.map(|release| DesiredRelease { healing: None, ..release.clone() });

            // A service has ports for two instances. A restart needs the second one, and nothing
            // else would end the release that was warm before the restore.
            if let Some(kept) = kept
                && let Some(AssignedBy::Restart(_)) = self.assigned_by.get(id)
            {
                kept.beside = None;
            }
        }
    }

    /// What the target would keep. `flags` returns the digest of a deployment's flags. The caller
    /// fills in the secrets.
    pub fn inventory(&self, flags: impl Fn(&DeploymentId) -> Option<Digest>) -> Inventory {
        let mut inventory = Inventory::default();
        for (id, release) in self.releases() {
            let services = release.services.iter();
            let held = HeldRelease {
                release: release.release.clone(),
                artifact: release.artifact,
                flags: flags(id),
                secrets: Default::default(),
                services: services.map(|(name, one)| (name.clone(), describe(one))).collect(),
            };
            inventory.deployments.insert(id.clone(), held);
        }

        for step in self.assigned_by.values() {
            if let AssignedBy::Change(id) | AssignedBy::Revert(id) | AssignedBy::TakeOver(id) = step
            {
                inventory.last_rollout = inventory.last_rollout.max(id.0);
            }
        }
        inventory
    }
}

fn describe(DesiredService { settings, .. }: &DesiredService) -> HeldService {
    HeldService {
        traffic_port: settings.traffic_port().cloned(),
        has_data: !settings.data.is_empty(),
        starts_in_place: settings.start == Start::InPlace,
        exposure: Exposure::of(settings),
        fixed_ports: fixed_ports(settings),
    }
}
