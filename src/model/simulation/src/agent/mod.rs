//! A simulated agent, which starts its assigned releases after some delay and reports its progress.
//!
//! A draining instance keeps running until all gateways have applied routes without it, however
//! long the servers are down. The real agent is less strict for an instance that stops in place: it
//! relies on the drain alone to give connected gateways enough time.

mod workload;

use std::collections::{BTreeMap, BTreeSet};

use swell_records::fleet::observation::{AssignedBy, Progress, Report, ReportOrigin};
use swell_rules::fleet::ReturningAgent;
use swell_values::{
    ids::{AgentId, DeploymentId, ReleaseId, TargetName},
    testing::name,
};

use crate::{random::Random, snapshot::Snapshot};

/// The way in which the instances of a release behave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Behavior {
    Good,
    /// Never becomes healthy on one in this many targets.
    Bad(u64),
    /// Fails at first and recovers.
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

/// The random conditions for one step of a workload. `in_place` and `taken` are set only while the
/// workload fetches or starts a release.
#[derive(Default)]
struct Luck {
    /// Whether an instance that is started fails.
    unlucky: bool,
    /// Whether a failed instance is started again.
    recovers: bool,
    in_place: bool,
    faults: bool,
    /// Ports of other deployments' instances.
    taken: BTreeSet<u16>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Current,
    /// Kept running beside the current one.
    Warm,
    Leaving,
}

#[derive(Debug, Clone)]
struct Instance {
    release: ReleaseId,
    port: u16,
    role: Role,
    is_up: bool,
    /// Sequence number of the first message of this incarnation that reports the instance as
    /// draining.
    shown_leaving: Option<u64>,
    /// Whether all gateways have applied routes without this instance.
    is_confirmed: bool,
}

/// The release and the instances of one deployment on a target.
#[derive(Debug, Clone)]
pub struct Workload {
    pub assigned: Option<ReleaseId>,
    /// The rollout step that assigned the release.
    assigned_by: Option<AssignedBy>,
    /// The release that keeps running beside the assigned one.
    beside: Option<ReleaseId>,
    pub progress: Progress,
    ports: Option<[u16; 2]>,
    instances: Vec<Instance>,
    /// Whether something changed that no message has reported yet.
    pub is_unsaid: bool,
    /// The last report, with the sequence number of its message.
    said: Option<(u64, Report)>,
    /// Whether all gateways have applied routes that reflect the last report.
    is_routed: bool,
}

/// Assignment of a deployment, as a server sends it to a target.
#[derive(Debug, Clone, Default)]
pub struct Desired {
    pub release: Option<ReleaseId>,
    /// The rollout step that assigned the release.
    pub by: Option<AssignedBy>,
    pub ports: Option<[u16; 2]>,
    /// The release that keeps running beside the assigned one.
    pub beside: Option<ReleaseId>,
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
    /// Log index of the desired state that the agent follows.
    pub following: u64,
    /// Whether the machine is off.
    pub is_off: bool,
    pub role: &'static str,
    pub workloads: BTreeMap<DeploymentId, Workload>,
    pub ports: BTreeMap<u16, PortState>,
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
            following: 0,
            is_off: false,
            role,
            workloads: BTreeMap::new(),
            ports: BTreeMap::new(),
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
        for workload in self.workloads.values_mut() {
            workload.repeat();
            for instance in &mut workload.instances {
                instance.shown_leaving = None;
            }
        }
    }

    /// Replaces the machine by an empty one of the same name.
    pub fn replace(&mut self) {
        self.session = None;
        self.machines += 1;
        self.id = AgentId(format!("{}-{}", self.number, self.machines));
        self.incarnation = 1;
        self.sequence = 0;
        self.following = 0;
        self.workloads.clear();
        for port in self.ports.values_mut() {
            *port = PortState::Died;
        }
    }

    /// Whether a server would send this assignment: either it differs from the one that the agent
    /// follows, or a rollout has assigned it again.
    pub fn is_news(
        &self,
        deployment: &DeploymentId,
        Desired { release, by, ports, beside }: &Desired,
    ) -> bool {
        match self.workloads.get(deployment) {
            None => release.is_some() || by.is_some(),
            Some(workload) => {
                let has_other_ports = ports.is_some() && *ports != workload.ports;
                (&workload.assigned, &workload.beside) != (release, beside)
                    || has_other_ports
                    || by.is_some() && *by != workload.assigned_by
            }
        }
    }

    /// Assigns the release of a deployment. An assignment of no release is ignored if the
    /// deployment never ran here, unless a rollout made that assignment.
    pub fn assign(
        &mut self,
        deployment: &DeploymentId,
        Desired { release: assigned, by, ports, beside }: Desired,
    ) {
        if assigned.is_none() && by.is_none() && !self.workloads.contains_key(deployment) {
            return;
        }
        let workload = self.workloads.entry(deployment.clone()).or_insert_with(|| Workload {
            assigned: None,
            assigned_by: None,
            beside: None,
            progress: Progress::Stopped,
            ports: None,
            instances: Vec::new(),
            is_unsaid: false,
            said: None,
            is_routed: false,
        });

        if ports.is_some() {
            workload.ports = ports;
        }
        let is_new_attempt = by.is_some_and(|by| by.is_new_attempt(workload.assigned_by));
        workload.is_unsaid |= by != workload.assigned_by;
        workload.assigned_by = by;
        workload.beside = beside;
        if workload.assigned != assigned || is_new_attempt {
            workload.assigned = assigned;
            workload.is_unsaid = true;
            workload.begin();
        }
    }

    /// Takes one step towards the assigned release of each deployment.
    pub fn work(
        &mut self,
        behavior: fn(&ReleaseId) -> Behavior,
        is_in_place: impl Fn(&ReleaseId) -> bool,
        faults: bool,
        random: &mut Random,
    ) {
        for place in 0..self.workloads.len() {
            let (deployment, workload) = self.workloads.iter().nth(place).unwrap();
            let behavior = workload.assigned.as_ref().map_or(Behavior::Good, behavior);
            let unlucky = match behavior {
                Behavior::Good => faults && random.chance(2),
                Behavior::Bad(of) => u64::from(self.number) % of == 0,
                Behavior::Slow => random.chance(40),
            };
            let mut luck = Luck {
                unlucky,
                recovers: !matches!(behavior, Behavior::Bad(_)),
                faults,
                ..Luck::default()
            };

            if matches!(workload.progress, Progress::Fetching | Progress::Starting) {
                let others = self.workloads.iter().filter(|(other, _)| *other != deployment);
                luck.taken = others
                    .flat_map(|(_, workload)| &workload.instances)
                    .map(|instance| instance.port)
                    .collect();
                luck.in_place = workload.assigned.as_ref().is_some_and(&is_in_place);
            }
            self.workloads.values_mut().nth(place).unwrap().work(&luck, random, &mut self.ports);
        }
    }

    /// Handles `Routed`: all gateways have applied routes that reflect the message `sequence`.
    pub fn routed(&mut self, sequence: u64) {
        for workload in self.workloads.values_mut() {
            workload.is_routed |=
                workload.said.as_ref().is_some_and(|(said_in, _)| *said_in <= sequence);
            for instance in &mut workload.instances {
                instance.is_confirmed |= instance.role == Role::Leaving
                    && instance.shown_leaving.is_some_and(|shown| shown <= sequence);
            }
        }
    }

    /// Returns the next message, with reports on the deployments that changed. Returns `None` if no
    /// deployment changed.
    pub fn message(&mut self) -> Option<(ReportOrigin, Vec<Report>)> {
        let mut reports = Vec::new();
        let sequence = self.sequence + 1;
        for (deployment, workload) in &mut self.workloads {
            if std::mem::take(&mut workload.is_unsaid) {
                let report = workload.report(deployment);
                if workload.said.as_ref().is_some_and(|(_, said)| *said == report) {
                    continue;
                }
                workload.said = Some((sequence, report.clone()));
                workload.is_routed = false;
                reports.push(report);
                for instance in
                    workload.instances.iter_mut().filter(|instance| instance.role == Role::Leaving)
                {
                    instance.shown_leaving.get_or_insert(sequence);
                }
            }
        }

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
        let sequence = returning.sufficient(&view.deployments(target))?;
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
        let mut served = self.workloads.values().filter_map(Workload::serves);
        served.any(|release| !seen.insert(&release.pipeline))
    }

    /// Whether an instance is still to be stopped.
    pub fn has_leaving(&self) -> bool {
        self.workloads
            .values()
            .flat_map(|workload| &workload.instances)
            .any(|instance| instance.role == Role::Leaving)
    }

    /// Lets instances stop without waiting for gateways. This deliberately breaks invariant 12.
    pub fn confirm_all(&mut self) {
        for instance in self.workloads.values_mut().flat_map(|workload| &mut workload.instances) {
            instance.is_confirmed |= instance.role == Role::Leaving;
        }
    }
}
