//! What is recorded of one pipeline on this target: enough to go on after a crash at any moment.
//! Plain data; knows nothing of processes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::layers;
use swell_model::{
    digest::Digest,
    fleet::observation::{AssignedBy, TargetFailure},
    ids::{EnvironmentName, PortName, ReleaseId, ServiceName},
    pipeline_file::Start,
    rollout::assignment::{DesiredRelease, DesiredService},
};

/// How many activated releases stay on the disk: to these one can go back without moving a byte.
pub(super) const RELEASES_KEPT: usize = 3;

/// The record of one pipeline on this target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Journal {
    /// The highest number given to an instance or a run of one.
    pub last_number: u64,
    /// The instances that run or should, or leave.
    pub instances: Vec<Instance>,
    /// The release that was switched to last.
    pub active: Option<Active>,
    /// The artifacts of the releases that were switched to, the latest first, each once.
    pub activated: Vec<Digest>,
    /// The layers of the releases that were switched to, likewise.
    pub activated_layers: Vec<BTreeSet<String>>,
    /// How the desired release failed.
    pub attempt: Option<Attempt>,
    /// The step that was followed last, which `attempt` answers.
    #[serde(default)]
    pub assigned_by: Option<AssignedBy>,
    /// Number of the last restart that a person asked for and that was begun here.
    pub restart: Option<u64>,
}

/// The release that was switched to last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Active {
    pub release: ReleaseId,
    pub environment: EnvironmentName,
    pub artifact: Digest,
    pub services: BTreeSet<ServiceName>,
}

/// How the attempts at one release went.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Attempt {
    pub release: ReleaseId,
    pub environment: EnvironmentName,
    pub artifact: Digest,
    /// Failed attempts in a row.
    pub failures: u32,
    /// The run that `failure` is of; `None` when none was started.
    pub run: Option<u64>,
    /// The runs whose failures were reported: one for each instance at most.
    #[serde(default)]
    pub reported_runs: BTreeSet<u64>,
    /// Whether the release failed; otherwise the failure is only what happened last.
    pub failed: bool,
    pub failure: TargetFailure,
}

/// One instance of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Instance {
    /// Its number, which stays when it is started again.
    pub id: u64,
    /// The number of its present process: another one after each start.
    pub run: u64,
    pub service: ServiceName,
    pub release: ReleaseId,
    pub environment: EnvironmentName,
    pub artifact: Digest,
    pub settings: DesiredService,
    /// The numbers that it has of those it may have.
    pub ports: BTreeMap<PortName, u16>,
    pub role: Role,
    /// What its departure waits for; of a meaning while it is leaving.
    pub departure: Departure,
    /// Whether it was ever reported as serving: then its departure is confirmed and it drains
    /// before it stops.
    pub served: bool,
    /// How often it was started again.
    pub restarts: u32,
    /// Whether it is to be replaced as one of another release is: a restart was asked for, or it
    /// returned with secrets that have changed.
    pub is_outdated: bool,
}

/// Part that an instance plays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Role {
    /// Of the release that is to be switched to.
    New,
    /// Of the release that was switched to.
    Current,
    /// Of an earlier release, and kept running beside the current instance.
    Warm,
    /// Drains, stops and is forgotten.
    Leaving,
}

/// What must be confirmed before an instance that leaves may drain. Recorded, so that it is waited
/// for anew after a restart: servers confirm reports of the agent's present incarnation alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Departure {
    /// Nothing: it was never reported as serving.
    Immediate,
    /// That a report which shows it leaving is in the state that servers share.
    Acknowledged,
    /// That every connected gateway obeys such a report.
    Routed,
    /// Nothing any more: it drains.
    Confirmed,
}

/// Whether a record names `desired`: not another release that had its number before the cluster was
/// restored from a backup, and not the same one with the settings of another environment.
fn is_release(
    release: &ReleaseId,
    environment: &EnvironmentName,
    artifact: Digest,
    desired: &DesiredRelease,
) -> bool {
    (release, environment, artifact) == (&desired.release, &desired.environment, desired.artifact)
}

impl Active {
    pub fn is_of(&self, release: &DesiredRelease) -> bool {
        is_release(&self.release, &self.environment, self.artifact, release)
    }
}

impl Attempt {
    pub fn is_of(&self, release: &DesiredRelease) -> bool {
        is_release(&self.release, &self.environment, self.artifact, release)
    }
}

impl Instance {
    pub fn is_of(&self, release: &DesiredRelease) -> bool {
        !self.is_outdated && self.was_started_for(release)
    }

    /// Like [`Self::is_of`], but also true of an outdated instance.
    pub fn was_started_for(&self, release: &DesiredRelease) -> bool {
        is_release(&self.release, &self.environment, self.artifact, release)
    }

    /// Whether `release` asks that this instance keeps running beside its own.
    pub fn is_kept_by(&self, release: &DesiredRelease) -> bool {
        let is_named = (release.beside.as_ref()).is_some_and(|beside| {
            beside.release == self.release && beside.services.contains(&self.service)
        });
        is_named
            && self.served
            && self.starts_beside()
            && self.environment == release.environment
            && release.services.contains_key(&self.service)
    }

    /// Whether it was current before and runs beside its successor: it is warm, or was taken back
    /// and waits for the switch. Gateways may send it all of the traffic.
    pub fn is_kept(&self) -> bool {
        matches!(self.role, Role::Warm | Role::New) && self.served && self.starts_beside()
    }

    /// Whether it leaves when an instance of its release fails before the switch: it takes no
    /// traffic, and its predecessor still runs.
    pub fn leaves_on_failure(&self) -> bool {
        self.role == Role::New && self.starts_beside() && !self.served
    }

    fn starts_beside(&self) -> bool {
        self.settings.settings.start == Start::Beside
    }

    /// The name of its present process on this target, below its pipeline.
    pub fn name(&self) -> String {
        format!("{}-{}", self.service, self.run)
    }
}

impl Journal {
    pub fn instance(&self, id: u64) -> Option<&Instance> {
        self.instances.iter().find(|instance| instance.id == id)
    }

    pub fn instance_mut(&mut self, id: u64) -> Option<&mut Instance> {
        self.instances.iter_mut().find(|instance| instance.id == id)
    }

    /// The layers that its instances run in, or that a rollback may need.
    pub fn layers(&self) -> BTreeSet<String> {
        let running = self
            .instances
            .iter()
            .filter_map(|instance| instance.settings.settings.pinned.as_deref())
            .flat_map(layers::names);
        running.chain(self.activated_layers.iter().flatten().cloned()).collect()
    }

    /// The instances that are not leaving.
    pub fn staying(&self) -> Vec<u64> {
        self.instances
            .iter()
            .filter(|instance| instance.role != Role::Leaving)
            .map(|instance| instance.id)
            .collect()
    }

    /// Records a new instance, not yet started.
    pub fn add(
        &mut self,
        release: &DesiredRelease,
        service: &ServiceName,
        settings: &DesiredService,
        ports: BTreeMap<PortName, u16>,
    ) -> u64 {
        self.last_number += 1;
        self.instances.push(Instance {
            id: self.last_number,
            run: self.last_number,
            service: service.clone(),
            release: release.release.clone(),
            environment: release.environment.clone(),
            artifact: release.artifact,
            settings: settings.clone(),
            ports,
            role: Role::New,
            departure: Departure::Immediate,
            served: false,
            restarts: 0,
            is_outdated: false,
        });
        self.last_number
    }

    /// Follows the step `by`, and forgets an attempt that does not answer it: one at another
    /// release than `desired`, or for an earlier step.
    pub fn follow(&mut self, desired: Option<&DesiredRelease>, by: Option<AssignedBy>) {
        let is_new_attempt = by.is_some_and(|by| by.is_new_attempt(self.assigned_by));
        self.attempt.take_if(|attempt| {
            is_new_attempt || !desired.is_some_and(|release| attempt.is_of(release))
        });
        self.assigned_by = by;
    }

    /// Begins the restart `number`, which outdates the instances that it `replaces`.
    pub fn begin_restart(&mut self, number: u64, replaces: impl Fn(&Instance) -> bool) {
        (self.restart, self.attempt) = (Some(number), None);
        self.instances.iter_mut().for_each(|instance| instance.is_outdated |= replaces(instance));
    }

    /// Gives an instance a new run.
    pub fn rerun(&mut self, id: u64) {
        self.last_number += 1;
        let number = self.last_number;
        if let Some(instance) = self.instance_mut(id) {
            instance.run = number;
            instance.restarts = instance.restarts.saturating_add(1);
        }
    }

    /// Records a failure of the desired release. Output that was kept of an earlier one stays until
    /// there is other.
    pub fn failed(
        &mut self,
        release: &DesiredRelease,
        run: Option<u64>,
        failed: bool,
        mut failure: TargetFailure,
    ) {
        let before = self.attempt.take().filter(|attempt| attempt.is_of(release));
        let failures =
            before.as_ref().map_or(0, |attempt| attempt.failures).saturating_add(u32::from(failed));
        let mut reported_runs: BTreeSet<u64> = run.into_iter().collect();
        reported_runs
            .extend(before.iter().flat_map(|attempt| attempt.reported_runs.iter().copied()));
        reported_runs.retain(|run| self.instances.iter().any(|instance| instance.run == *run));
        failure.output_blob =
            failure.output_blob.or(before.and_then(|attempt| attempt.failure.output_blob));
        let DesiredRelease { release, environment, artifact, .. } = release.clone();
        self.attempt = Some(Attempt {
            release,
            environment,
            artifact,
            failures,
            run,
            reported_runs,
            failed,
            failure,
        });
    }

    /// Lets an instance leave once `departure` is confirmed. One that leaves already keeps what it
    /// waits for.
    pub fn leave(&mut self, id: u64, departure: Departure) {
        if let Some(instance) = self.instance_mut(id)
            && instance.role != Role::Leaving
        {
            (instance.role, instance.departure) = (Role::Leaving, departure);
        }
    }

    /// Gives an instance another role than leaving, for which there is [`Self::leave`].
    pub fn set_role(&mut self, id: u64, role: Role) {
        if let Some(instance) = self.instance_mut(id) {
            instance.role = role;
        }
    }

    /// Makes a kept instance current again. The current instance of its service leaves, after what
    /// `departure_of` says.
    pub fn reinstate(&mut self, id: u64, departure_of: impl Fn(&Instance) -> Departure) {
        let Some(kept) = self.instance(id) else { return };
        let current = self
            .instances
            .iter()
            .filter(|other| other.role == Role::Current && other.service == kept.service);
        let leaving: Vec<_> = current.map(|other| (other.id, departure_of(other))).collect();
        leaving.into_iter().for_each(|(id, departure)| self.leave(id, departure));
        self.set_role(id, Role::Current);
    }

    /// Makes the instances of `release` current, and those that it keeps warm; everything else
    /// leaves, after what `departure_of` says.
    pub fn switch(
        &mut self,
        release: &DesiredRelease,
        departure_of: impl Fn(&Instance) -> Departure,
    ) {
        for id in self.staying() {
            let Some(instance) = self.instance_mut(id) else { continue };
            // A service of the same release may have moved to another target.
            if instance.is_of(release) && release.services.contains_key(&instance.service) {
                (instance.role, instance.served) = (Role::Current, true);
            } else if instance.is_kept_by(release) {
                instance.role = Role::Warm;
            } else {
                let departure = departure_of(instance);
                self.leave(id, departure);
            }
        }
        self.active = Some(Active {
            release: release.release.clone(),
            environment: release.environment.clone(),
            artifact: release.artifact,
            services: release.services.keys().cloned().collect(),
        });
        self.activated.retain(|digest| *digest != release.artifact);
        self.activated.insert(0, release.artifact);
        self.activated.truncate(RELEASES_KEPT);
        let layers: BTreeSet<String> = release.images().flat_map(layers::names).collect();
        self.activated_layers.retain(|earlier| *earlier != layers);
        self.activated_layers.insert(0, layers);
        self.activated_layers.truncate(RELEASES_KEPT);
        self.attempt = None;
    }
}
