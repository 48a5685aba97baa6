//! The journal: the durable state of one deployment on this target. It holds enough to continue
//! after a crash at any point. Plain data.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::layers;
use swell_pipeline_file::{Port, Start};
use swell_records::fleet::observation::{AssignedBy, TargetFailure};
use swell_values::{
    digest::Digest,
    ids::{EnvironmentName, PortName, ReleaseId, ServiceName},
};
use swell_wire::desired::{DesiredRelease, DesiredService};

/// Number of activated releases that stay on disk. A rollback to one of them needs no download.
pub(crate) const RELEASES_KEPT: usize = 3;

/// The record of one deployment on this target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Journal {
    /// The highest number assigned so far as an instance id or a run number.
    pub last_number: u64,
    /// The instances that are running, should be running, or are leaving.
    pub instances: Vec<Instance>,
    /// The release of the most recent switch.
    pub active: Option<Active>,
    /// The artifacts of the activated releases, newest first and without duplicates.
    pub activated: Vec<Digest>,
    /// The layers of the activated releases, newest first and without duplicates.
    pub activated_layers: Vec<BTreeSet<String>>,
    /// The failures of the desired release, if any.
    pub attempt: Option<Attempt>,
    /// The rollout step that was followed last. `attempt` belongs to this step.
    #[serde(default)]
    pub assigned_by: Option<AssignedBy>,
    /// The number of the last user-requested restart that this target began.
    pub restart: Option<u64>,
}

/// The release of the most recent switch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Active {
    pub release: ReleaseId,
    pub environment: EnvironmentName,
    pub artifact: Digest,
    pub services: BTreeSet<ServiceName>,
}

/// The outcome of the attempts to run one release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub release: ReleaseId,
    pub environment: EnvironmentName,
    pub artifact: Digest,
    /// Failed attempts in a row.
    pub failures: u32,
    /// The run that `failure` belongs to. `None` if no process was started.
    pub run: Option<u64>,
    /// The runs whose failures were reported, at most one for each instance.
    #[serde(default)]
    pub reported_runs: BTreeSet<u64>,
    /// Whether the release counts as failed. If not, `failure` only describes the latest problem.
    pub failed: bool,
    pub failure: TargetFailure,
}

/// One instance of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Instance {
    /// The instance's id, which stays the same across restarts.
    pub id: u64,
    /// The number of the current process, which changes with each start.
    pub run: u64,
    pub service: ServiceName,
    pub release: ReleaseId,
    pub environment: EnvironmentName,
    pub artifact: Digest,
    pub settings: DesiredService,
    /// The port numbers that were chosen for this instance from those available to its service.
    pub ports: BTreeMap<PortName, u16>,
    pub role: Role,
    /// The confirmation that the instance waits for. Meaningful only while it is leaving.
    pub departure: Departure,
    /// Whether the instance was ever reported as serving. If so, its departure must be confirmed,
    /// and it drains before it stops.
    pub served: bool,
    /// Number of times that the instance was restarted.
    pub restarts: u32,
    /// Whether the instance must be replaced as if it belonged to another release. This is set when
    /// a restart is requested, or when the instance is taken back and its secrets have changed.
    pub is_outdated: bool,
    /// Whether a process was ever started for the instance.
    #[serde(default)]
    pub has_run: bool,
}

/// The role of an instance in its deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    /// Belongs to the desired release and waits for the switch.
    New,
    /// Was added to the active release, and becomes current by itself once it is proven.
    Joining,
    /// Belongs to the active release.
    Current,
    /// Belongs to an earlier release, and keeps running beside the current instance.
    Warm,
    /// Drains, stops and is forgotten.
    Leaving,
}

/// The confirmation that a leaving instance needs before it may drain. It is recorded so that a
/// restarted agent waits for it again, because servers only confirm reports of the agent's current
/// incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Departure {
    /// No confirmation is needed, because the instance was never reported as serving.
    Immediate,
    /// A report that shows the instance leaving must be applied to the replicated state.
    Acknowledged,
    /// Every connected gateway must have applied routes that reflect the departure.
    Routed,
    /// The departure is confirmed, and the instance drains.
    Confirmed,
}

/// Whether a record refers to `desired`. The artifact is compared because release numbers can be
/// reused after the cluster is restored from a backup. The environment is compared because settings
/// differ between environments.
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
    /// Describes a command that no journal records, such as a task, so that it is launched and
    /// confined like `service`.
    pub fn unrecorded(
        release: &DesiredRelease,
        service: &ServiceName,
        settings: &DesiredService,
        run: u64,
    ) -> Self {
        Self {
            id: 0,
            run,
            service: service.clone(),
            release: release.release.clone(),
            environment: release.environment.clone(),
            artifact: release.artifact,
            settings: settings.clone(),
            ports: BTreeMap::new(),
            role: Role::New,
            departure: Departure::Confirmed,
            served: false,
            restarts: 0,
            is_outdated: false,
            has_run: false,
        }
    }

    /// The number under which the program knows its port `name`. In a private network, this can
    /// differ from the target's port.
    pub fn listening_port(&self, name: &PortName) -> Option<u16> {
        let service = &self.settings.settings;
        match service.ports.get(name) {
            Some(Port::Fixed(number)) if service.is_private() => Some(*number),
            _ => self.ports.get(name).copied(),
        }
    }

    /// Whether this represents the command of a task, which no journal records.
    pub fn is_task(&self) -> bool {
        self.id == 0
    }

    /// Whether the instance has had data directories. One that never started may have none yet.
    pub fn has_data(&self) -> bool {
        !self.settings.settings.data.is_empty() && (self.has_run || self.served)
    }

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

    /// Whether the instance was current before and now runs beside its successor. It is either
    /// warm, or was taken back and waits for the switch. Gateways may send it all of the traffic.
    pub fn is_kept(&self) -> bool {
        matches!(self.role, Role::Warm | Role::New) && self.served && self.starts_beside()
    }

    /// Whether the instance leaves when any instance of its release fails before the switch. That
    /// is the case if it takes no traffic and its predecessor still runs.
    pub fn leaves_on_failure(&self) -> bool {
        self.role == Role::New && self.starts_beside() && !self.served
    }

    fn starts_beside(&self) -> bool {
        self.settings.settings.start == Start::Beside
    }

    /// The name of the instance's current process, unique within its deployment on this target.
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

    /// The layers that the instances use, or that a rollback may need.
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
            has_run: false,
        });
        self.last_number
    }

    /// Records `by` as the rollout step to follow. Forgets the recorded attempt if it was for a
    /// release other than `desired`, or for an earlier step.
    pub fn follow(&mut self, desired: Option<&DesiredRelease>, by: Option<AssignedBy>) {
        let is_new_attempt = by.is_some_and(|by| by.is_new_attempt(self.assigned_by));
        self.attempt.take_if(|attempt| {
            is_new_attempt || !desired.is_some_and(|release| attempt.is_of(release))
        });
        self.assigned_by = by;

        // The next start of an instance follows the newest binding of its data.
        for instance in &mut self.instances {
            let service = desired.and_then(|release| release.services.get(&instance.service));
            if let Some(data) = service.and_then(|service| service.data.as_ref()) {
                instance.settings.data = Some(data.clone());
            }
        }
    }

    /// Begins the restart `number`, and marks all instances as outdated.
    pub fn begin_restart(&mut self, number: u64) {
        self.restart = Some(number);
        self.attempt = None;
        for instance in &mut self.instances {
            instance.is_outdated = true;
        }
    }

    /// Gives an instance a new run number and counts the restart.
    pub fn rerun(&mut self, id: u64) {
        self.last_number += 1;
        let number = self.last_number;
        if let Some(instance) = self.instance_mut(id) {
            instance.run = number;
            instance.restarts = instance.restarts.saturating_add(1);
        }
    }

    /// Records a failure of the desired release. The uploaded output of an earlier failure is kept
    /// until new output replaces it.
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

    /// Marks an instance as leaving. It may drain once `departure` is confirmed. An instance that
    /// is already leaving keeps its existing `departure`.
    pub fn leave(&mut self, id: u64, departure: Departure) {
        if let Some(instance) = self.instance_mut(id)
            && instance.role != Role::Leaving
        {
            instance.role = Role::Leaving;
            instance.departure = departure;
        }
    }

    /// Sets the role of an instance. Use [`Self::leave`] to make it leave.
    pub fn set_role(&mut self, id: u64, role: Role) {
        if let Some(instance) = self.instance_mut(id) {
            instance.role = role;
        }
    }

    /// Makes one instance of the active release current.
    pub fn admit(&mut self, id: u64) {
        let Some(instance) = self.instances.iter_mut().find(|one| one.id == id) else { return };
        instance.role = Role::Current;
        instance.served = true;
        if let Some(active) = &mut self.active {
            active.services.insert(instance.service.clone());
        }
    }

    /// Lets an instance leave without a successor. With its last instance, a service is no longer
    /// part of the active release on this target.
    pub fn dismiss(&mut self, id: u64, departure: Departure) {
        self.leave(id, departure);
        let Some(service) = self.instance(id).map(|one| one.service.clone()) else { return };
        let stays = |other: &Instance| other.service == service && other.role != Role::Leaving;
        if let Some(active) = &mut self.active
            && !self.instances.iter().any(stays)
        {
            active.services.remove(&service);
        }
    }

    /// Makes a kept instance current again, with the others that were kept with it. The current
    /// instances of other releases leave, after the confirmation that `departure_of` returns.
    pub fn reinstate(&mut self, id: u64, departure_of: impl Fn(&Instance) -> Departure) {
        let Some(kept) = self.instance(id).cloned() else { return };
        let current = self
            .instances
            .iter()
            .filter(|other| other.role == Role::Current && other.service == kept.service)
            .filter(|other| other.release != kept.release);
        let leaving: Vec<_> = current.map(|other| (other.id, departure_of(other))).collect();
        for (id, departure) in leaving {
            self.leave(id, departure);
        }
        for other in self.instances.iter_mut().filter(|other| other.is_kept()) {
            if other.service == kept.service && other.release == kept.release {
                other.role = Role::Current;
            }
        }
    }

    /// Makes the instances of `release` current. The instances that `release` keeps beside it
    /// become warm. All others leave, after the confirmation that `departure_of` returns.
    pub fn switch(
        &mut self,
        release: &DesiredRelease,
        departure_of: impl Fn(&Instance) -> Departure,
    ) {
        for id in self.staying() {
            let Some(instance) = self.instance_mut(id) else { continue };
            // A service of the same release may have moved to another target.
            if instance.is_of(release) && release.services.contains_key(&instance.service) {
                instance.role = Role::Current;
                instance.served = true;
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
