//! A simulated agent: runs the releases that it is assigned, some time later, and reports its
//! progress. Knows nothing of rollouts.
//!
//! An instance that leaves keeps running until gateways obey routes without it, however long the
//! servers are away. The real agent is less strict where an instance stops in place: its drain
//! alone gives connected gateways the time.

mod workload;

use std::collections::{BTreeMap, BTreeSet};

use crate::simulation::{random::Random, snapshot::Snapshot};
use crate::{
    apply::testing::name,
    fleet::{
        ReturningAgent,
        observation::{AssignedBy, Progress, Report, ReportOrigin},
    },
    ids::{AgentId, EnvironmentName, PipelineName, ReleaseId, TargetName},
};

/// Fate of the instances of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Behavior {
    Good,
    /// Never becomes healthy, on one target of so many.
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

/// Conditions of one step of a workload. `in_place` and `taken` are set only while it fetches or
/// starts.
#[derive(Default)]
struct Luck {
    /// Whether an instance that is started fails.
    unlucky: bool,
    /// Whether a failed instance is started again.
    recovers: bool,
    in_place: bool,
    faults: bool,
    /// Ports of other pipelines' instances.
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
    environment: EnvironmentName,
    port: u16,
    role: Role,
    is_up: bool,
    /// Sequence number of the first message of this incarnation that reports it as draining.
    shown_leaving: Option<u64>,
    /// Whether gateways obey routes without it.
    is_confirmed: bool,
}

/// The release and the instances of one pipeline on a target.
#[derive(Debug, Clone)]
pub struct Workload {
    pub assigned: Option<ReleaseId>,
    /// The environment that assigned it.
    environment: EnvironmentName,
    /// The step of a rollout that assigned it.
    assigned_by: Option<AssignedBy>,
    /// The release that it keeps running beside the assigned one.
    beside: Option<ReleaseId>,
    pub progress: Progress,
    ports: Option<[u16; 2]>,
    instances: Vec<Instance>,
    /// Whether something changed that no message has reported yet.
    pub is_unsaid: bool,
    /// The last report, with the sequence number of its message.
    said: Option<(u64, Report)>,
    /// Whether gateways obey routes that take the last report into account.
    is_routed: bool,
}

/// Assignment of a pipeline, as a server sends it to a target.
#[derive(Debug, Clone, Default)]
pub struct Desired {
    pub release: Option<ReleaseId>,
    /// The environment that assigned it. None where none has the target and runs the pipeline.
    pub environment: Option<EnvironmentName>,
    /// The step of a rollout that assigned it.
    pub by: Option<AssignedBy>,
    pub ports: Option<[u16; 2]>,
    /// The release that keeps running beside it.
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
    /// Number of its target in state. None before it joined.
    pub target: Option<u32>,
    pub id: AgentId,
    pub incarnation: u64,
    pub sequence: u64,
    pub session: Option<Session>,
    /// The log index of the state that it follows.
    pub following: u64,
    /// Whether the machine is off.
    pub is_off: bool,
    pub role: &'static str,
    pub workloads: BTreeMap<PipelineName, Workload>,
    pub ports: BTreeMap<u16, PortState>,
    machines: u64,
    /// None once it has sent the reports with which its target counts as connected.
    returning: Option<ReturningAgent>,
    /// The message that must be applied before its target counts as connected, and the last of its
    /// session that is.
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
        (self.incarnation, self.sequence, self.following) = (1, 0, 0);
        self.workloads.clear();
        self.ports.values_mut().for_each(|port| *port = PortState::Died);
    }

    /// Whether a server that assigns this sends it: it differs from what the agent follows, or a
    /// rollout assigned it anew.
    pub fn is_news(
        &self,
        pipeline: &PipelineName,
        Desired { release, environment, by, ports, beside }: &Desired,
    ) -> bool {
        match self.workloads.get(pipeline) {
            None => release.is_some() || by.is_some(),
            Some(workload) => {
                let has_other_ports = ports.is_some() && *ports != workload.ports;
                let is_moved = environment
                    .as_ref()
                    .is_some_and(|environment| *environment != workload.environment);
                (&workload.assigned, &workload.beside) != (release, beside)
                    || is_moved
                    || has_other_ports
                    || by.is_some() && *by != workload.assigned_by
            }
        }
    }

    /// Assigns the release of a pipeline. Ignores a pipeline of which nothing should run and
    /// nothing ever did, unless a rollout assigned that.
    pub fn assign(
        &mut self,
        pipeline: &PipelineName,
        Desired { release: assigned, environment, by, ports, beside }: Desired,
    ) {
        if assigned.is_none() && by.is_none() && !self.workloads.contains_key(pipeline) {
            return;
        }
        let workload = self.workloads.entry(pipeline.clone()).or_insert_with(|| Workload {
            assigned: None,
            environment: name("none"),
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
        (workload.assigned_by, workload.beside) = (by, beside);
        let environment = environment.unwrap_or_else(|| workload.environment.clone());
        if workload.assigned != assigned || workload.environment != environment || is_new_attempt {
            (workload.assigned, workload.environment) = (assigned, environment);
            workload.is_unsaid = true;
            workload.begin();
        }
    }

    /// Takes one step towards the assigned release of each pipeline.
    pub fn work(
        &mut self,
        behavior: fn(&ReleaseId) -> Behavior,
        is_in_place: impl Fn(&ReleaseId) -> bool,
        faults: bool,
        random: &mut Random,
    ) {
        for place in 0..self.workloads.len() {
            let (pipeline, workload) = self.workloads.iter().nth(place).unwrap();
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
                let others = self.workloads.iter().filter(|(other, _)| *other != pipeline);
                luck.taken = others
                    .flat_map(|(_, workload)| &workload.instances)
                    .map(|instance| instance.port)
                    .collect();
                luck.in_place = workload.assigned.as_ref().is_some_and(&is_in_place);
            }
            self.workloads.values_mut().nth(place).unwrap().work(&luck, random, &mut self.ports);
        }
    }

    /// Handles `Routed`: gateways obey routes that take the message `sequence` into account.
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

    /// Returns the next message, with reports on the pipelines that changed. None if none did.
    pub fn message(&mut self) -> Option<(ReportOrigin, Vec<Report>)> {
        let mut reports = Vec::new();
        let sequence = self.sequence + 1;
        for (pipeline, workload) in &mut self.workloads {
            if std::mem::take(&mut workload.is_unsaid) {
                let report = workload.report(pipeline);
                if workload.said.as_ref().is_some_and(|(_, said)| *said == report) {
                    continue;
                }
                (workload.said, workload.is_routed) = (Some((sequence, report.clone())), false);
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

    /// Begins a session. Where the server knows the newest reports, only those are repeated that
    /// gateways may not know.
    pub fn welcomed(&mut self, reports_known: bool) {
        let next = if self.workloads.is_empty() { 0 } else { self.sequence + 1 };
        self.returning = (!reports_known).then(|| ReturningAgent::new(next));
        (self.awaited, self.applied) = (0, 0);
        self.workloads
            .values_mut()
            .filter(|workload| !reports_known || !workload.is_routed)
            .for_each(Workload::repeat);
    }

    /// Handles `Acknowledged`: its messages up to `sequence` are in state.
    pub fn acknowledged(&mut self, sequence: u64) {
        self.applied = self.applied.max(sequence);
    }

    /// Returns the reports that its server adds, once the agent has said how its target is now.
    /// `view` is the server's.
    pub fn complete_reports(&mut self, view: &Snapshot) -> Option<(ReportOrigin, Vec<Report>)> {
        let (returning, target) = self.returning.as_ref().zip(self.target)?;
        let sequence = returning.sufficient(&view.pipelines(target))?;
        let missing = returning.missing_reports(&view.tables, target, &self.id).unwrap();
        (self.awaited, self.returning) = (sequence, None);
        (!missing.is_empty()).then(|| {
            (
                ReportOrigin { agent: self.id.clone(), incarnation: self.incarnation, sequence },
                missing,
            )
        })
    }

    /// Whether its target counts as connected.
    pub fn has_returned(&self) -> bool {
        self.returning.is_none() && self.applied >= self.awaited
    }

    /// Whether an instance is still to be stopped.
    pub fn has_leaving(&self) -> bool {
        self.workloads
            .values()
            .flat_map(|workload| &workload.instances)
            .any(|instance| instance.role == Role::Leaving)
    }

    /// Lets instances stop without waiting for gateways, which breaks invariant 12.
    pub fn confirm_all(&mut self) {
        for instance in self.workloads.values_mut().flat_map(|workload| &mut workload.instances) {
            instance.is_confirmed |= instance.role == Role::Leaving;
        }
    }
}
