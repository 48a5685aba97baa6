//! A simulated agent, which starts its assigned releases after some delay and reports its progress.
//!
//! A draining instance keeps running until all gateways have applied routes without it, however
//! long the servers are down. The real agent is less strict for an instance that stops in place: it
//! relies on the drain alone to give connected gateways enough time.

mod disk;
mod workload;

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use swell_records::{
    fleet::observation::{Progress, Report, ReportOrigin},
    task::TaskExit,
};
use swell_rules::fleet::ReturningAgent;
use swell_values::{
    ids::{AgentId, DeploymentId, ReleaseId, TargetName, TaskId},
    testing::name,
};
use swell_wire::desired::DesiredTarget;

use self::workload::Host;
pub use self::{
    disk::Directory,
    workload::{Instance, Workload},
};
use crate::{random::Random, snapshot::Snapshot};

/// The way in which the instances of a release behave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Behavior {
    Good,
    /// Never becomes healthy on one in this many targets.
    Bad(u64),
    /// Fails at first and recovers. Agents blame their machines for that.
    Slow,
}

/// State of a port of the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortState {
    Answers,
    /// The instance or its machine died.
    Died,
    /// The agent stopped the instance, because another one replaced it.
    Stopped,
}

/// The troubles that may befall instances in one step.
#[derive(Debug, Clone, Copy)]
pub struct Troubles {
    pub faults: bool,
    pub hangs: bool,
}

/// A run of a task, and the number of its attempt.
pub type Attempt = (TaskId, u32);

/// What an agent knows about the attempts of tasks.
#[derive(Debug, Clone, Default)]
pub struct Attempts {
    /// In memory: the attempts that the agent saw queued. Each has its claim, and a flag for
    /// whether the request to start it has been answered.
    pub starting: BTreeMap<Attempt, (u64, bool)>,
    /// On disk: the shims, each with its exit once it has ended.
    pub shims: BTreeMap<Attempt, Option<TaskExit>>,
}

/// A connection to a server, which does not survive a restart of the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Session {
    pub server: usize,
    pub number: u64,
}

#[derive(Debug, Clone)]
pub struct Agent {
    pub number: u32,
    pub name: TargetName,
    /// Number of the agent's target in state. `None` until the target has joined.
    pub target: Option<u32>,
    pub id: AgentId,
    pub incarnation: u64,
    pub sequence: u64,
    pub session: Option<Session>,
    /// The desired state that the agent follows.
    pub desired: Option<Rc<DesiredTarget>>,
    /// Whether the machine is off.
    pub is_off: bool,
    /// Whether the machine runs, but cannot reach the servers.
    pub is_cut_off: bool,
    /// Whether the machine and its disk are gone for good.
    pub is_gone: bool,
    /// Whether a person has removed what made starts fail on this machine now and then.
    pub is_repaired: bool,
    pub role: &'static str,
    /// Labels that take the place of those that the machine has by its number and role.
    pub labels: BTreeMap<String, String>,
    pub workloads: BTreeMap<DeploymentId, Workload>,
    pub ports: BTreeMap<u16, PortState>,
    pub disk: BTreeMap<DeploymentId, Directory>,
    pub attempts: Attempts,
    machines: u64,
    /// `None` once the agent has sent the reports that its target needs to count as connected.
    returning: Option<ReturningAgent>,
    /// Sequence number of the message that must be applied before the target counts as connected.
    /// `applied` is the last applied message of this session.
    awaited: u64,
    applied: u64,
}

impl Agent {
    pub fn new(number: u32, role: &'static str) -> Self {
        Self {
            number,
            name: name(&format!("web-{number}")),
            target: None,
            id: AgentId(format!("{number}-0")),
            incarnation: 1,
            sequence: 0,
            session: None,
            desired: None,
            is_off: false,
            is_cut_off: false,
            is_gone: false,
            is_repaired: false,
            role,
            labels: BTreeMap::new(),
            workloads: BTreeMap::new(),
            ports: BTreeMap::new(),
            disk: BTreeMap::new(),
            attempts: Attempts::default(),
            machines: 0,
            returning: None,
            awaited: 0,
            applied: 0,
        }
    }

    /// Restarts the agent's process. Instances keep running, and the agent reports everything anew.
    pub fn restart(&mut self) {
        self.session = None;
        self.incarnation += 1;
        self.sequence = 0;
        self.attempts.starting.clear();
        self.workloads.values_mut().for_each(Workload::forget_messages);
    }

    /// Replaces the machine by an empty one of the same name.
    pub fn replace(&mut self) {
        self.session = None;
        self.machines += 1;
        self.id = AgentId(format!("{}-{}", self.number, self.machines));
        self.incarnation = 1;
        self.sequence = 0;
        self.desired = None;
        self.workloads.clear();
        self.disk.clear();
        self.attempts = Attempts::default();
        for port in self.ports.values_mut() {
            *port = PortState::Died;
        }
    }

    /// Replaces the machine by one of the same name, to which a person has copied the data.
    pub fn replace_with_data(&mut self) {
        let copies = self.disk.iter().map(|(id, rows)| (id.clone(), rows.copied())).collect();
        self.replace();
        self.disk = copies;
    }

    /// Whether a server would send `desired`: either it differs from the state that the agent
    /// follows, or a rollout or restart has assigned something again.
    pub fn is_news(&self, desired: &DesiredTarget) -> bool {
        let Some(known) = &self.desired else { return true };
        let is_new_step = |(id, step)| known.assigned_by.get(id) != Some(step);
        known.state_version.cluster != desired.state_version.cluster
            || known.deployments != desired.deployments
            || !known.kept.keys().eq(desired.kept.keys())
            || desired.assigned_by.iter().any(is_new_step)
    }

    /// Gives each deployment its part of `desired`.
    pub fn follow(&mut self, mut desired: Rc<DesiredTarget>) {
        let before = self.desired.take();
        if let Some(before) = &before
            && !desired.kept.is_empty()
        {
            Rc::make_mut(&mut desired).inherit(before);
        }
        for id in reported_on(&desired) {
            self.workloads.entry(id).or_insert_with(Workload::new);
        }

        for (id, workload) in &mut self.workloads {
            let round = |state: &DesiredTarget| state.deployments.get(id)?.healing.clone();
            if let Some(healing) = round(&desired)
                && healing.targets.contains(&self.name)
                && before.as_deref().and_then(round) != Some(healing)
            {
                workload.heal();
            }
            workload.assign(desired.release_of(id), desired.assigned_by.get(id).copied());
        }
        for id in desired.kept.keys() {
            // Even a deployment of which the agent has nothing gets a first report.
            self.workloads.get_mut(id).unwrap().is_unsaid = true;
        }
        self.desired = Some(desired);
    }

    /// Takes one step towards the assigned release of each deployment.
    pub fn work(
        &mut self,
        behavior: impl Fn(&ReleaseId) -> Behavior,
        Troubles { faults, hangs }: Troubles,
        random: &mut Random,
    ) {
        for place in 0..self.workloads.len() {
            let (deployment, workload) = self.workloads.iter().nth(place).unwrap();
            let behavior = workload.assigned().map_or(Behavior::Good, &behavior);
            let unlucky = match behavior {
                Behavior::Good => faults && random.chance(2),
                Behavior::Bad(of) => u64::from(self.number) % of == 0,
                Behavior::Slow => !self.is_repaired && random.chance(40),
            };
            let mut taken = BTreeSet::new();
            if !matches!(workload.progress, Progress::Healthy | Progress::Stopped) {
                let others = self.instances().filter(|(other, _)| *other != deployment);
                taken.extend(others.filter_map(|(_, instance)| Some(instance.port.as_ref()?.1)));
            }

            let (deployment, workload) = self.workloads.iter_mut().nth(place).unwrap();
            workload.work(&mut Host {
                unlucky,
                recovers: !matches!(behavior, Behavior::Bad(_)),
                faults,
                hangs,
                follows: self.desired.as_ref().map_or(0, |known| known.state_version.index),
                taken,
                ports: &mut self.ports,
                directory: self.disk.entry(deployment.clone()).or_default(),
                random,
            });
        }
    }

    /// Every instance on the machine, with its deployment.
    pub fn instances(&self) -> impl Iterator<Item = (&DeploymentId, &Instance)> {
        let all = self.workloads.iter();
        all.flat_map(|(id, workload)| workload.instances.iter().map(move |one| (id, one)))
    }

    /// The instances of one deployment.
    pub fn instances_of(&self, deployment: &DeploymentId) -> &[Instance] {
        self.workloads.get(deployment).map_or(&[], |workload| &workload.instances)
    }

    /// Whether the agent has never opened a data directory.
    pub fn never_had_data(&self) -> bool {
        self.disk.values().all(Directory::is_unused)
    }

    /// Whether the machine's disk has data of `deployment`.
    pub fn has_rows(&self, deployment: &DeploymentId) -> bool {
        self.disk.get(deployment).is_some_and(|directory| directory.has_rows)
    }

    /// Handles `Routed`: all gateways have applied routes that reflect the message `sequence`.
    pub fn routed(&mut self, sequence: u64) {
        for workload in self.workloads.values_mut() {
            workload.routed(sequence);
        }
    }

    /// Returns the next message, with reports on the deployments that changed. Returns `None` if no
    /// deployment changed.
    pub fn message(&mut self) -> Option<(ReportOrigin, Vec<Report>)> {
        let sequence = self.sequence + 1;
        let workloads = self.workloads.iter_mut();
        let reports: Vec<Report> =
            workloads.filter_map(|(id, workload)| workload.next_report(id, sequence)).collect();
        if reports.is_empty() {
            return None;
        }
        self.sequence = sequence;
        if let Some(returning) = &mut self.returning {
            returning.report(sequence, &reports);
        }

        Some((
            ReportOrigin { agent: self.id.clone(), incarnation: self.incarnation, sequence },
            reports,
        ))
    }

    /// Begins a session. If the server already has the newest reports, the agent repeats only those
    /// that the gateways' routes may not reflect yet.
    pub fn welcomed(&mut self, reports_known: bool) {
        let next = if self.workloads.is_empty() { 0 } else { self.sequence + 1 };
        self.returning = (!reports_known).then(|| ReturningAgent::new(next));
        self.awaited = 0;
        self.applied = 0;
        self.workloads
            .values_mut()
            .filter(|workload| !reports_known || !workload.is_routed)
            .for_each(Workload::repeat);
    }

    /// Handles `Acknowledged`: the agent's messages up to `sequence` have been applied to state.
    pub fn acknowledged(&mut self, sequence: u64) {
        self.applied = self.applied.max(sequence);
    }

    /// Once a returning agent has reported its target's current state, returns the reports that the
    /// server adds for deployments on which only a previous agent reported. `view` is the server's
    /// view of state.
    pub fn complete_reports(&mut self, view: &Snapshot) -> Option<(ReportOrigin, Vec<Report>)> {
        let (returning, target) = self.returning.as_ref().zip(self.target)?;
        let sequence = returning.sufficient(&reported_on(view.desired(target)?))?;
        let missing = returning.missing_reports(&view.tables, target, &self.id).unwrap();
        self.awaited = sequence;
        self.returning = None;
        if missing.is_empty() {
            return None;
        }
        Some((
            ReportOrigin { agent: self.id.clone(), incarnation: self.incarnation, sequence },
            missing,
        ))
    }

    /// Whether its target counts as connected.
    pub fn has_returned(&self) -> bool {
        self.returning.is_none() && self.applied >= self.awaited
    }

    /// Whether two environments of one pipeline have a serving instance here.
    pub fn serves_a_pipeline_twice(&self) -> bool {
        let mut seen = BTreeSet::new();
        let serves = |workload: &Workload| workload.instances.iter().any(Instance::serves);
        let mut served = self.workloads.iter().filter(|(_, workload)| serves(workload));
        served.any(|(deployment, _)| !seen.insert(&deployment.pipeline))
    }

    /// Whether a connected agent has steps left that only take time.
    pub fn is_busy(&self) -> bool {
        let has_task = self.attempts.shims.values().any(Option::is_none);
        self.session.is_some() && (has_task || self.busy_workload().is_some())
    }

    pub fn busy_workload(&self) -> Option<(&DeploymentId, &[Instance])> {
        let (id, workload) = self.workloads.iter().find(|(_, workload)| workload.is_busy())?;
        Some((id, &workload.instances))
    }

    /// Whether an instance is still to be stopped.
    pub fn has_leaving(&self) -> bool {
        self.instances().any(|(_, instance)| instance.is_leaving())
    }
}

/// The deployments on which an agent that follows `desired` reports.
fn reported_on(desired: &DesiredTarget) -> BTreeSet<DeploymentId> {
    let named = desired.deployments.keys().chain(desired.assigned_by.keys());
    named.chain(desired.kept.keys()).cloned().collect()
}
