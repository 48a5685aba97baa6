//! One simulated target: what it should run, what its instances do, and which reports a server has
//! not acknowledged. It is a pure state machine, driven by desired states, acknowledgments and
//! time, without sockets or knowledge of other targets.
//!
//! A service's environment variables ([`START_MS`], [`FAIL_PERCENT`], [`STALL_PERCENT`]) control
//! how its instances behave. So a release's pipeline file determines the outcome, which is
//! reproducible on every target for a given seed.
//!
//! As with a real agent, a new instance starts beside the old one. The old one serves until the new
//! one is healthy, and then drains until gateways no longer route to it.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
};

use swell_records::fleet::{
    TargetInfo,
    observation::{
        AssignedBy, InstanceObserved, InstanceState, Progress, Report, ReportsHash, TargetFailure,
    },
};
use swell_values::{
    digest::Digest,
    ids::{AgentId, DeploymentId, EnvironmentName, PortName, ReleaseId, ServiceName, TargetName},
    service::ServiceKey,
};
use swell_wire::{
    desired::{DesiredChange, DesiredRelease, DesiredTarget, StateVersion},
    history::Usage,
    protocol::{AgentHello, PROTOCOL_VERSION},
};

use crate::counters::Notice;

/// Environment variable of a service: how long its instances take until they are healthy, in
/// milliseconds.
pub const START_MS: &str = "SIMULATED_START_MS";

/// Environment variable of a service: the share of targets on which its instances never become
/// healthy, 0 to 100.
pub const FAIL_PERCENT: &str = "SIMULATED_FAIL_PERCENT";

/// Environment variable of a service: the additional share of targets on which its instances
/// neither become healthy nor fail, 0 to 100.
pub const STALL_PERCENT: &str = "SIMULATED_STALL_PERCENT";

/// The longest that a replaced instance drains, in milliseconds, if no server confirms that
/// gateways have stopped routing to it.
const DRAIN_MAX_MS: u64 = 10_000;

/// The bytes of output in a failure report, standing in for what a crashing program prints.
const FAILURE_OUTPUT_BYTES: usize = 1024;

/// A message with reports that was not acknowledged yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The message's sequence number within the agent's incarnation, starting at 1.
    pub sequence: u64,
    pub reports: Vec<Report>,
}

/// A simulated target.
#[derive(Debug)]
pub struct SimulatedTarget {
    info: TargetInfo,
    agent: AgentId,
    seed: u64,
    following: StateVersion,
    desired_hash: Option<Digest>,
    assigned_by: BTreeMap<DeploymentId, AssignedBy>,
    deployments: BTreeMap<DeploymentId, Deployment>,
    /// The deployments with starting or draining instances. This list keeps the cost of a frame
    /// independent of the number of other deployments.
    changing: Vec<DeploymentId>,
    outbox: Vec<DeploymentId>,
    unacknowledged: VecDeque<Message>,
    last_sequence: u64,
    notices: Vec<Notice>,
}

#[derive(Debug, Default)]
struct Deployment {
    wanted: Option<ReleaseId>,
    current: Option<Running>,
    starting: Option<Starting>,
    draining: Option<Draining>,
    failed: bool,
    latest: Option<Report>,
}

/// The instances of a release.
#[derive(Debug, Clone)]
struct Running {
    release: ReleaseId,
    environment: EnvironmentName,
    ports: Vec<(ServiceName, BTreeMap<PortName, u16>)>,
}

#[derive(Debug)]
struct Starting {
    instances: Running,
    /// The time at which the instance becomes healthy or fails. `None` if it stalls forever.
    until: Option<u64>,
    fails: bool,
}

#[derive(Debug)]
struct Draining {
    instances: Running,
    /// The sequence number of the message that reported that the instance no longer serves.
    sequence: u64,
    until: u64,
}

impl SimulatedTarget {
    /// A target that runs nothing. `seed` and a release together determine whether that release
    /// fails on this target.
    pub fn new(info: TargetInfo, agent: AgentId, seed: u64) -> Self {
        Self {
            info,
            agent,
            seed,
            following: StateVersion::default(),
            desired_hash: None,
            assigned_by: BTreeMap::new(),
            deployments: BTreeMap::new(),
            changing: Vec::new(),
            outbox: Vec::new(),
            unacknowledged: VecDeque::new(),
            last_sequence: 0,
            notices: Vec::new(),
        }
    }

    /// The same made-up usage for each running service, so that servers have their usual work.
    pub fn usage(&self) -> Vec<(ServiceKey, Usage)> {
        let memory_bytes = 100 << 20;
        let usage =
            Usage { instances: 1, cpu_millis: 50, memory_bytes, largest_bytes: memory_bytes };
        let mut services = Vec::new();
        for (id, deployment) in &self.deployments {
            for (service, _) in deployment.current.iter().flat_map(|running| &running.ports) {
                let DeploymentId { pipeline, environment } = id.clone();
                services
                    .push((ServiceKey { pipeline, environment, service: service.clone() }, usage));
            }
        }
        services
    }

    /// The name that it joins with.
    pub fn name(&self) -> &TargetName {
        &self.info.name
    }

    /// The first message of a session.
    pub fn hello(&self) -> AgentHello {
        let reports = self.deployments.values().filter_map(|deployment| deployment.latest.as_ref());
        let reports_hash =
            ReportsHash(reports.map(|report| hash_of(report).0).fold(0, u128::wrapping_add));
        AgentHello {
            version: PROTOCOL_VERSION,
            info: self.info.clone(),
            agent: self.agent.clone(),
            incarnation: 1,
            following: self.following,
            desired_hash: self.desired_hash,
            assigned_by: self.assigned_by.clone(),
            reports_hash,
            reports_sequence: self.last_sequence,
            targets_hash: None,
        }
    }

    /// Handles the start of a session, and returns the unacknowledged messages to resend, in order.
    /// Unless `reports_known` is set, the latest reports of all other deployments are queued too.
    pub fn welcomed(&mut self, reports_known: bool) -> Vec<Message> {
        if !reports_known {
            let is_on_its_way = |name: &DeploymentId| {
                self.unacknowledged
                    .iter()
                    .flat_map(|message| &message.reports)
                    .any(|r| r.deployment_id() == *name)
            };
            let said = self
                .deployments
                .iter()
                .filter(|(_, deployment)| deployment.latest.is_some())
                .map(|(name, _)| name);
            let missing: Vec<_> = said
                .filter(|name| !is_on_its_way(name) && !self.outbox.contains(name))
                .cloned()
                .collect();
            self.outbox.extend(missing);
        }
        self.unacknowledged.iter().cloned().collect()
    }

    /// Applies a desired state at the time `now`, unless it is older than the previous one.
    pub fn follow(&mut self, desired: &DesiredTarget, now: u64) {
        self.follow_part(desired, &BTreeSet::new(), desired.hash(), now);
    }

    /// Like `follow`, for a change to the previous desired state. Unchanged deployments just keep
    /// running, so the previous state need not be stored.
    pub fn follow_change(
        &mut self,
        DesiredChange { desired, unchanged, hash }: &DesiredChange,
        now: u64,
    ) {
        self.follow_part(desired, unchanged, *hash, now);
    }

    fn follow_part(
        &mut self,
        desired: &DesiredTarget,
        unchanged: &BTreeSet<DeploymentId>,
        hash: Digest,
        now: u64,
    ) {
        if desired.state_version < self.following {
            return;
        }
        self.following = desired.state_version;
        self.desired_hash = Some(hash);
        self.assigned_by = desired.assigned_by.clone();

        let is_gone = |name: &&DeploymentId| {
            !desired.deployments.contains_key(*name) && !unchanged.contains(*name)
        };
        let gone: Vec<_> = self.deployments.keys().filter(is_gone).cloned().collect();
        for name in gone {
            if self.deployments.get(&name).is_some_and(|deployment| deployment.wanted.is_some()) {
                self.notices.push(Notice::Removed(name.pipeline.clone()));
                self.deployments.insert(name.clone(), Deployment::default());
                self.report(&name);
            }
        }

        for (name, release) in &desired.deployments {
            let deployment = self.deployments.entry(name.clone()).or_default();
            if deployment.wanted.as_ref() != Some(&release.release) {
                self.notices.push(Notice::Assigned(release.release.clone()));
                deployment.want(release, self.seed, now);
                self.settled(name);
            } else {
                deployment.scale(release);
                self.report(name);
            }
        }

        for name in desired.assigned_by.keys() {
            self.deployments.entry(name.clone()).or_default();
            self.report(name);
        }
    }

    /// Lets time pass until `now`: instances become healthy, fail, or end.
    pub fn advance(&mut self, now: u64) {
        let is_due =
            |name: &&DeploymentId| self.deployments[*name].due().is_some_and(|at| at <= now);
        let due: Vec<_> = self.changing.iter().filter(is_due).cloned().collect();
        for name in due {
            let next = self.last_sequence + 1;
            if let Some(deployment) = self.deployments.get_mut(&name) {
                deployment.advance(now, next);
            }
            self.settled(&name);
        }
    }

    /// When [`SimulatedTarget::advance`] has something to do next.
    pub fn due(&self) -> Option<u64> {
        self.changing.iter().filter_map(|name| self.deployments[name].due()).min()
    }

    /// The next message to send, if something is to be reported. It is kept until it is
    /// acknowledged.
    pub fn take_message(&mut self) -> Option<Message> {
        if self.outbox.is_empty() {
            return None;
        }
        let names = mem::take(&mut self.outbox);
        let reports =
            names.iter().filter_map(|name| self.deployments.get(name)?.latest.clone()).collect();
        self.last_sequence += 1;
        let message = Message { sequence: self.last_sequence, reports };
        self.unacknowledged.push_back(message.clone());
        Some(message)
    }

    /// Records that the server has applied the reports up to `sequence`.
    pub fn acknowledged(&mut self, sequence: u64) {
        self.unacknowledged.retain(|message| message.sequence > sequence);
    }

    /// Records that gateways have applied routes that reflect the reports up to `sequence`.
    /// Instances that those reports showed as draining may now stop.
    pub fn routed(&mut self, sequence: u64) {
        for name in self.changing.clone() {
            let Some(deployment) = self.deployments.get_mut(&name) else { continue };
            if deployment.draining.take_if(|draining| draining.sequence <= sequence).is_some() {
                self.report(&name);
            }
        }
    }

    /// What happened since the last call.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        mem::take(&mut self.notices)
    }

    fn settled(&mut self, name: &DeploymentId) {
        let Some(deployment) = self.deployments.get(name) else { return };
        let before =
            deployment.latest.as_ref().map(|report| (report.release.clone(), report.progress));
        let progress = deployment.progress();
        if before != Some((deployment.wanted.clone(), progress))
            && let Some(release) = deployment.wanted.clone()
        {
            match progress {
                Progress::Healthy => self.notices.push(Notice::Healthy(release)),
                Progress::Failed => self.notices.push(Notice::Failed(release)),
                _ => {}
            }
        }
        self.report(name);
    }

    /// Notes that the deployment's report is to be sent, if it changed.
    fn report(&mut self, name: &DeploymentId) {
        let Some(deployment) = self.deployments.get_mut(name) else { return };
        match (self.changing.binary_search(name), deployment.due()) {
            (Err(place), Some(_)) => self.changing.insert(place, name.clone()),
            (Ok(place), None) => drop(self.changing.remove(place)),
            _ => {}
        }

        let report =
            Report { assigned_by: self.assigned_by.get(name).copied(), ..deployment.report(name) };
        if deployment.latest.as_ref() == Some(&report) {
            return;
        }

        deployment.latest = Some(report);
        if !self.outbox.contains(name) {
            self.outbox.push(name.clone());
        }
    }
}

impl Deployment {
    fn want(&mut self, release: &DesiredRelease, seed: u64, now: u64) {
        self.wanted = Some(release.release.clone());
        self.failed = false;
        self.starting = None;
        // Rolling back to a release that is still running only switches traffic.
        if self.current.as_ref().is_some_and(|current| current.release == release.release) {
            return self.scale(release);
        }
        if let Some(draining) =
            self.draining.take_if(|draining| draining.instances.release == release.release)
        {
            let replaced = self.current.replace(draining.instances);
            self.draining =
                replaced.map(|instances| Draining { instances, sequence: 0, until: now });
            return;
        }

        let behavior = Behavior::of(release);
        let fails = is_chosen(seed, &release.release, behavior.fail_percent);
        let stalls = !fails
            && is_chosen(seed, &release.release, behavior.fail_percent + behavior.stall_percent);
        let until = (!stalls).then(|| now.saturating_add(behavior.start_ms));
        self.starting = Some(Starting { instances: Running::new(release), until, fails });
    }

    /// Follows a change of services or counts within the release, which takes no time.
    fn scale(&mut self, release: &DesiredRelease) {
        let starting = self.starting.as_mut().map(|starting| &mut starting.instances);
        for running in self.current.iter_mut().chain(starting) {
            if running.release == release.release {
                *running = Running::new(release);
            }
        }
    }

    fn due(&self) -> Option<u64> {
        let starting = self.starting.as_ref().and_then(|starting| starting.until);
        let draining = self.draining.as_ref().map(|draining| draining.until);
        starting.into_iter().chain(draining).min()
    }

    fn advance(&mut self, now: u64, next_sequence: u64) {
        self.draining.take_if(|draining| draining.until <= now);
        let Some(started) =
            self.starting.take_if(|starting| starting.until.is_some_and(|until| until <= now))
        else {
            return;
        };
        if started.fails {
            self.failed = true;
            return;
        }

        let replaced = self.current.replace(started.instances);
        self.draining = replaced.map(|instances| Draining {
            instances,
            sequence: next_sequence,
            until: now.saturating_add(DRAIN_MAX_MS),
        });
    }

    fn progress(&self) -> Progress {
        match (&self.wanted, &self.starting) {
            (None, _) => Progress::Stopped,
            (Some(_), Some(_)) => Progress::Starting,
            (Some(_), None) if self.failed => Progress::Failed,
            (Some(_), None) => Progress::Healthy,
        }
    }

    fn report(&self, name: &DeploymentId) -> Report {
        let mut instances = Vec::new();
        let groups = [
            (self.current.as_ref(), InstanceState::Serving),
            (self.starting.as_ref().map(|starting| &starting.instances), InstanceState::Starting),
            (self.draining.as_ref().map(|draining| &draining.instances), InstanceState::Draining),
        ];
        for (running, state) in groups {
            let Some(running) = running else { continue };
            instances.extend(running.ports.iter().map(|(service, ports)| InstanceObserved {
                service: service.clone(),
                release: running.release.clone(),
                environment: running.environment.clone(),
                ports: ports.clone(),
                state,
                restarts: 0,
                has_data: false,
                fails_probe: false,
                is_stalled: false,
                warnings: Vec::new(),
            }));
        }

        Report {
            pipeline: name.pipeline.clone(),
            environment: name.environment.clone(),
            release: self.wanted.clone(),
            assigned_by: None,
            progress: self.progress(),
            serving: self.current.is_some(),
            instances,
            failure: self.failed.then(failure),
            switch: None,
        }
    }
}

impl Running {
    fn new(release: &DesiredRelease) -> Self {
        // Nothing listens on these ports. They only have to differ between a service's instances.
        let mut ports = Vec::new();
        for (name, service) in &release.services {
            for place in 0..service.count as u16 {
                let own = |(port, numbers): (&PortName, &Vec<u16>)| {
                    Some((port.clone(), numbers.first()?.wrapping_add(place)))
                };
                ports.push((name.clone(), service.ports.iter().filter_map(own).collect()));
            }
        }
        Self { release: release.release.clone(), environment: release.environment.clone(), ports }
    }
}

struct Behavior {
    start_ms: u64,
    fail_percent: u64,
    stall_percent: u64,
}

impl Behavior {
    /// Takes the longest start time and the highest percentages among the release's services.
    fn of(release: &DesiredRelease) -> Self {
        let most = |name: &str| {
            let values = release
                .services
                .values()
                .filter_map(|service| service.settings.env.get(name)?.parse::<u64>().ok());
            values.max().unwrap_or_default()
        };
        Self {
            start_ms: most(START_MS),
            fail_percent: most(FAIL_PERCENT),
            stall_percent: most(STALL_PERCENT),
        }
    }
}

fn failure() -> TargetFailure {
    TargetFailure {
        service: None,
        missing_data: None,
        reason: "the simulated instance ended with exit 1 before it was healthy".to_owned(),
        hint: format!("lower {FAIL_PERCENT}"),
        exit: Some("exit 1".to_owned()),
        probe: None,
        output: "x".repeat(FAILURE_OUTPUT_BYTES),
        output_blob: None,
    }
}

/// Whether this target is among the `percent` of all on which `release` fails.
fn is_chosen(seed: u64, release: &ReleaseId, percent: u64) -> bool {
    mix(seed, release) % 100 < percent
}

/// A number that depends on all of its input: FNV-1a over the release, finished as SplitMix64 does.
fn mix(seed: u64, release: &ReleaseId) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let name = release.pipeline.as_str().bytes().fold(0xcbf2_9ce4_8422_2325, step);
    let mut mixed =
        seed.to_le_bytes().into_iter().chain(release.number.to_le_bytes()).fold(name, step);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The hash of one report. It is cached for each deployment, so that simulating thousands of
/// machines takes no processor time from the server.
fn hash_of(report: &Report) -> ReportsHash {
    thread_local! {
        static LAST: RefCell<BTreeMap<DeploymentId, (Report, ReportsHash)>> = RefCell::default();
    }
    LAST.with_borrow_mut(|last| match last.get(&report.deployment_id()) {
        Some((known, hash)) if known == report => *hash,
        _ => {
            let mut hash = ReportsHash::default();
            hash.add(report);
            last.insert(report.deployment_id(), (report.clone(), hash));
            hash
        }
    })
}

#[cfg(test)]
mod tests;
