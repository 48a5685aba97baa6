//! The instances of one deployment on a simulated target: how they start, stay warm and drain.
//!
//! This is a model of `agent::decide`, with one simplification: all instances that a release lacks
//! start in the same step, and are then healthy at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use swell_pipeline_file::Start;
use swell_records::fleet::{
    free_port,
    observation::{
        AssignedBy, InstanceObserved, InstanceState, InstanceWarning, Progress, Report,
        TargetFailure,
    },
};
use swell_records::rollout::switch::{SwitchStage, SwitchStep};
use swell_rules::testing::info;
use swell_values::ids::{DeploymentId, PortName, ReleaseId, ServiceName};
use swell_wire::desired::{DesiredRelease, DesiredService};

use super::{PortState, disk::Directory};
use crate::random::Random;

/// The surroundings of a workload for one step.
pub(super) struct Host<'h> {
    /// Whether an instance that is started fails.
    pub unlucky: bool,
    /// Whether a failed instance is started again.
    pub recovers: bool,
    pub faults: bool,
    /// Whether a fault may leave an instance running without answering.
    pub hangs: bool,
    /// The log index of the desired state that the agent follows.
    pub follows: u64,
    /// Ports of other deployments' instances.
    pub taken: BTreeSet<u16>,
    pub ports: &'h mut BTreeMap<u16, PortState>,
    pub directory: &'h mut Directory,
    pub random: &'h mut Random,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Current,
    /// Kept running beside the current one.
    Warm,
    Leaving,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Process {
    Up,
    /// The process has died, and the agent starts it again.
    Down,
    /// The process runs without answering, until a round of healing stops it.
    Hung,
}

#[derive(Debug, Clone)]
pub struct Instance {
    pub service: ServiceName,
    pub release: ReleaseId,
    pub port: Option<(PortName, u16)>,
    pub has_data: bool,
    /// Whether it has written a database file outside its data.
    pub has_stray_file: bool,
    /// The log index of the desired state by which it was started.
    pub started_by: u64,
    role: Role,
    process: Process,
    /// Whether a restart has asked for its replacement.
    is_outdated: bool,
    /// Sequence number of the first message of this incarnation that reports the instance as
    /// draining.
    shown_leaving: Option<u64>,
    /// Whether all gateways have applied routes without this instance.
    is_confirmed: bool,
}

impl Instance {
    pub fn is_up(&self) -> bool {
        self.process == Process::Up
    }

    pub fn serves(&self) -> bool {
        self.role == Role::Current && self.is_up()
    }

    pub fn is_leaving(&self) -> bool {
        self.role == Role::Leaving
    }

    pub fn is_being_replaced(&self) -> bool {
        self.is_leaving() || self.is_outdated
    }

    pub fn listens_on(&self, number: u16) -> bool {
        self.port.as_ref().is_some_and(|(_, port)| *port == number)
    }

    /// Whether it counts as an instance of `desired`.
    fn is_of(&self, desired: &DesiredRelease) -> bool {
        self.release == desired.release
            && !self.is_outdated
            && desired.services.contains_key(&self.service)
    }

    fn set(&mut self, process: Process, ports: &mut BTreeMap<u16, PortState>) {
        self.process = process;
        if let Some((_, port)) = self.port {
            ports.insert(port, if self.is_up() { PortState::Answers } else { PortState::Died });
        }
    }

    fn observed(&self, deployment: &DeploymentId) -> InstanceObserved {
        let stray_file = InstanceWarning::DisposableDatabase("rows.db".into());
        InstanceObserved {
            service: self.service.clone(),
            release: self.release.clone(),
            environment: deployment.environment.clone(),
            ports: self.port.iter().cloned().collect(),
            state: match (self.role, self.is_up()) {
                (Role::Leaving, _) => InstanceState::Draining,
                (Role::Current, true) => InstanceState::Serving,
                (Role::Warm, true) => InstanceState::Warm,
                (Role::Current | Role::Warm, false) => InstanceState::Unhealthy,
            },
            restarts: 0,
            has_data: self.has_data,
            fails_probe: !self.is_up(),
            is_stalled: false,
            warnings: if self.has_stray_file { vec![stray_file] } else { Vec::new() },
        }
    }
}

/// The instances that a workload lacks.
#[derive(Default)]
struct Missing {
    /// Positions of warm or draining instances that can be taken back.
    returning: Vec<usize>,
    /// One entry for each instance that has to be started.
    new: Vec<ServiceName>,
}

/// The release and the instances of one deployment on a target.
#[derive(Debug, Clone)]
pub struct Workload {
    desired: Option<Rc<DesiredRelease>>,
    /// The step of a rollout or restart that assigned the release.
    assigned_by: Option<AssignedBy>,
    pub progress: Progress,
    pub instances: Vec<Instance>,
    /// The release that the target last switched to, unless it has begun to take it apart.
    switched_to: Option<ReleaseId>,
    /// The services that the target had at its last switch.
    active_services: Option<BTreeSet<ServiceName>>,
    /// The service that may not start, because its data directory is not as it should be.
    pub refused: Option<ServiceName>,
    /// Whether a start that has failed may succeed at the next try.
    may_recover: bool,
    /// Whether something changed that no message has reported yet.
    pub is_unsaid: bool,
    /// The last report, with the sequence number of its message.
    said: Option<(u64, Report)>,
    /// Whether all gateways have applied routes that reflect the last report.
    pub(super) is_routed: bool,
}

impl Workload {
    pub(super) fn new() -> Self {
        Self {
            desired: None,
            assigned_by: None,
            progress: Progress::Stopped,
            instances: Vec::new(),
            switched_to: None,
            active_services: None,
            refused: None,
            may_recover: false,
            is_unsaid: false,
            said: None,
            is_routed: false,
        }
    }

    /// The release that the agent was told to run.
    pub fn assigned(&self) -> Option<&ReleaseId> {
        self.desired.as_ref().map(|desired| &desired.release)
    }

    /// Follows a new desired state.
    pub(super) fn assign(&mut self, desired: Option<&DesiredRelease>, by: Option<AssignedBy>) {
        let is_new_attempt = by.is_some_and(|by| by.is_new_attempt(self.assigned_by));
        self.is_unsaid |= by != self.assigned_by;
        self.assigned_by = by;
        if is_new_attempt && matches!(by, Some(AssignedBy::Restart(_))) {
            self.instances.iter_mut().for_each(|instance| instance.is_outdated = true);
            self.switched_to = None;
        }

        let is_same = self.desired.as_deref().map(counts) == desired.map(counts);
        if self.desired.as_deref() != desired {
            self.is_unsaid |= desired.is_some_and(|it| it.switch.is_some())
                || self.desired.as_ref().is_some_and(|it| it.switch.is_some());
            self.desired = desired.cloned().map(Rc::new);
        }
        if !is_same || is_new_attempt {
            self.is_unsaid = true;
            self.refused = None;
            self.begin();
        }
    }

    /// Lets a serving instance write a database file outside its data.
    pub fn write_stray_file(&mut self) {
        if let Some(instance) = self.instances.iter_mut().find(|instance| instance.serves()) {
            instance.has_stray_file = true;
            self.is_unsaid = true;
        }
    }

    /// Stops the instances that hang, so that they are started again. Returns whether any did.
    pub fn heal(&mut self) -> bool {
        let mut has_healed = false;
        for hung in self.instances.iter_mut().filter(|one| one.process == Process::Hung) {
            hung.process = Process::Down;
            has_healed = true;
        }
        has_healed
    }

    fn begin(&mut self) {
        let Some(desired) = self.desired.clone() else {
            self.dismiss_all(|instance| !instance.is_leaving());
            self.switched_to = None;
            self.progress =
                if self.instances.is_empty() { Progress::Stopped } else { Progress::Stopping };
            return;
        };

        self.dismiss_surplus(&desired);
        let missing = self.missing(&desired);
        if !self.is_switched_to(&desired) {
            self.progress = Progress::Fetching;
        } else if missing.new.is_empty() && missing.returning.is_empty() {
            self.switch(&desired);
        } else {
            self.progress = Progress::Starting;
        }
    }

    /// Takes one step toward the desired release.
    pub(super) fn work(&mut self, host: &mut Host<'_>) {
        self.is_unsaid |= self.may_recover != host.recovers;
        self.may_recover = host.recovers;
        self.depart(host);
        self.tend_warm(host);
        let Some(desired) = self.desired.clone() else {
            if self.instances.is_empty() {
                self.active_services = None;
                self.to(Progress::Stopped);
            }
            return;
        };

        match self.progress {
            Progress::Fetching if self.can_return(&desired) => self.start(&desired, host),
            Progress::Fetching => {
                self.make_room(&desired);
                if host.random.chance(70) {
                    self.to(Progress::Starting);
                }
            }
            Progress::Starting if self.is_switched_to(&desired) && host.random.chance(60) => {}
            Progress::Starting => self.start(&desired, host),
            Progress::Healthy if host.faults && host.random.chance(2) => self.break_one(host),
            Progress::Unhealthy if host.random.chance(40) => self.start(&desired, host),
            // A real agent keeps trying to open a missing directory, which would never end.
            Progress::Failed if self.refused.is_some() && !host.faults => {}
            Progress::Failed if host.recovers && host.random.chance(30) => {
                self.to(Progress::Starting);
            }
            _ => {}
        }
    }

    fn break_one(&mut self, host: &mut Host<'_>) {
        let Some(current) = self.instances.iter_mut().find(|instance| instance.serves()) else {
            return;
        };
        // Only a probe shows that a process hangs.
        if host.hangs && current.port.is_some() && host.random.chance(60) {
            current.set(Process::Hung, host.ports);
            return self.to(Progress::Unhealthy);
        }
        current.set(Process::Down, host.ports);
        // The instance was killed from outside, which says nothing about its release.
        self.to(if host.random.chance(50) { Progress::Starting } else { Progress::Unhealthy });
    }

    /// Starts what `desired` lacks, and switches to it. Does nothing while an old instance is in
    /// the way, or no port is free.
    fn start(&mut self, desired: &DesiredRelease, host: &mut Host<'_>) {
        self.resume(desired, host);
        if self.make_room(desired) {
            return;
        }

        let missing = self.missing(desired);
        let mut started = Vec::new();
        for service in &missing.new {
            let Some(instance) = self.new_instance(desired, service, &started, host) else {
                return self.give_up_warm(service);
            };
            started.push(instance);
        }
        let mut ports = started.iter().filter_map(|instance| instance.port.as_ref());
        let has_conflict = ports.any(|(_, port)| host.taken.contains(port));
        if !self.open_data(desired, &started, host)
            || !started.is_empty() && host.unlucky
            || has_conflict
        {
            let is_switched = self.is_switched_to(desired);
            return self.to(if is_switched { Progress::Unhealthy } else { Progress::Failed });
        }

        for place in missing.returning {
            self.instances[place].role = Role::Current;
            self.is_unsaid = true;
        }
        for mut instance in started {
            instance.set(Process::Up, host.ports);
            self.instances.push(instance);
            self.is_unsaid = true;
        }
        self.switch(desired);
    }

    /// Frees a port of `service` by draining its warm instances, unless one is about to be free.
    fn give_up_warm(&mut self, service: &ServiceName) {
        if !self.instances.iter().any(|one| one.service == *service && one.is_leaving()) {
            self.dismiss_all(|one| one.service == *service && one.role == Role::Warm);
        }
    }

    /// Opens the data directory for those of the `started` instances that have data. Returns
    /// whether they may run.
    fn open_data(
        &mut self,
        desired: &DesiredRelease,
        started: &[Instance],
        host: &mut Host<'_>,
    ) -> bool {
        self.refused = None;
        for Instance { service, .. } in started.iter().filter(|instance| instance.has_data) {
            let binding = desired.services[service].data.clone().unwrap_or_default();
            if !host.directory.open(&binding) {
                self.refused = Some(service.clone());
            }
        }
        self.refused.is_none()
    }

    /// Makes `desired` the active release. Instances of other releases stay warm or drain.
    fn switch(&mut self, desired: &DesiredRelease) {
        for place in 0..self.instances.len() {
            let instance = &self.instances[place];
            if instance.role != Role::Current || instance.is_of(desired) {
                continue;
            }
            if self.keeps_warm(instance) {
                self.instances[place].role = Role::Warm;
            } else {
                self.dismiss(place);
            }
        }

        self.switched_to = Some(desired.release.clone());
        self.active_services = Some(desired.services.keys().cloned().collect());
        let mut current = self.instances.iter().filter(|instance| instance.role == Role::Current);
        let are_up = current.all(Instance::is_up);
        self.to(if are_up { Progress::Healthy } else { Progress::Unhealthy });
    }

    /// Starts the current instances of `desired` again that have died.
    fn resume(&mut self, desired: &DesiredRelease, host: &mut Host<'_>) {
        for instance in &mut self.instances {
            let is_own = instance.role == Role::Current && instance.is_of(desired);
            if is_own && instance.process == Process::Down {
                instance.set(Process::Up, host.ports);
                self.is_unsaid = true;
            }
        }
    }

    fn is_switched_to(&self, desired: &DesiredRelease) -> bool {
        self.switched_to.as_ref() == Some(&desired.release)
    }

    fn missing(&self, desired: &DesiredRelease) -> Missing {
        let mut missing = Missing::default();
        for (name, service) in &desired.services {
            let own = || {
                let all = self.instances.iter().enumerate();
                all.filter(|(_, instance)| instance.service == *name && instance.is_of(desired))
            };
            let current = own().filter(|(_, instance)| instance.role == Role::Current).count();
            let mut reusable = own().filter(|(_, instance)| {
                instance.role != Role::Current && instance.is_up() && !instance.is_confirmed
            });
            for _ in current..service.count as usize {
                match reusable.next() {
                    Some((place, _)) => missing.returning.push(place),
                    None => missing.new.push(name.clone()),
                }
            }
        }
        missing
    }

    /// Whether warm or draining instances can be taken back for all that `desired` lacks.
    fn can_return(&self, desired: &DesiredRelease) -> bool {
        let missing = self.missing(desired);
        missing.new.is_empty() && !missing.returning.is_empty()
    }

    /// Drains the instances that must end before a new one starts in place. Returns whether any of
    /// them still runs.
    fn make_room(&mut self, desired: &DesiredRelease) -> bool {
        let mut in_place = self.missing(desired).new;
        in_place.retain(|name| desired.services[name].settings.start == Start::InPlace);
        let is_in_the_way = |instance: &Instance| {
            in_place.contains(&instance.service)
                && (instance.is_leaving() || !instance.is_of(desired))
        };

        let ends_active = |instance: &Instance| instance.role == Role::Current;
        if self.instances.iter().filter(|one| is_in_the_way(one)).any(ends_active) {
            self.switched_to = None;
        }
        self.dismiss_all(|instance| !instance.is_leaving() && is_in_the_way(instance));
        self.instances.iter().any(is_in_the_way)
    }

    /// A new instance of `service`. `None` while no port is free, as when two instances drain.
    fn new_instance(
        &self,
        desired: &DesiredRelease,
        service: &ServiceName,
        started: &[Instance],
        host: &Host<'_>,
    ) -> Option<Instance> {
        let settings = &desired.services[service];
        let mut port = None;
        let traffic =
            settings.settings.traffic_port().and_then(|it| settings.ports.get_key_value(it));
        if let Some((name, numbers)) = traffic.or(settings.ports.first_key_value()) {
            let siblings = self.instances.iter().chain(started);
            let number = choose_port(service, settings, numbers, siblings, &host.taken)?;
            port = Some((name.clone(), number));
        }

        Some(Instance {
            service: service.clone(),
            release: desired.release.clone(),
            port,
            has_data: !settings.settings.data.is_empty(),
            has_stray_file: false,
            started_by: host.follows,
            role: Role::Current,
            process: Process::Down,
            is_outdated: false,
            shown_leaving: None,
            is_confirmed: false,
        })
    }

    /// Drains the instances of which the desired release asks for fewer.
    fn dismiss_surplus(&mut self, desired: &DesiredRelease) {
        let mut counted: BTreeMap<ServiceName, u32> = BTreeMap::new();
        for place in 0..self.instances.len() {
            let instance = &self.instances[place];
            let is_own = instance.release == desired.release && !instance.is_outdated;
            if instance.role != Role::Current || !is_own {
                continue;
            }
            let count = counted.entry(instance.service.clone()).or_default();
            *count += 1;
            if *count > desired.services.get(&instance.service).map_or(0, |wanted| wanted.count) {
                self.dismiss(place);
            }
        }
    }

    fn dismiss_all(&mut self, is_due: impl Fn(&Instance) -> bool) {
        for place in 0..self.instances.len() {
            if is_due(&self.instances[place]) {
                self.dismiss(place);
            }
        }
    }

    fn dismiss(&mut self, place: usize) {
        let leaving = &mut self.instances[place];
        leaving.role = Role::Leaving;
        leaving.shown_leaving = None;
        leaving.is_confirmed = false;
        self.is_unsaid = true;
    }

    fn keeps_warm(&self, instance: &Instance) -> bool {
        let beside = self.desired.as_ref().and_then(|desired| desired.beside.as_ref());
        beside.is_some_and(|beside| {
            beside.release == instance.release && beside.services.contains(&instance.service)
        })
    }

    /// Whether a warm instance runs the assigned release, and so is about to become current.
    pub fn takes_warm_back(&self) -> bool {
        self.instances.iter().any(|instance| self.is_taken_back(instance))
    }

    fn is_taken_back(&self, instance: &Instance) -> bool {
        matches!(self.progress, Progress::Fetching | Progress::Starting)
            && instance.role == Role::Warm
            && instance.is_up()
            && self.desired.as_ref().is_some_and(|desired| instance.is_of(desired))
    }

    /// Drains the warm instances once they are no longer needed. Until then, they may die and be
    /// restarted.
    fn tend_warm(&mut self, host: &mut Host<'_>) {
        for place in 0..self.instances.len() {
            let instance = &self.instances[place];
            if instance.role != Role::Warm || self.is_taken_back(instance) {
                continue;
            }
            if !self.keeps_warm(instance) {
                self.dismiss(place);
                continue;
            }

            let warm = &mut self.instances[place];
            if warm.is_up() && host.faults && host.random.chance(3) {
                warm.set(Process::Down, host.ports);
                self.is_unsaid = true;
            } else if warm.process == Process::Down && host.random.chance(40) {
                warm.set(Process::Up, host.ports);
                self.is_unsaid = true;
            }
        }
    }

    /// Stops the instances to which gateways no longer route.
    fn depart(&mut self, host: &mut Host<'_>) {
        let may_stop = |instance: &Instance| instance.is_leaving() && instance.is_confirmed;
        // During a switch, an agent looks for idle instances ten times a second.
        let is_quick = !host.faults && self.desired.as_ref().is_some_and(|it| it.switch.is_some());
        if !self.instances.iter().any(may_stop) || !is_quick && host.random.chance(50) {
            return;
        }
        for gone in self.instances.extract_if(.., |instance| may_stop(instance)) {
            host.ports.extend(gone.port.map(|(_, port)| (port, PortState::Stopped)));
        }
        self.is_unsaid = true;
    }

    fn to(&mut self, progress: Progress) {
        self.is_unsaid |= self.progress != progress;
        self.progress = progress;
    }

    /// Whether each service has a serving instance, of any release.
    fn is_serving(&self) -> bool {
        let Some(desired) = &self.desired else { return false };
        let serves = |service: &ServiceName| {
            self.instances.iter().any(|one| one.service == *service && one.serves())
        };
        match &self.active_services {
            Some(services) => services.iter().all(serves),
            None => desired.services.keys().all(serves),
        }
    }

    /// Whether the workload has steps left that only take time.
    pub(super) fn is_busy(&self) -> bool {
        let is_due = |instance: &Instance| {
            let is_own = self.desired.as_ref().is_some_and(|desired| instance.is_of(desired));
            let is_restarted =
                instance.role == Role::Warm || is_own && self.progress != Progress::Failed;
            instance.is_leaving() || instance.process == Process::Down && is_restarted
        };
        let retries = self.progress.is_failing() && self.may_recover && self.refused.is_none();
        matches!(self.progress, Progress::Fetching | Progress::Starting)
            || retries && self.instances.iter().all(|one| one.process != Process::Hung)
            || self.instances.iter().any(is_due)
    }

    /// Whether the workload runs what it is assigned, and nothing else except what should stay
    /// warm.
    pub fn has_converged(&self) -> bool {
        let Some(desired) = &self.desired else { return self.instances.is_empty() };
        let is_wanted = |instance: &Instance| {
            instance.serves() && instance.is_of(desired)
                || instance.role == Role::Warm && self.keeps_warm(instance)
        };
        self.progress == Progress::Healthy && self.instances.iter().all(is_wanted)
    }

    /// The report on the workload's current state.
    pub fn report(&self, deployment: &DeploymentId) -> Report {
        // A failure that names no service is the machine's.
        let first = self.desired.as_ref().and_then(|desired| desired.services.keys().next());
        let is_of_machine = self.may_recover || self.refused.is_some();
        let failure = TargetFailure {
            service: if is_of_machine { None } else { first.cloned() },
            missing_data: self.refused.clone(),
            reason: "exit 3".into(),
            hint: String::new(),
            exit: None,
            probe: None,
            output: String::new(),
            output_blob: None,
        };

        Report {
            pipeline: deployment.pipeline.clone(),
            environment: deployment.environment.clone(),
            release: self.assigned().cloned(),
            assigned_by: self.assigned_by,
            progress: self.progress,
            serving: self.is_serving(),
            instances: self.instances.iter().map(|one| one.observed(deployment)).collect(),
            failure: self.progress.is_failing().then_some(failure),
            switch: self.completed_step(),
        }
    }

    /// The stage of a switch, once the instances that it stops are gone.
    fn completed_step(&self) -> Option<SwitchStep> {
        let step = self.desired.as_ref()?.switch.as_ref()?.step;
        let may_run = |instance: &Instance| match step.stage {
            SwitchStage::Fetch => true,
            SwitchStage::StopWorkers => instance.port.is_some(),
            SwitchStage::Hold => false,
        };
        self.instances.iter().all(may_run).then_some(step)
    }

    /// The report for the message `sequence`. `None` if the last one is still true.
    pub(super) fn next_report(&mut self, id: &DeploymentId, sequence: u64) -> Option<Report> {
        if !std::mem::take(&mut self.is_unsaid) {
            return None;
        }
        let report = self.report(id);
        if self.said.as_ref().is_some_and(|(_, said)| *said == report) {
            return None;
        }

        self.said = Some((sequence, report.clone()));
        self.is_routed = false;
        for leaving in self.instances.iter_mut().filter(|instance| instance.is_leaving()) {
            leaving.shown_leaving.get_or_insert(sequence);
        }
        Some(report)
    }

    /// Repeats the last report, even if nothing changed.
    pub fn repeat(&mut self) {
        self.is_unsaid = true;
        self.said = None;
    }

    /// Forgets which messages have reported what, as a new process of the agent does.
    pub(super) fn forget_messages(&mut self) {
        self.repeat();
        for instance in &mut self.instances {
            instance.shown_leaving = None;
        }
    }

    /// Handles `Routed`: all gateways have applied routes that reflect the message `sequence`.
    pub(super) fn routed(&mut self, sequence: u64) {
        self.is_routed |= self.said.as_ref().is_some_and(|(said_in, _)| *said_in <= sequence);
        for leaving in self.instances.iter_mut().filter(|instance| instance.is_leaving()) {
            leaving.is_confirmed |= leaving.shown_leaving.is_some_and(|shown| shown <= sequence);
        }
    }

    /// Lets instances stop without waiting for gateways. This deliberately breaks invariant 12.
    pub fn confirm_all(&mut self) {
        for instance in &mut self.instances {
            instance.is_confirmed |= instance.is_leaving();
        }
    }
}

/// The parts of an assignment whose change makes the agent start or stop instances: the release,
/// and the count and the binding of each service.
fn counts(desired: &DesiredRelease) -> impl PartialEq {
    let services = desired.services.iter().map(|(name, service)| {
        (name, service.count, service.data.as_ref().map(|data| data.binding))
    });
    (&desired.release, Vec::from_iter(services))
}

/// A port for a further instance of `service`. Each instance has room for one predecessor.
fn choose_port<'i>(
    service: &ServiceName,
    settings: &DesiredService,
    numbers: &[u16],
    siblings: impl Iterator<Item = &'i Instance>,
    taken: &BTreeSet<u16>,
) -> Option<u16> {
    let mut others = taken.clone();
    let mut own = BTreeSet::new();
    let mut releases = BTreeSet::new();
    for instance in siblings {
        let Some((_, port)) = instance.port else { continue };
        // Further instances of one release take spare ports, and so leave the leased pair alone.
        let holds_a_lease = instance.service == *service
            && (settings.count == 1 && releases.insert((&instance.release, instance.role as u8)));
        if holds_a_lease {
            own.insert(port);
        } else {
            others.insert(port);
        }
    }
    free_port(numbers, &own, &others, info(0).ports)
}
