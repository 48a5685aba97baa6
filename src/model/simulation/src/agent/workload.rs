//! The instances of one deployment on a simulated target: how they start, stay warm and drain.

use std::collections::BTreeMap;

use swell_records::fleet::{
    free_port,
    observation::{InstanceObserved, InstanceState, Progress, Report, TargetFailure},
};
use swell_rules::testing::info;
use swell_values::{
    ids::{DeploymentId, ReleaseId},
    testing::name,
};

use super::{Instance, Luck, PortState, Role, Workload};
use crate::random::Random;

impl Workload {
    /// The release of the instance that serves.
    pub fn serves(&self) -> Option<&ReleaseId> {
        let current =
            self.instances.iter().find(|instance| instance.role == Role::Current && instance.is_up);
        current.map(|instance| &instance.release)
    }

    /// Repeats the last report, even if nothing changed.
    pub(super) fn repeat(&mut self) {
        self.is_unsaid = true;
        self.said = None;
    }

    fn is_settled(&self) -> bool {
        self.instances.iter().all(|instance| {
            instance.role == Role::Current || instance.role == Role::Warm && self.keeps(instance)
        })
    }

    fn position(&self, role: Role) -> Option<usize> {
        self.instances.iter().position(|instance| instance.role == role)
    }

    fn to(&mut self, progress: Progress) {
        self.is_unsaid |= self.progress != progress;
        self.progress = progress;
    }

    /// Starts to follow a new assignment.
    pub(super) fn begin(&mut self) {
        match self.assigned.clone() {
            None => {
                self.leave();
                self.progress =
                    if self.instances.is_empty() { Progress::Stopped } else { Progress::Stopping };
            }
            Some(release) => {
                self.progress = match self.has_current(&release) {
                    true if self.serves().is_some() => Progress::Healthy,
                    true => Progress::Unhealthy,
                    false => Progress::Fetching,
                };
            }
        }
    }

    fn leave(&mut self) {
        if let Some(current) = self.position(Role::Current) {
            self.dismiss(current);
        }
    }

    fn dismiss(&mut self, place: usize) {
        let leaving = &mut self.instances[place];
        leaving.role = Role::Leaving;
        leaving.shown_leaving = None;
        leaving.is_confirmed = false;
        self.is_unsaid = true;
    }

    fn keeps(&self, instance: &Instance) -> bool {
        self.beside.as_ref().is_some_and(|beside| instance.release == *beside)
    }

    /// Makes room for a new current instance. The old instance stays warm if its release is to be
    /// kept, and drains otherwise.
    fn step_aside(&mut self) {
        match self.position(Role::Current).filter(|current| self.keeps(&self.instances[*current])) {
            Some(current) => self.instances[current].role = Role::Warm,
            None => self.leave(),
        }
    }

    /// Whether the warm instance runs the assigned release, and so becomes current with the next
    /// step.
    pub fn takes_warm_back(&self) -> bool {
        let warm =
            self.position(Role::Warm).map(|warm| &self.instances[warm]).zip(self.assigned.as_ref());
        self.progress == Progress::Fetching
            && warm.is_some_and(|(warm, release)| warm.is_up && warm.release == *release)
    }

    /// Drains the warm instance once it is no longer needed. Until then, the instance may die and
    /// be restarted.
    fn tend_warm(
        &mut self,
        luck: &Luck,
        random: &mut Random,
        ports: &mut BTreeMap<u16, PortState>,
    ) {
        if self.takes_warm_back() {
            return;
        }
        let Some(place) = self.position(Role::Warm) else {
            return;
        };
        if !self.keeps(&self.instances[place]) {
            return self.dismiss(place);
        }
        let warm = &mut self.instances[place];
        let changes = if warm.is_up { luck.faults && random.chance(3) } else { random.chance(40) };
        if changes {
            warm.is_up = !warm.is_up;
            ports.insert(warm.port, if warm.is_up { PortState::Answers } else { PortState::Died });
            self.is_unsaid = true;
        }
    }

    fn remove(&mut self, place: usize, ports: &mut BTreeMap<u16, PortState>) {
        let gone = self.instances.remove(place);
        ports.insert(gone.port, PortState::Stopped);
        self.is_unsaid = true;
    }

    pub(super) fn work(
        &mut self,
        luck: &Luck,
        random: &mut Random,
        ports: &mut BTreeMap<u16, PortState>,
    ) {
        self.depart(random, ports);
        self.tend_warm(luck, random, ports);
        let Some(release) = self.assigned.clone() else {
            if self.instances.is_empty() {
                self.to(Progress::Stopped);
            }
            return;
        };

        match self.progress {
            Progress::Fetching => {
                if self.returns(&release) {
                    return self.to(Progress::Healthy);
                }
                if luck.in_place {
                    self.leave();
                }
                if random.chance(70) {
                    self.to(Progress::Starting);
                }
            }
            Progress::Starting if self.has_current(&release) && random.chance(60) => {}
            Progress::Starting if self.has_current(&release) => self.resume(ports),
            Progress::Starting => self.start(&release, luck, ports),
            Progress::Healthy if luck.faults && random.chance(2) => {
                if let Some(current) = self.position(Role::Current) {
                    self.instances[current].is_up = false;
                    ports.insert(self.instances[current].port, PortState::Died);
                    // The instance was killed from outside, which says nothing about its release.
                    self.to(if random.chance(50) {
                        Progress::Starting
                    } else {
                        Progress::Unhealthy
                    });
                }
            }
            Progress::Unhealthy if random.chance(40) => self.resume(ports),
            Progress::Failed if luck.recovers && random.chance(30) => self.to(Progress::Starting),
            _ => {}
        }
    }

    fn has_current(&self, release: &ReleaseId) -> bool {
        self.position(Role::Current)
            .is_some_and(|current| self.instances[current].release == *release)
    }

    /// Starts the current instance again.
    fn resume(&mut self, ports: &mut BTreeMap<u16, PortState>) {
        if let Some(current) = self.position(Role::Current) {
            self.instances[current].is_up = true;
            ports.insert(self.instances[current].port, PortState::Answers);
            self.to(Progress::Healthy);
        }
    }

    /// Stops an instance to which gateways no longer route.
    fn depart(&mut self, random: &mut Random, ports: &mut BTreeMap<u16, PortState>) {
        let leaves = |instance: &Instance| instance.role == Role::Leaving && instance.is_confirmed;
        if let Some(place) = self.instances.iter().position(leaves)
            && random.chance(50)
        {
            self.remove(place, ports);
        }
    }

    /// Reuses an instance of `release` that is warm or was about to drain. Returns whether there
    /// was one.
    fn returns(&mut self, release: &ReleaseId) -> bool {
        let is_good = |instance: &Instance| {
            instance.role != Role::Current
                && instance.is_up
                && !instance.is_confirmed
                && instance.release == *release
        };
        let Some(place) = self.instances.iter().position(is_good) else { return false };
        self.step_aside();
        self.instances[place].role = Role::Current;
        self.is_unsaid = true;
        true
    }

    fn start(&mut self, release: &ReleaseId, luck: &Luck, ports: &mut BTreeMap<u16, PortState>) {
        if luck.in_place && !self.instances.is_empty() {
            // The new instance waits for the old one to end.
            self.leave();
            return;
        }

        let own = self.instances.iter().map(|instance| instance.port).collect();
        // No port is free while two instances are draining.
        let Some(port) =
            free_port(self.ports.as_slice().as_flattened(), &own, &luck.taken, info(0).ports)
        else {
            return;
        };
        if luck.unlucky || luck.taken.contains(&port) {
            return self.to(Progress::Failed);
        }

        self.step_aside();
        ports.insert(port, PortState::Answers);
        self.instances.push(Instance {
            release: release.clone(),
            port,
            role: Role::Current,
            is_up: true,
            shown_leaving: None,
            is_confirmed: false,
        });
        self.is_unsaid = true;
        self.to(Progress::Healthy);
    }

    /// The report on the workload's current state.
    pub fn report(&self, deployment: &DeploymentId) -> Report {
        let failed = matches!(self.progress, Progress::Failed | Progress::Unhealthy);
        let failure = failed.then(|| TargetFailure {
            service: None,
            missing_data: None,
            reason: "exit 3".into(),
            hint: String::new(),
            exit: None,
            probe: None,
            output: String::new(),
            output_blob: None,
        });

        let instances = self.instances.iter().map(|instance| InstanceObserved {
            service: name("web"),
            release: instance.release.clone(),
            environment: deployment.environment.clone(),
            ports: BTreeMap::from([(name("http"), instance.port)]),
            state: match (instance.role, instance.is_up) {
                (Role::Leaving, _) => InstanceState::Draining,
                (Role::Current, true) => InstanceState::Serving,
                (Role::Warm, true) => InstanceState::Warm,
                (Role::Current | Role::Warm, false) => InstanceState::Unhealthy,
            },
            restarts: 0,
            has_data: false,
            fails_probe: !instance.is_up,
            warnings: Vec::new(),
        });

        Report {
            pipeline: deployment.pipeline.clone(),
            environment: deployment.environment.clone(),
            release: self.assigned.clone(),
            assigned_by: self.assigned_by,
            progress: self.progress,
            serving: self.assigned.is_some() && self.serves().is_some(),
            instances: instances.collect(),
            failure,
        }
    }

    /// Whether the workload runs the assigned release, and no other release except the one that
    /// should stay warm.
    pub fn has_converged(&self) -> bool {
        self.is_settled() && self.serves() == self.assigned.as_ref()
    }
}
